// Package ticketing is the Go client of Ticketing, a lock service.
//
//	client, err := ticketing.New(ticketing.Config{Addresses: []string{"127.0.0.1:5225"}})
//	...
//	defer client.Close()
//	options := ticketing.Options{Wait: time.Minute, Retry: true}
//	err = client.WithLock(ctx, "order-1", options, func(ctx context.Context, ticket *ticketing.Ticket) error {
//		// The work, with ticket.Token() as the fencing token of every write. ctx ends if the lock is lost.
//	})
//
// An outcome is never guessed: IsDefinitive tells whether it is certain that nothing is held.
package ticketing

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// A Locker takes and releases locks, and observes them. *Client and *MemoryClient are Lockers.
type Locker interface {
	Acquire(ctx context.Context, key string, options Options) (*Ticket, error)
	TryAcquire(ctx context.Context, key string, options Options) (*Ticket, bool, error)
	WithLock(ctx context.Context, key string, options Options, work func(context.Context, *Ticket) error) error
	Release(ctx context.Context, key string, token uint64) (ReleaseOutcome, error)
	LockAll(ctx context.Context, keys []string, options Options) (*TicketSet, error)
	Holders(ctx context.Context, key string) ([]Holder, error)
	Watch(ctx context.Context, key string) <-chan HoldersUpdate
	Elect(ctx context.Context, key, label string, lease time.Duration) (*Leadership, error)
	Leader(ctx context.Context, key string) (*Holder, error)
	WatchLeader(ctx context.Context, key string) <-chan LeaderUpdate
}

// A backend is the source of a client's locks: real servers, or a table in memory. All arguments are checked.
type backend interface {
	// acquire leaves nothing behind if it fails: it withdraws the request, or releases a grant that arrives later.
	acquire(ctx context.Context, r request) (grant, error)
	// discard ends, in the background, a grant that no caller got.
	discard(g grant)
	// hold notes that a ticket has the grant, until done is called. It calls expire if a test ends the lease.
	hold(g grant, expire func()) (done func())
	// release and releaseToken take up to releaseTimeout. isLost is true if the lease may have ended.
	release(g grant, isLost bool) (ReleaseOutcome, error)
	releaseToken(key string, token uint64) (ReleaseOutcome, error)
	// releaseName is the same for a sticky grant, but may take twice as long. Token 0 matches any. It fails with
	// errHeldByName if the name holds the key under another identity.
	releaseName(ctx context.Context, key, holder string, token uint64) (ReleaseOutcome, error)
	// step tries until the deadline. It fails with errEnded if its grant is not current, and a stepAcquire with
	// errHeldByName if the name's grant is less strict.
	step(ctx context.Context, deadline time.Time, s step) (stepAnswer, error)
	// obstacle returns a fault in the settings that may explain a loss, or nil.
	obstacle() error
	// outage returns the reason why no leader takes the pending acquires, or nil if one does.
	outage() error
	// renew tries until the deadline. A refusal matches ErrRenewalRefused.
	renew(ctx context.Context, g grant, lease time.Duration, deadline time.Time) (renewal, error)
	// holders returns the holders once their version differs from the one in the poll, or after watchWait.
	holders(ctx context.Context, p poll) (listing, error)
	waitReady(ctx context.Context) error
	// delayClose makes close wait, as for a call, until done is called.
	delayClose() (done func())
	// keepOpen lets a running job renew its grant and record its end after close, until done is called. Close does not wait
	// for that.
	keepOpen() (done func())
	close()
}

// A Client is that of one server or cluster. Its methods can be called from any goroutine.
type Client struct {
	backend backend
	// log receives the warnings about locks and watches.
	log             Logger
	volatileWarning sync.Once
	retryWarning    sync.Once
	releaseWarning  sync.Once
	warnedRuns      warnedRuns
	ownKeys         ownKeys
	// stickyReleases has the releases by name in progress: a channel that is closed at the end, and its stickyName.
	stickyReleases sync.Map
	// closed is closed by Close, which ends the sleep of calls that are early for their run.
	closed    chan struct{}
	closeOnce sync.Once
	// finishAfterClose is the time for which the record of a finished run is still sent after Close.
	finishAfterClose time.Duration
}

func clientOf(backend backend, log Logger) *Client {
	return &Client{
		backend: backend, log: log, ownKeys: ownKeys{warningDelay: ownKeyWarningDelay, byKey: map[string][]ownGrant{}},
		closed: make(chan struct{}), finishAfterClose: finishTimeout,
	}
}

// New makes a client, which begins to connect.
func New(config Config) (*Client, error) {
	log := config.Logger
	if log == nil {
		log = standardLogger{}
	}
	config, err := config.checked()
	if err != nil {
		return nil, err
	}
	return clientOf(connect(config, log), log), nil
}

// Acquire acquires the lock key. A deadline of ctx shortens the wait, on the server too. The end of ctx withdraws the
// request; a grant that comes all the same is given back. Nothing is sent if ctx has already ended.
//
// Acquire needs options.Lease, and renews the lease only with options.Renew. The caller must release the ticket.
//
// Locks are not reentrant: a call for a key that this client holds waits like any other. If the call has waited 30 s, and
// the client has held the key under one grant all that time, the client logs a warning.
func (c *Client) Acquire(ctx context.Context, key string, options Options) (*Ticket, error) {
	if err := options.check(key); err != nil {
		return nil, err
	}
	return c.acquireAndRenew(ctx, options.request(key), options.MaxHold)
}

func (c *Client) acquireAndRenew(ctx context.Context, r request, maxHold time.Duration) (*Ticket, error) {
	ticket, err := c.acquire(ctx, r)
	if err == nil && ticket.grant.renews {
		ticket.startRenewing(maxHold)
	}
	return ticket, err
}

func (c *Client) acquire(ctx context.Context, r request) (*Ticket, error) {
	granted, err := c.acquireGrant(ctx, r)
	if err != nil {
		return nil, err
	}
	return newTicket(c, granted), nil
}

func (c *Client) acquireGrant(ctx context.Context, r request) (grant, error) {
	if err := contextError(ctx); err != nil {
		return grant{}, err
	}
	ctxDeadline, hasDeadline := ctx.Deadline()
	isShortened := hasDeadline && ctxDeadline.Before(r.deadline)
	if isShortened {
		r.deadline = ctxDeadline
	}
	if c.ownKeys.blocks(r) {
		defer time.AfterFunc(c.ownKeys.warningDelay, func() { c.ownKeys.warn(r, c.log) }).Stop()
	}
	granted, err := c.backend.acquire(ctx, r)
	switch {
	case err == nil:
		if left := granted.remaining(); left > granted.margin && left >= r.workBudget {
			return granted, nil
		}
		c.backend.discard(granted)
		return grant{}, ErrInsufficientLease
	case isShortened && (!r.isTry && (err == ErrTimeout || r.retries && isPassing(err)) || isUnserved(err)):
		err = &causedError{err, context.DeadlineExceeded}
	case err == ErrIndeterminate && !r.retries && !isClosed(c.closed):
		// A failover fails all waiters at once.
		c.retryWarning.Do(func() { c.log.Warn("ticketing: an acquire got no reply", "key", r.key, "remedy", retryRemedy) })
	}
	if (errors.Is(err, ErrTimeout) || errors.Is(err, context.DeadlineExceeded)) && c.ownKeys.blocks(r) {
		err = fmt.Errorf("%w; %s", err, ownKeyHint)
	}
	return grant{}, err
}

// TryAcquire acquires the lock key if it is free. If others hold it, it returns false and no error. options.Wait is
// ignored.
func (c *Client) TryAcquire(ctx context.Context, key string, options Options) (*Ticket, bool, error) {
	options.Wait = 0
	ticket, err := c.Acquire(ctx, key, options)
	if errors.Is(err, ErrTimeout) {
		return nil, false, nil
	}
	return ticket, err == nil, err
}

// WithLock acquires the lock key, calls work, and releases the lock when work returns or panics. The work cannot release
// the lock earlier. If the acquire fails, WithLock returns that error and does not call work.
//
// WithLock renews the lease for as long as the work runs. With a Lease of 10 s, work of an hour keeps its lock, and a
// process that dies blocks the key for at most 10 s. The default is 30 s. To limit the work, set options.MaxHold.
// A server that is too old to renew grants a single lease instead, and refuses Renew and MaxHold with ErrUnsupported.
//
// If the lock is lost, as when no renewal succeeds for 20 s of the default lease, WithLock cancels the work's context and
// waits for the work to return. From Go 1.20 on, context.Cause gives the reason. WithLock then returns an error that
// matches ErrLockLost, even if the work returned nil, because another client may have held the lock before the work ended.
// The error also matches any error that the work returned.
//
// If the lock was not lost, WithLock returns exactly what the work returned. That holds even if ctx has ended meanwhile,
// if the release gets no reply within 5 s, or if an outage delays the release until the lease has expired.
//
// The work's context also ends with ctx, so a deadline of ctx limits both the wait and the work. To limit only the wait,
// use options.Wait. The lock stays held and renewed until the work has returned.
//
// WithLock reports only the loss of its own lock. If ctx is the Context of another Ticket, TicketSet or Leadership, and
// that lock is lost, work that returns nil makes WithLock return nil. So also return the outer lock's Err:
//
//	if err := client.WithLock(outer.Context(ctx), key, options, work); err != nil {
//		return err
//	}
//	return outer.Err()
func (c *Client) WithLock(
	ctx context.Context, key string, options Options, work func(context.Context, *Ticket) error,
) error {
	r, err := options.blockRequest(key)
	if err != nil {
		return err
	}
	ticket, err := c.acquireAndRenew(ctx, r, options.MaxHold)
	if err != nil {
		return err
	}
	// The work may panic.
	defer ticket.finish()
	err = ticket.run(ctx, work)
	if wasHeld := ticket.finish(); wasHeld {
		return err
	}
	loss := ticket.Err()
	if _, hasCause := loss.(*causedError); hasCause || loss != nil && err != nil {
		return withCause(loss, err)
	}
	return withCause(ErrLockLost, err)
}

// Release releases a grant by its token. It is tried for 5 s, in the background if ctx ends earlier. Nothing is sent
// if ctx has already ended. For a ticket that has this grant, it is a loss like any other.
func (c *Client) Release(ctx context.Context, key string, token uint64) (ReleaseOutcome, error) {
	if err := checkKey(key); err != nil {
		return 0, err
	}
	if err := contextError(ctx); err != nil {
		return 0, err
	}
	release := func() (ReleaseOutcome, error) { return c.backend.releaseToken(key, token) }
	return startRelease(c.backend, false, release).wait(ctx)
}

// WaitReady returns nil once a leader has answered a request that changes nothing. Otherwise it returns the error that
// names the cause: at the deadline of ctx, or after 5 s if it has none. Calls work without this.
func (c *Client) WaitReady(ctx context.Context) error {
	if err := contextError(ctx); err != nil {
		return err
	}
	return c.backend.waitReady(ctx)
}

// Close ends the calls that wait, finishes the releases and withdrawals, and closes all connections. This takes at most
// 5 s. Locks that are still held are no longer renewed, and end with their leases.
//
// A job that Once has started is the exception. It keeps its lock and records its success, and the last such job closes the
// connections. Close does not wait for it, so the program must not exit before Once has returned.
func (c *Client) Close() {
	c.closeOnce.Do(func() { close(c.closed) })
	c.backend.close()
}

// contextError is ctx.Err(), without the moment in which the deadline has passed and the timer has not fired.
func contextError(ctx context.Context) error {
	if deadline, has := ctx.Deadline(); has && ctx.Err() == nil && !time.Now().Before(deadline) {
		return context.DeadlineExceeded
	}
	return ctx.Err()
}

// deadlineOf returns the deadline of ctx, or else that of one try.
func deadlineOf(ctx context.Context) time.Time {
	if deadline, has := ctx.Deadline(); has {
		return deadline
	}
	return time.Now().Add(tryTimeout)
}

func checkKey(key string) error {
	if key == "" || len(key) > keyBytesMax || strings.ContainsAny(key, " \r\n") || !utf8.ValidString(key) {
		return invalid("a key has 1 to %d bytes and no space or line end: %q", keyBytesMax, key)
	}
	return nil
}

// wholeSeconds rounds up.
func wholeSeconds(duration time.Duration) time.Duration {
	return (duration + time.Second - 1).Truncate(time.Second)
}
