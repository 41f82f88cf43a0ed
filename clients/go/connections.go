package ticketing

// This file has the backend for real servers, and its dispatcher, which finds the session for each request. The routes
// (connection_routes.go) know which node leads, and a connector (connection_dial.go) keeps each address connected.
//
// There is no queue of requests. A caller without a session waits in route, on its own goroutine, and checks again at
// each change. The rest of the file closes the client, explains why no session was found, and passes the nodes'
// announcements of a leader to the routes.
//
// Call route, use and the methods of the interface backend without mu, because they take it. The other methods in this
// file need it to be held.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
)

const (
	// followedMax is the maximum number of leaders' addresses that a client keeps beside the configured ones.
	followedMax = 8
	// tryTimeout is the time that the reply to an immediate try may take.
	tryTimeout = 5 * time.Second
	// releaseTimeout is the time for which a release is tried, over new connections if necessary.
	releaseTimeout = 5 * time.Second

	// noChallenge is the hint for an address that accepts TCP connections, but does not begin the handshake. Its
	// connector has isMute set.
	noChallenge = "accepted the connection but sent no challenge: it may expect TLS (set TICKETING_CA), " +
		"this may be the wrong port, or the server is full or frozen"
)

// errReplaced is the failure of a connection that the heartbeat has replaced.
var errReplaced = errors.New("no answer in time")

// connections is the backend for real servers. It has one connection to each node.
type connections struct {
	config Config
	// needsCluster is true if a single server is a mistake in the addresses.
	needsCluster bool
	// log gets the warnings that a program should see even if it has set no Logger. All else goes to config.Logger.
	log Logger
	// closing is closed when close begins, which ends the waiting calls.
	closing chan struct{}
	// running ends later, through stop, when the connections are closed too.
	running context.Context
	stop    context.CancelFunc
	// tasks counts the connectors' goroutines, and those that drain the backlog.
	tasks sync.WaitGroup

	// mu guards all below, and the sessions.
	mu     sync.Mutex
	routes routes
	// connectors has the same indexes as routes.nodes. An unused entry is nil.
	connectors []*connector
	// referredTo is the leader's address that a node last named when it refused a request. It is kept for error
	// messages, and is cleared when a node serves, or reports another leader or none.
	referredTo string
	// changed is closed, and replaced, whenever a goroutine that waits in route or close may be able to continue.
	changed chan struct{}
	// lastOwner is the owner id of the newest request. A reply carries the id of its request.
	lastOwner uint64
	// calls counts the work in progress that close waits for: acquires, steps, releases and withdrawals.
	calls int
	// jobs counts the running jobs of Once. The connections stay open for them, even after close.
	jobs      int
	isClosing bool
	// uses counts the pending calls and the held tickets, and usedAt is the start of the newest. The connectors dial
	// more often while the client is in use.
	uses   int
	usedAt time.Time
	// wasAccepted is true once a node has accepted the credentials. Until then, refused credentials are a mistake in
	// the settings, and a call fails without waiting for new ones.
	wasAccepted bool
	// unfollowed is the leader's address that was last logged as outside the list, so that the warning is not repeated.
	unfollowed string
	backlog    backlog
}

// A need tells route which session a request can use, and which faults the request waits through.
type need struct {
	// isLevel4 is true if the request needs protocol level 4, as all but a plain acquire and a release by token do.
	isLevel4 bool
	// hasClaim is true for a request that names a claim, the secret of an acquire call, which a leader has seen. The
	// cluster is then at level 4, so a new leader that offers less is about to offer level 4 too, and the request waits
	// for that.
	hasClaim bool
	// outlastsClose is true for requests that are sent even while the client closes: a release, a withdrawal, and those
	// of a running job.
	outlastsClose bool
	// awaitsCredentials is true if the request waits for a new auth token or CA file when the old one stops working.
	awaitsCredentials bool
}

// connect returns the backend at once. Its connectors dial in the background.
func connect(config Config, log Logger) *connections {
	c := &connections{
		config:       config,
		needsCluster: needsCluster(config.Addresses),
		log:          log,
		closing:      make(chan struct{}),
		routes:       newRoutes(config.Addresses),
		connectors:   make([]*connector, len(config.Addresses)+followedMax),
		changed:      make(chan struct{}),
	}
	c.running, c.stop = context.WithCancel(context.Background())
	c.mu.Lock()
	defer c.mu.Unlock()
	for index := range config.Addresses {
		c.startConnector(index)
	}
	return c
}

// isUnserved reports whether err means that no leader took the request.
func isUnserved(err error) bool {
	return errors.Is(err, ErrNoLeader) || errors.Is(err, ErrNotConnected)
}

func (c *connections) releaseToken(key string, token uint64) (ReleaseOutcome, error) {
	return c.runRelease(releaseQuery(key, token))
}

// hold keeps the pauses between dials short while a ticket is held, so that its renewals soon find a connection.
func (c *connections) hold(grant, func()) (done func()) { return c.use() }

// use keeps the pauses between dials short until done is called.
func (c *connections) use() (done func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.uses++
	c.usedAt = time.Now()
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.uses--
	}
}

// delayClose makes close wait until done is called, for up to releaseTimeout.
func (c *connections) delayClose() (done func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls++
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.callEnded()
	}
}

// keepOpen keeps the connections open for a running job until done is called. The last job completes a close that has
// begun meanwhile.
func (c *connections) keepOpen() (done func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.jobs++
	return func() {
		c.mu.Lock()
		c.jobs--
		completesClose := c.jobs == 0 && c.isClosing
		c.mu.Unlock()
		if completesClose {
			c.close()
		}
	}
}

func (c *connections) callEnded() {
	c.calls--
	c.notifyClose()
}

// notifyClose wakes close, if it is waiting for calls and replies.
func (c *connections) notifyClose() {
	if c.isClosing {
		c.notify()
	}
}

// close ends the waiting calls, gives releases and outstanding replies a short time, and then closes the connections.
func (c *connections) close() {
	started := time.Now()
	c.mu.Lock()
	if !c.isClosing {
		c.isClosing = true
		close(c.closing)
		c.notify()
	}
	// A grant may be in flight to an attempt whose caller has stopped waiting. Closing before it arrives would leave
	// the lock held. Such replies get lateAnswerTimeout, and calls in progress get the longer releaseTimeout.
	for c.calls > 0 || c.hasUnansweredAttempts() {
		left := lateAnswerTimeout - time.Since(started)
		if c.calls > 0 {
			left = releaseTimeout - time.Since(started)
		}
		if left <= 0 {
			break
		}
		changed := c.changed
		c.mu.Unlock()
		sleep(left, changed, nil)
		c.mu.Lock()
	}
	if c.jobs > 0 {
		// The last job calls close again: see keepOpen.
		c.mu.Unlock()
		return
	}
	c.stop()
	for index := range c.routes.nodes {
		if session := c.routes.nodes[index].session; session != nil {
			session.end(endLost, "")
		}
	}
	c.notify()
	c.mu.Unlock()
	c.tasks.Wait()
}

func (c *connections) hasUnansweredAttempts() bool {
	for index := range c.routes.nodes {
		if session := c.routes.nodes[index].session; session != nil && len(session.attempts) > 0 {
			return true
		}
	}
	return false
}

// route returns the session for the next request, and waits for one until the deadline. It fails once ctx has ended. It
// also fails once the client is closing, unless the request outlasts that.
func (c *connections) route(ctx context.Context, deadline time.Time, n need) (*session, error) {
	for {
		ctxErr := contextError(ctx)
		c.mu.Lock()
		now := time.Now()
		// Without a session, until is the time at which the routes may offer one, or zero if only an event can help.
		session, until := c.routes.choose(now)
		if session != nil {
			// The first request on a session sends the hello, which asks for the node's protocol level. All requests
			// wait until that level is known.
			if session.greet(); !session.isNegotiated() {
				session = nil
			}
		}
		var err error
		switch {
		case c.running.Err() != nil || !n.outlastsClose && c.isClosing:
			err = ErrClosed
		case session == nil && !now.Before(deadline):
			// This comes before the error of ctx, because it names the cause.
			err = c.unservedError()
		case ctxErr != nil:
			err = ctxErr
		case session == nil:
			// Fail before the deadline if waiting cannot help.
			if err = c.permanentFailure(); c.waitsDespite(n, err) {
				err = nil
			}
		case n.isLevel4 && !session.isLevel4:
			// The leader is too old for this request, which therefore fails. With hasClaim the level is about to rise,
			// so the request first waits for that, until its deadline.
			if session = nil; !n.hasClaim || !now.Before(deadline) {
				err = ErrUnsupported
			}
		}
		changed := c.changed
		c.mu.Unlock()
		if err != nil {
			return nil, err
		}
		if session != nil {
			return session, nil
		}
		if until.IsZero() || until.After(deadline) {
			until = deadline
		}
		sleep(until.Sub(now), changed, ctx.Done())
	}
}

// waitsDespite reports whether a request keeps waiting although permanentFailure has returned this failure.
func (c *connections) waitsDespite(n need, failure error) bool {
	// Two kinds of request keep waiting. The first is a level-4 request that outlasts a close, such as a withdrawal. If
	// a malformed frame has ended an acquire, its withdrawal may still succeed on the next connection. The second
	// awaits credentials, after a failure of credentials that have worked before. Their files may have been replaced,
	// and the connectors read them again.
	return n.outlastsClose && n.isLevel4 || n.awaitsCredentials && c.wasAccepted && isCredentialFault(failure)
}

func isCredentialFault(err error) bool {
	return err == ErrAuth || errors.Is(err, ErrTLS)
}

// credentialsAccepted notes that the node at index has accepted the credentials.
func (c *connections) credentialsAccepted(index int) {
	c.wasAccepted, c.connectors[index].credentialFault = true, nil
}

// obstacle returns a fault in the settings that may explain the loss of a lock, or nil. A ticket adds it to the error
// of its loss.
func (c *connections) obstacle() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.misconfiguration()
}

// outage returns the reason why no leader takes the pending acquires, or nil if one does. Once uses it to warn of a job
// that waits for a leader.
func (c *connections) outage() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := readClocks()
	for _, node := range c.routes.nodes {
		if node.session == nil {
			continue
		}
		if node.session.hasServed {
			return nil
		}
		// A waiter gets no reply, but a node that does not lead would have refused it by now.
		for _, attempt := range node.session.attempts {
			if now.since(attempt.sentAt) > contactTimeout {
				return nil
			}
		}
	}
	return c.unservedError()
}

// misconfiguration returns an error if the leader is outside the list of addresses, or if the credentials have failed.
// Unlike permanentFailure, it only explains a failure, and never ends a wait.
func (c *connections) misconfiguration() error {
	// noLeaderError returns the bare ErrNoLeader unless it can explain that the leader is outside the list.
	if err := c.noLeaderError(); err != ErrNoLeader {
		return err
	}
	for _, connector := range c.connectors {
		if connector != nil && connector.credentialFault != nil {
			return connector.credentialFault
		}
	}
	return nil
}

// sleep returns true after the duration, or false as soon as one of the channels is ready. Either may be nil.
func sleep(duration time.Duration, one, other <-chan struct{}) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-one:
	case <-other:
	}
	return false
}

// offer sends a value, unless the channel is full.
func offer[T any](channel chan<- T, value T) {
	select {
	case channel <- value:
	default:
	}
}

// unservedError returns the most helpful error for a request that found no session before its deadline.
func (c *connections) unservedError() error {
	if err := c.permanentFailure(); err != nil {
		return err
	}
	if err := c.misconfiguration(); err != nil {
		return err
	}
	// A node also counts as reached if it refused a request, although that has ended its connection.
	isReached := c.routes.isConnected()
	var causes []string
	var unknown *UnknownReasonError
	for _, connector := range c.connectors {
		if connector != nil && connector.failure != nil {
			isReached = isReached || connector.failure == ErrNoLeader
			// This sets unknown if a server gave a reason that this client does not know.
			errors.As(connector.failure, &unknown)
			causes = append(causes, fmt.Sprintf("%s: %v", connector.address, connector.failure))
		}
	}
	for _, connector := range c.connectors {
		if connector != nil && connector.isMute.Load() {
			causes = append(causes, connector.address+" "+noChallenge)
			break
		}
	}
	switch {
	case isReached:
		return ErrNoLeader
	case unknown != nil:
		return unknown
	case len(causes) > 0:
		return fmt.Errorf("%w: %s", ErrNotConnected, strings.Join(causes, "; "))
	}
	return ErrNotConnected
}

// noLeaderError returns ErrNoLeader, with an explanation if a node has named a leader outside the list of addresses.
func (c *connections) noLeaderError() error {
	switch {
	case c.referredTo == "" || c.routes.isConfigured(c.routes.find(c.referredTo)):
		return ErrNoLeader
	case c.config.FollowLeader:
		return fmt.Errorf("%w: the leader is at %s, which could not be reached", ErrNoLeader, c.referredTo)
	}
	return fmt.Errorf("%w: the leader is at %s, which is not among the addresses: add it, or set FollowLeader "+
		"(TICKETING_FOLLOW)", ErrNoLeader, c.referredTo)
}

// permanentFailure returns an error if no address is going to serve: each was tried, none is connected, and at least
// one failed in a way that waiting does not fix. That is ErrAuth, or else a fault of the protocol or of TLS.
func (c *connections) permanentFailure() error {
	var found error
	for _, connector := range c.connectors {
		switch {
		case connector == nil:
		case connector.failure == nil:
			// This address is connected, or its first dial is still in progress.
			return nil
		case connector.failure == ErrAuth || errors.Is(connector.failure, ErrProtocol) && found == nil:
			// ErrAuth wins over any other fault. Otherwise the first one counts. ErrTLS matches ErrProtocol too.
			found = connector.failure
		}
	}
	return found
}

// notify wakes all goroutines that wait in route or close.
func (c *connections) notify() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// leaderAnnounced handles an announcement, by the node at index source, that the node at address leads.
func (c *connections) leaderAnnounced(source int, address string) {
	if address != c.referredTo {
		c.referredTo = ""
	}
	// The announcement may make other sessions outdated: they still name the leader that source has just stopped naming
	// (see routes). Such a session may be dead, so its requests move and the heartbeat checks it.
	for _, outdated := range c.routes.compareAnnouncement(source, address, time.Now()) {
		outdated.moveRequests()
		outdated.scheduleKeepAlive()
	}
	former := c.routes.leader
	c.follow(address)
	c.dialLeader(c.routes.leaderAnnounced(source, address, time.Now()))
	c.moveToNewLeader(former, none)
}

// moved handles a refusal in which the node at index source names the leader's address.
func (c *connections) moved(source int, address string) {
	former := c.routes.leader
	c.referredTo = address
	c.follow(address)
	c.dialLeader(c.routes.moved(source, address, time.Now()))
	c.moveToNewLeader(former, source)
	// Warn if the client may not dial this leader, unless the last warning was for the same address.
	if !c.config.FollowLeader && c.routes.find(address) == none && address != c.unfollowed {
		c.unfollowed = address
		// The logger may block, or call the client, so it must not run under mu.
		go c.config.Logger.Warn("ticketing: the leader is not followed", "error", c.noLeaderError())
	}
}

// moveToNewLeader moves the requests of all other sessions to the leader, if the leader has changed. former is the
// previous leader. refusing is a node that has just refused its session, or none. That session is skipped, because its
// end gives its requests a more exact outcome.
func (c *connections) moveToNewLeader(former, refusing int) {
	if c.routes.leader == former {
		return
	}
	for index, node := range c.routes.nodes {
		if node.session != nil && index != c.routes.leader && index != refusing {
			node.session.moveRequests()
		}
	}
}

// follow starts a connector for a leader's address that is new, if the settings allow that and there is room.
func (c *connections) follow(address string) {
	if c.config.FollowLeader && isAddress(address) {
		if index := c.routes.follow(address); index != none {
			c.startConnector(index)
		}
	}
}

// dialLeader ends the pause of the leader's connector, and wakes the requests that wait for a session. leader may be
// none.
func (c *connections) dialLeader(leader int) {
	if leader != none {
		offer(c.connectors[leader].dialNow, struct{}{})
	}
	c.notify()
}

// disconnected records the end of a session, or the failure of a dial, for the node at index. text has the details.
func (c *connections) disconnected(index int, reason endReason, text string) {
	var failure error
	switch reason {
	case endAuth:
		failure = ErrAuth
	case endProtocol:
		failure = ErrProtocol
	case endTLS:
		failure = fmt.Errorf("%w: %s: %s", ErrTLS, c.connectors[index].address, text)
	case endUnknown:
		failure = &UnknownReasonError{Reason: text}
	case endRefused, endNotLeading:
		failure = ErrNoLeader
	case endReplaced:
		failure = errReplaced
	default:
		if text == "" {
			text = "the connection was lost"
		}
		failure = errors.New(text)
	}
	c.connectors[index].failure, c.connectors[index].credentialFault = failure, nil
	if isCredentialFault(failure) {
		c.connectors[index].credentialFault = failure
	}
	c.routes.disconnected(index, failure == ErrNoLeader, time.Now())
	c.notify()
}
