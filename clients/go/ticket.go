package ticketing

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// leaseCheckInterval is the time between two looks at the clock that leases are counted on: timers stop while a
// machine sleeps.
const leaseCheckInterval = time.Second

// A ReleaseOutcome is the result of a release.
type ReleaseOutcome int

const (
	// Released: the release ended the grant. The lock was held until then.
	Released ReleaseOutcome = iota + 1
	// NotCurrent: the grant had ended before. Its lease was over, or its token had been released.
	NotCurrent
	// Over: the grant has ended, but it is unknown whether the lock was held until now. An earlier try of this
	// release may have ended it.
	Over
)

// A grant is a lock that was granted.
type grant struct {
	key   string
	token uint64
	lease time.Duration
	// since is surely not after the grant.
	since reading
	// expired is closed if the backend ends the lease early. It is nil if the backend never does.
	expired chan struct{}
	// claim is nil for a server's grant at level 1, and in memory.
	claim *claim
	// isExclusive is true if its limit is 1.
	isExclusive bool
}

// endsIn is negative once the lease has expired.
func (g grant) endsIn() time.Duration {
	return g.lease - readClocks().since(g.since)
}

func (g grant) remaining() time.Duration {
	if left := g.endsIn(); left > 0 && !isClosed(g.expired) {
		return left
	}
	return 0
}

// A pendingRelease has its outcome once done is closed.
type pendingRelease struct {
	done    chan struct{}
	outcome ReleaseOutcome
	err     error
}

func (r *pendingRelease) wait(ctx context.Context) (ReleaseOutcome, error) {
	select {
	case <-r.done:
		return r.outcome, r.err
	case <-ctx.Done():
		return 0, &causedError{ErrIndeterminate, ctx.Err()}
	}
}

// A Ticket is a lock that is held until Remaining is 0. Its methods can be called from any goroutine.
type Ticket struct {
	backend backend
	// grant is as it was at first.
	grant grant

	watching sync.Once
	// lost is closed with loss; ended also by a release.
	lost  chan struct{}
	ended chan struct{}

	mu      sync.Mutex
	renewed grant
	// loss is set once, and never after a release.
	loss error
	// isCapped is true once the server reported the identity's maximum hold.
	isCapped bool
	// maxHold is 0 without one. It counts from heldSince.
	maxHold      time.Duration
	heldSince    reading
	stopRenewals context.CancelFunc
	firstRelease *pendingRelease
}

func newTicket(backend backend, grant grant) *Ticket {
	return &Ticket{backend: backend, grant: grant, renewed: grant, lost: make(chan struct{}), ended: make(chan struct{})}
}

// String returns the key and the token. It keeps the grant's secret claim out of logs.
func (t *Ticket) String() string { return fmt.Sprintf("%s (token %d)", t.grant.key, t.grant.token) }

// Key returns the lock's name.
func (t *Ticket) Key() string { return t.grant.key }

// Token returns the fencing token. Pass it with each write to what the lock protects; the receiver must refuse a token
// that is less than one it has seen.
func (t *Ticket) Token() uint64 { return t.grant.token }

// Remaining returns the time for which the lock is surely still held, which renewals extend up to the maximum hold. It is 0
// once the lock is lost or a release has started.
func (t *Ticket) Remaining() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.remaining()
}

// remaining also records an expiry, so a renewal that is confirmed later cannot revive the lock. The caller has mu.
func (t *Ticket) remaining() time.Duration {
	if isClosed(t.ended) {
		return 0
	}
	if left := shorter(t.renewed.remaining(), t.holdLeft()); left > 0 {
		return left
	}
	if t.isAtMaxHold() && !isClosed(t.grant.expired) {
		t.end(ErrMaxHold)
	} else {
		t.end(ErrLeaseOver)
	}
	return 0
}

// end ends the ticket, unless it has ended: by a loss, or by a release if that is nil. The caller has mu.
func (t *Ticket) end(loss error) {
	if isClosed(t.ended) {
		return
	}
	if t.loss = loss; loss != nil {
		close(t.lost)
	}
	close(t.ended)
	if t.stopRenewals != nil {
		t.stopRenewals()
	}
}

// Done returns a channel that is closed when the lock is lost: when the lease expires, on a clock that continues while
// the machine sleeps, when a renewal is refused, or at the maximum hold. It stays open if the lock is released before.
func (t *Ticket) Done() <-chan struct{} {
	t.watching.Do(func() {
		go func() {
			for left := t.Remaining(); left > 0; left = t.Remaining() {
				sleep(shorter(left, leaseCheckInterval), t.ended, t.grant.expired)
			}
		}()
	})
	return t.lost
}

// Err returns nil unless the lock was lost, and then the reason: ErrLeaseOver, ErrRenewalRefused or ErrMaxHold.
func (t *Ticket) Err() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.remaining()
	return t.loss
}

// Context returns a context that is cancelled when the lock is lost or released. It has no deadline of its own, because
// renewals move the end of the lease. From Go 1.20 on its context.Cause after a loss is Err.
func (t *Ticket) Context(parent context.Context) context.Context {
	t.Done()
	return contextUntil(parent, t.ended, t.Err)
}

func contextUntil(parent context.Context, ended <-chan struct{}, cause func() error) context.Context {
	ctx, cancel := withCancelCause(parent)
	if isClosed(ended) {
		cancel(cause())
		return ctx
	}
	go func() {
		select {
		case <-ended:
			cancel(cause())
		case <-ctx.Done():
		}
	}()
	return ctx
}

// Release releases the lock. It is tried for 5 s, in the background if ctx ends earlier or has ended, so
// `defer ticket.Release(ctx)` works with a cancelled context. After an error the lock ends with its lease.
func (t *Ticket) Release(ctx context.Context) (ReleaseOutcome, error) {
	if release, isFirst := t.releaseOnce(); isFirst {
		return release.wait(ctx)
	}
	return t.backend.release(t.grant.key, t.grant.token).wait(ctx)
}

// releaseOnce returns the first release, and reports whether this call started it.
func (t *Ticket) releaseOnce() (release *pendingRelease, isFirst bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if isFirst = t.firstRelease == nil; isFirst {
		// Remaining must be 0 before another client can get the lock. An expiry before this moment is a loss.
		t.remaining()
		t.end(nil)
		t.firstRelease = t.backend.release(t.grant.key, t.grant.token)
	}
	return t.firstRelease, isFirst
}

// finish releases the lock unless the work did. It reports whether the lock was held until its release.
func (t *Ticket) finish() bool {
	release, _ := t.releaseOnce()
	// The server's answer decides. Without one, the client's clock does.
	outcome, err := release.wait(context.Background())
	if err != nil || outcome == Over {
		return t.Err() == nil
	}
	return outcome == Released
}

func shorter(one, other time.Duration) time.Duration {
	if one < other {
		return one
	}
	return other
}

func isClosed(channel <-chan struct{}) bool {
	select {
	case <-channel:
		return true
	default:
		return false
	}
}
