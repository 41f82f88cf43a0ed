package ticketing

import (
	"context"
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
}

func (g grant) remaining() time.Duration {
	if left := g.lease - readClocks().since(g.since); left > 0 && !isClosed(g.expired) {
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

// A Ticket is a lock that is held until Remaining is 0.
type Ticket struct {
	backend backend
	grant   grant

	watching sync.Once
	done     chan struct{}

	// The first release sets the fields below, and closes released.
	releasing        sync.Once
	released         chan struct{}
	firstRelease     *pendingRelease
	isReleasedInTime bool
}

// Key returns the lock's name.
func (t *Ticket) Key() string { return t.grant.key }

// Token returns the fencing token. Pass it with each write to what the lock protects; the receiver must refuse a token
// that is less than one it has seen.
func (t *Ticket) Token() uint64 { return t.grant.token }

// Remaining returns the time for which the lock is surely still held: 0 once a release has started.
func (t *Ticket) Remaining() time.Duration {
	if isClosed(t.released) {
		return 0
	}
	return t.grant.remaining()
}

// Done returns a channel that is closed when the lease is over, on a clock that goes on while the machine sleeps. It
// stays open if the lock is released before.
func (t *Ticket) Done() <-chan struct{} {
	t.watching.Do(func() {
		t.done = make(chan struct{})
		go t.watch()
	})
	return t.done
}

func (t *Ticket) watch() {
	for left := t.Remaining(); left > 0; left = t.Remaining() {
		if left > leaseCheckInterval {
			left = leaseCheckInterval
		}
		sleep(left, t.released, t.grant.expired)
	}
	if !isClosed(t.released) || !t.isReleasedInTime {
		close(t.done)
	}
}

// Release releases the lock. It is tried for 5 s, in the background if ctx ends earlier or has ended, so
// `defer ticket.Release(ctx)` works with a cancelled context. After an error the lock ends with its lease.
func (t *Ticket) Release(ctx context.Context) (ReleaseOutcome, error) {
	if t.releaseOnce() {
		return t.firstRelease.wait(ctx)
	}
	return t.backend.release(t.grant.key, t.grant.token).wait(ctx)
}

// releaseOnce starts the first release, and reports whether this call did.
func (t *Ticket) releaseOnce() (isFirst bool) {
	t.releasing.Do(func() {
		isFirst, t.isReleasedInTime = true, t.grant.remaining() > 0
		// Remaining must be 0 before another client can get the lock.
		close(t.released)
		t.firstRelease = t.backend.release(t.grant.key, t.grant.token)
	})
	return isFirst
}

// finish releases the lock unless the work did. It reports whether the lock was held until its release.
func (t *Ticket) finish() bool {
	t.releaseOnce()
	// The server's answer decides. Without one, the client's clock does.
	outcome, err := t.firstRelease.wait(context.Background())
	if err != nil || outcome == Over {
		return t.isReleasedInTime
	}
	return outcome == Released
}

func isClosed(channel <-chan struct{}) bool {
	select {
	case <-channel:
		return true
	default:
		return false
	}
}
