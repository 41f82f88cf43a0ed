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
	// release may have ended it. Or a ticket's release began in time, and its reply came after the lease had expired.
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
// On a server that is too old for slots, it returns -1 and false. A lost lock's slot is given away, so fence what it stands for.
func (t *holding) Slot() (slot int, ok bool) { return t.grant.slot.get() }

// Run returns the run if this is the ticket of Once, and otherwise nil.
func (t *Ticket) Run() *Run { return t.jobRun }

// Remaining returns the time for which the lock is surely still held. Renewals extend that time, up to the maximum hold.
// Remaining checks for a loss as Err does, and returns 0 once the lock is lost or its release has started. So with the
// default lease and no renewal that succeeds, the result falls from 30 s to 10 s, and then drops to 0.
func (t *holding) Remaining() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	// A program that asks would start its next step at once, so it cannot wait for a renewal's try.
	return t.remainingUntil(t.marginIn)
}

// Done returns a channel that is closed when the lock is lost. That is the lost signal, which tells the work to stop.
//
// With a renewed lease of 30 s, the signal comes 20 s after the last renewal that succeeded, which leaves the work its
// budget of 10 s. The signal also comes one work budget before the maximum hold, and at once if the server refuses a
// renewal. For a lock that is not renewed, the signal comes when the lease ends. Time in which the machine sleeps counts.
// A release does not close the channel, but a leader's Resign does.
//
// Suppose that the process is paused, and wakes 24 s after its last renewal. The cluster may well be healthy, so the
// client first tries to renew, for half of the 6 s that are left. If the renewal succeeds, Done stays open and the work
// continues. The contexts that the work already has wait likewise. With a stated WorkBudget, the signal comes at once.
func (t *holding) Done() <-chan struct{} { return t.lost }

// Err checks for a loss. It returns nil unless the lock was lost, and then an error that matches ErrLockLost and gives the
// reason: ErrLeaseOver, ErrRenewalRefused or ErrMaxHold. After a leader's Resign, Err returns ErrReleased.
//
// Err sends no request and allocates nothing, so call it before each step that cannot be interrupted. With a renewed lease
// of 30 s, Err reports a loss once 20 s have passed since the last renewal, because the next step would have less than the
// work budget of 10 s. Unlike Done, Err does not wait for a renewal after a pause of the process.
//
// A loss is final. Once Err has reported one, Done is closed, the contexts are cancelled, and renewal has stopped.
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

// Context returns a child of parent that is cancelled when the lock is lost or released. The child has no deadline of its
// own, because renewals move the end of the lease. From Go 1.20 on, its context.Cause after a loss is the ticket's Err.
// Each call of Context checks for a loss, as Err does.
func (t *holding) Context(parent context.Context) context.Context {
	return t.contexts.until(parent, t.ended, t.Err)
}

// Release releases the lock. It is tried for 5 s, in the background if ctx ends earlier. If ctx has already ended, Release
// still waits a second for the answer, so `defer ticket.Release(ctx)` works with a cancelled context. After an error the
// lock ends with its lease at the latest; with Options.Retry the release continues in the background. After a loss the
// outcome is NotCurrent. If the release begins in time, but an outage delays it until the lease has expired, the
// outcome is Over.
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
	again := func() (ReleaseOutcome, error) { return t.releaseHeld(t.isExpired()) }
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
