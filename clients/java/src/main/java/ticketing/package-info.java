// For people who change this library. docs/internals/LIBRARIES.md explains the design that all libraries share, and
// lists the file for each step. This comment covers only what is special in Java.
//
// Each client has one main lock: the monitor of its Backend, which is the Dispatcher or the MemoryTable. It guards the
// state of all calls, sessions and leases. Callers, socket threads and timers take it for a few steps, and never block
// or run users' code while they hold it. Internal futures are completed under that lock, and their callbacks run at
// once. So completing one can start or end other calls, and a loop that does so usually iterates over a copy.
//
// A blocking call waits in its caller's thread, and the work of withLock and once runs there too. An interrupt is both
// how a caller cancels, and how that work learns that its lock is lost. The other threads are:
//
//   ticketing-read    one for each address, which dials and then reads (Connector)
//   ticketing-write   one for each connection (SocketLink)
//   ticketing-dial    one for each IP address that a dial is trying (HappyEyeballs)
//   ticketing-timer   one for all clients, which runs each timer under its client's lock (SystemTime)
//   ticketing-answer  a shared pool that completes users' futures, and so runs their callbacks (Threads)
//   ticketing-lease   a pool for reports of a loss or of a watch's contact, which the first pool must not delay
//   ticketing-log     one for all clients, which logs the warnings that arise under a lock (Threads)
//   ticketing-exit    a shutdown hook for each client, which waits for releases in flight (Connections)
//
// In names, an "answer" is a server's reply, or the future that receives the result of a call.

/**
 * A client of Ticketing, the clustered lock service.
 *
 * <p>Create one {@link ticketing.Client}, and share it between threads. {@link ticketing.Locker#withLock} runs work
 * under a lock that is renewed for as long as the work takes, {@link ticketing.Locker#elect} elects a leader, and
 * {@link ticketing.Client#once} runs a job on one of several hosts. In tests, {@link ticketing.MemoryClient} offers the
 * same calls without a server.
 */
package ticketing;
