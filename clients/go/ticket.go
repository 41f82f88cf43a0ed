package ticketing

import (
	"context"
	"fmt"
	"runtime"
	"time"
)

// A ReleaseOutcome is the result of a release.
type ReleaseOutcome int

const (
	// Released: the release ended the grant. The lock was held until then.
	Released ReleaseOutcome = iota + 1
	// NotCurrent: the grant had ended before. The lock was lost, or its token had been released.
	NotCurrent
	// Over: the grant has ended, but it is unknown whether the lock was held until now. An earlier try of this
	// release may have ended it.
	Over
)

// A Ticket is a lock that is held until Remaining is 0. Its methods can be called from any goroutine.
type Ticket struct {
	// Timers and goroutines refer only to this, so a ticket that the program has dropped can be collected.
	*holding
	// jobRun is nil outside Once.
	jobRun *Run
}

func newTicket(client *Client, grant grant) *Ticket {
	ticket := &Ticket{holding: hold(client, grant)}
	runtime.SetFinalizer(ticket, func(t *Ticket) {
		if !isClosed(t.ended) {
			go t.client.log.Warn("ticketing: a ticket was garbage collected without a release",
				"key", t.Key(), "token", t.Token())
		}
	})
	return ticket
}

// String returns the key and the token. It keeps the grant's secret claim out of logs.
func (t *holding) String() string { return fmt.Sprintf("%s (token %d)", t.grant.key, t.grant.token) }

// Key returns the lock's name.
func (t *holding) Key() string { return t.grant.key }

// Token returns the fencing token. Pass it with each write to what the lock protects; the receiver must refuse a token
// that is less than one it has seen.
func (t *holding) Token() uint64 { return t.grant.token }

// Slot returns which permit this is: the lowest number from 0 that no other holder of the key had. It is below Permits.
// Below protocol level 4 it returns -1 and false. A lost lock's slot is given away, so fence what it stands for.
func (t *holding) Slot() (slot int, ok bool) { return t.grant.slot.get() }

// Run returns the run if this is the ticket of Once, and otherwise nil.
func (t *Ticket) Run() *Run { return t.jobRun }

// Remaining returns the time for which the lock is surely still held, which renewals extend up to the maximum hold. It is 0
// once the lock is lost, which it checks as Err does, or a release has started.
func (t *holding) Remaining() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	// A program that asks would start its next step at once, so it cannot wait for a renewal's try.
	return t.remainingUntil(t.marginIn)
}

// Done returns a channel that is closed when the lock is lost: when the lease expires, on a clock that continues while
// the machine sleeps, when a renewal is refused, or at the maximum hold. With Renew, it is closed one WorkBudget before
// the lease expires; Options has the exceptions. A release leaves it open, unless that is a Resign.
//
// If the process was paused into the default margin, Done and the contexts first wait for a renewal, for at most half of
// the time that is left. So before a step that cannot be interrupted, call Err, which does not wait.
func (t *holding) Done() <-chan struct{} { return t.lost }

// Err returns nil unless the lock was lost, and then the reason, which matches ErrLockLost: ErrLeaseOver,
// ErrRenewalRefused or ErrMaxHold. After a Resign it returns ErrReleased. Inside the margin it always reports a loss, and
// the ticket stays lost. It reads the clock and allocates nothing, so a loop may call it at each step.
func (t *holding) Err() error {
	if t.Remaining() > 0 {
		return nil
	}
	return t.signalled()
}

// signalled is Err for the library's own steps, which start no work, and so leave a renewal its try.
func (t *holding) signalled() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.remaining()
	return t.loss
}

// Context returns a context that is cancelled when the lock is lost or released. It has no deadline of its own, because
// renewals move the end of the lease. From Go 1.20 on its context.Cause after a loss is Err.
func (t *holding) Context(parent context.Context) context.Context {
	return t.contexts.until(parent, t.ended, t.Err)
}

// Release releases the lock. It is tried for 5 s, in the background if ctx ends earlier. If ctx has already ended, Release
// still waits a second for the answer, so `defer ticket.Release(ctx)` works with a cancelled context. After an error the
// lock ends with its lease at the latest; with Options.Retry the release continues in the background. After a loss the
// outcome is NotCurrent.
//
// The lock of WithLock or Once ends only with its work. Until then Release fails with ErrInvalidInput, and afterwards it
// returns NotCurrent. Neither changes anything.
func (t *Ticket) Release(ctx context.Context) (ReleaseOutcome, error) {
	if t.grant.isBlock {
		return t.refuseRelease()
	}
	defer runtime.KeepAlive(t)
	release, isFirst := t.releaseOnce()
	awaitBriefly(ctx, release)
	if isFirst {
		return release.wait(ctx)
	}
	if _, err := release.wait(ctx); err == nil {
		return NotCurrent, nil
	}
	again := func() (ReleaseOutcome, error) { return t.client.backend.release(t.grant, t.renewed.remaining() == 0) }
	return startRelease(t.client.backend, false, again).wait(ctx)
}

// refuseRelease answers a Release of the ticket of a block or a job. Even a late one sends nothing, because a job needs its
// grant until the record is written.
func (t *holding) refuseRelease() (ReleaseOutcome, error) {
	t.mu.Lock()
	isWorking := t.cancelWork != nil
	t.mu.Unlock()
	if !isWorking {
		return NotCurrent, nil
	}
	err := invalid("this lock belongs to a block or a job, and ends with it: " +
		"return from the work of WithLock or Once, cancel its context, or use a bare Acquire")
	// Programs often drop the result of a release.
	t.client.releaseWarning.Do(func() { t.client.log.Warn("ticketing: a release was refused", "key", t.Key(), "error", err) })
	return 0, err
}

// run does work under a context that ends when the lock is lost.
func (t *Ticket) run(ctx context.Context, work func(context.Context, *Ticket) error) error {
	ctx, cancel := withCancelCause(ctx)
	defer cancel(nil)
	t.setCancelWork(cancel)
	defer t.setCancelWork(nil)
	return work(ctx, t)
}

func (t *holding) setCancelWork(cancel func(cause error)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cancelWork = cancel; cancel != nil && t.loss != nil {
		cancel(t.loss)
	}
}

// stop ends the ticket without a release. An expiry before this moment is a loss.
func (t *holding) stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.remaining()
	t.end(nil)
}

// finish releases the lock of a block or a job. It reports whether the lock was held until its release.
func (t *Ticket) finish() bool {
	defer runtime.KeepAlive(t)
	release, _ := t.releaseOnce()
	// Without an answer from the server, the client's clock decides.
	outcome, _ := release.wait(context.Background())
	return outcome != NotCurrent
}
