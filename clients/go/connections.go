package ticketing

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
	// tryTimeout is the time that the answer to an immediate try may take.
	tryTimeout = 5 * time.Second
	// releaseTimeout is the time for which a release is tried, over new connections if necessary.
	releaseTimeout = 5 * time.Second

	noChallenge = "accepted the connection but sent no challenge: it may expect TLS (set TICKETING_CA), " +
		"this may be the wrong port, or the server is full or frozen"
)

var errReplaced = errors.New("no answer in time")

// connections is the backend for real servers: one connection to each node, and the way of a request through them.
type connections struct {
	config Config
	// needsCluster is true if a single server is a mistake in the addresses.
	needsCluster bool
	// log gets what a program should know even if it has set no Logger.
	log Logger
	// closing is closed when acquires must end; running ends when the connections must.
	closing chan struct{}
	running context.Context
	stop    context.CancelFunc
	// tasks are the goroutines that keep the connections, and those that drain the backlog.
	tasks sync.WaitGroup

	// mu guards all below, and the sessions.
	mu     sync.Mutex
	routes routes
	// connectors has the same indexes as routes.nodes; nil for a free place.
	connectors []*connector
	// referredTo is the address to which a node last referred a request, until a leader serves.
	referredTo string
	// changed is closed, and replaced, when something that waits may continue.
	changed   chan struct{}
	lastOwner uint64
	// calls counts the acquires, releases and withdrawals in progress.
	calls int
	// jobs counts the running jobs, for which the connections outlast close.
	jobs      int
	isClosing bool
	// uses counts the pending calls and the tickets that are held. usedAt is the start of the newest.
	uses   int
	usedAt time.Time
	// wasAccepted is true once credentials have worked. Until then a refusal is a mistake in the settings.
	wasAccepted bool
	// unfollowed is the leader's address that was last logged as outside the list.
	unfollowed string
	backlog    backlog
}

// A need is what a request needs of its route.
type need struct {
	// isLevel4 is true for all but the frames of level 1.
	isLevel4 bool
	// hasClaim is true for a request under a claim that a leader has seen. The cluster is then at level 4, so a new leader
	// that offers less is about to offer that too, and the request waits for it.
	hasClaim bool
	// outlastsClose is true for what is sent even while the client closes: a release, a withdrawal, and what a running job needs.
	outlastsClose bool
	// awaitsCredentials is true if it waits for new credentials after a refusal.
	awaitsCredentials bool
}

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

func isUnserved(err error) bool {
	return errors.Is(err, ErrNoLeader) || errors.Is(err, ErrNotConnected)
}

func (c *connections) releaseToken(key string, token uint64) (ReleaseOutcome, error) {
	return c.runRelease(releaseQuery(key, token))
}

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

// notifyClose wakes close, if it waits for calls and answers.
func (c *connections) notifyClose() {
	if c.isClosing {
		c.notify()
	}
}

func (c *connections) close() {
	started := time.Now()
	c.mu.Lock()
	if !c.isClosing {
		c.isClosing = true
		close(c.closing)
		c.notify()
	}
	// A grant may be in flight to a withdrawn call. Closing before it arrives would leave the lock held.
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

// route returns the connection for the next request. It returns none once ctx has ended, nor for a new call once the
// client is closing.
func (c *connections) route(ctx context.Context, deadline time.Time, n need) (*session, error) {
	for {
		ctxErr := contextError(ctx)
		c.mu.Lock()
		now := time.Now()
		session, until := c.routes.choose(now)
		if session != nil {
			if session.greet(); !session.isNegotiated() {
				session = nil
			}
		}
		var err error
		switch {
		case c.running.Err() != nil || !n.outlastsClose && c.isClosing:
			err = ErrClosed
		case session == nil && !now.Before(deadline):
			// This names the cause, which the error of ctx would not.
			err = c.unservedError()
		case ctxErr != nil:
			err = ctxErr
		case session == nil:
			if err = c.permanentFailure(); c.waitsDespite(n, err) {
				err = nil
			}
		case n.isLevel4 && !session.isLevel4:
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

// waitsDespite reports whether a request keeps waiting although every address has failed.
func (c *connections) waitsDespite(n need, failure error) bool {
	// The malformed frame that ended a call must not end its withdrawal too. The next connection may work.
	return n.outlastsClose && n.isLevel4 || n.awaitsCredentials && c.wasAccepted && isCredentialFault(failure)
}

func isCredentialFault(err error) bool {
	return err == ErrAuth || errors.Is(err, ErrTLS)
}

// credentialsAccepted notes that a node has accepted the credentials.
func (c *connections) credentialsAccepted(index int) {
	c.wasAccepted, c.connectors[index].credentialFault = true, nil
}

func (c *connections) obstacle() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.misconfiguration()
}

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

// misconfiguration returns a leader outside the list or refused credentials, or nil.
func (c *connections) misconfiguration() error {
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

// sleep returns true after the duration, or false when one of the channels is ready.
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

// unservedError returns the error of a call that timed out before it could be sent.
func (c *connections) unservedError() error {
	if err := c.permanentFailure(); err != nil {
		return err
	}
	if err := c.misconfiguration(); err != nil {
		return err
	}
	// A refusal ends the connection, but that node was reached.
	isReached := c.routes.isConnected()
	var causes []string
	var unknown *UnknownReasonError
	for _, connector := range c.connectors {
		if connector != nil && connector.failure != nil {
			isReached = isReached || connector.failure == ErrNoLeader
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

// permanentFailure returns the reason why no address will serve: each was tried, none is connected, and at least one
// failed in a way that waiting does not fix.
func (c *connections) permanentFailure() error {
	var found error
	for _, connector := range c.connectors {
		switch {
		case connector == nil:
		case connector.failure == nil:
			return nil
		case connector.failure == ErrAuth || errors.Is(connector.failure, ErrProtocol) && found == nil:
			found = connector.failure
		}
	}
	return found
}

// notify wakes everything that waits for a change.
func (c *connections) notify() {
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *connections) leaderAnnounced(source int, address string) {
	if address != c.referredTo {
		c.referredTo = ""
	}
	for _, outdated := range c.routes.compareAnnouncement(source, address, time.Now()) {
		outdated.moveRequests()
		outdated.scheduleKeepAlive()
	}
	former := c.routes.leader
	c.follow(address)
	c.dialLeader(c.routes.leaderAnnounced(source, address, time.Now()))
	c.moveToNewLeader(former, none)
}

func (c *connections) moved(source int, address string) {
	former := c.routes.leader
	c.referredTo = address
	c.follow(address)
	c.dialLeader(c.routes.moved(source, address, time.Now()))
	c.moveToNewLeader(former, source)
	if !c.config.FollowLeader && c.routes.find(address) == none && address != c.unfollowed {
		c.unfollowed = address
		go c.config.Logger.Warn("ticketing: the leader is not followed", "error", c.noLeaderError())
	}
}

// moveToNewLeader moves the requests of all other nodes to a new leader, except those that a node is about to refuse.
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

func (c *connections) follow(address string) {
	if c.config.FollowLeader && isAddress(address) {
		if index := c.routes.follow(address); index != none {
			c.startConnector(index)
		}
	}
}

func (c *connections) dialLeader(leader int) {
	if leader != none {
		offer(c.connectors[leader].dialNow, struct{}{})
	}
	c.notify()
}

// disconnected notes the end of a connection, or of an attempt to make one. text has the details.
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
