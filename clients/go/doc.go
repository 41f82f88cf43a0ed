package ticketing

// This comment is for people who change the library. docs/internals/LIBRARIES.md explains the design that all five
// libraries share, and names the file for each step. The users' documentation of the package is in client.go.
//
// # Goroutines
//
// A call runs on its caller's goroutine. It waits for a session in connections.route, appends its request to the
// session's output, and waits on a channel for the result. So there is no event loop, and no queue of requests.
// The library's main goroutines are:
//
//   - one connector for each address, and a reader and a writer for each session;
//   - one for each release, withdrawal and automatic renewal in progress, and up to 64 for the backlog;
//   - one for each watch, including a ticket's watch of its own key;
//   - one for each context that Context has returned, and for each ticket of a set;
//   - helpers that end with a dial, or with a call of Once;
//   - the callbacks of timers, such as a session's heartbeat and a ticket's alarm.
//
// # Locks
//
// connections.mu guards all that concerns the network: the routes, the sessions, their requests, the claims and the
// backlog. A session's reader and writer do not hold it while they use the socket. Results are passed through channels
// with room for one value (see offer), so a session's reader never waits for a caller.
//
// Each ticket has its own lock, holding.mu, and so has each set of tickets. The order is the set, then the ticket,
// then connections.mu. The locks of ownKeys and of the alarms are also taken after a ticket's.
//
// # Garbage collection
//
// The alarm and the renewals refer to a ticket's holding, and not to the Ticket. So a Ticket that the program has
// dropped is collected, and its finalizer can warn that it was not released.
