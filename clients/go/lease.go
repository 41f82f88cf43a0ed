package ticketing

// This file counts a ticket's lease on the client's clock, signals its loss, and releases it. lease_renewal.go extends
// the lease, and ticket.go has the public methods.
//
// The deadline is the end of the lease, or of the maximum hold if that comes first. The lost signal comes one margin
// before the deadline, so that the work has time to stop. With a renewed lease of 30 s and the default margin of 10 s,
// a lock counts as lost 20 s after its last renewal. A loss is final, because the work may already have acted on it.
//
// The work budget is the time that the work needs to finish a step or to stop. The margin of a renewed lock is that
// budget, by default a third of the lease, but at most half of the lease and of the caller's maximum hold. A lock that
// is not renewed has no margin.
//
// A block is the work of WithLock, and a job is the work of Once. A reading is a moment on the clocks that leases are
// counted on (lease_clock.go).

import (
	"context"
	"reflect"
	"sync"
	"time"
)

// A grant is a lock as the server gave it, with the options of the call that decide how it is held.
type grant struct {
	key   string
	token uint64
	lease time.Duration
	// margin is the time before the end of the lease at which the lock counts as lost.
	margin time.Duration
	// workBudget is the minimum time from the start of the work to the lost signal, in a block or a job, or at a
	// maximum hold. See marginIn.
	workBudget time.Duration
	// since is the start of the lease on the client's clock. It is never later than the start on the server.
	since reading
	// claim is the secret of the acquire call, which renewals and the release name. It is nil for a MemoryClient, and
	// at protocol level 1.
	claim *claim
	// limit is the number of holders that the call accepted, itself included. It is 1 for an exclusive lock.
	limit uint16
	slot  slot
	// renews is true if the lease is to be renewed automatically.
	renews bool
	// isJob is true for the key of a run, which is renewed even after the client was closed.
	isJob bool
	// isBlock is true for the lock of WithLock or Once.
	isBlock bool
	// hasDefaultMargin is true unless the caller gave a work budget.
	hasDefaultMargin bool
}

// endsIn returns the time until the lease ends. It is negative once the lease has expired.
func (g grant) endsIn() time.Duration {
	return g.lease - readClocks().since(g.since)
}

func (g grant) remaining() time.Duration {
	return longer(g.endsIn(), 0)
}

// A holding is the state behind one Ticket: a grant, from its delivery until its release or loss.
type holding struct {
	client *Client
	// grant is the grant as it was delivered. It never changes, so reading it needs no lock.
	grant grant
	// lost is closed when loss is set, which is the lost signal. ended is closed by a loss or by a release.
	lost     chan struct{}
	ended    chan struct{}
	contexts contexts
	// isLeadership is true if a release gives the lost signal. It is set before the program gets the ticket.
	isLeadership bool

	// mu guards the fields below.
	mu sync.Mutex
	// renewed is the grant with the start of its lease moved forward by the renewals.
	renewed grant
	// loss is the reason for the lost signal. It is set once, and never after a release. It is ErrReleased after a
	// Resign.
	loss error
	// cancelWork is set while the work of WithLock or Once runs.
	cancelWork func(cause error)
	// isCapped is true once the server has shortened a renewal, because the client's identity has a maximum hold.
	isCapped bool
	// wasRenewedByHand is true once the program's own call of Renew has succeeded.
	wasRenewedByHand bool
	// maxHold is the caller's maximum hold, or 0 if there is none. It counts from heldSince.
	maxHold   time.Duration
	heldSince reading
	// workSince is the start of the work budget: the grant, or the last grant of a set.
	workSince reading
	// check calls scheduleCheck when the watch, a renewal or the lost signal is due.
	check *alarm
	// endBackendHold tells the backend that the ticket has ended.
	endBackendHold func()
	// renewals is the context of the automatic renewals and of the watch. It is nil unless they were started.
	renewals     context.Context
	stopRenewals context.CancelFunc
	// isRenewing is true while an automatic renewal is in progress.
	isRenewing bool
	// triedAt is the start of the first automatic renewal since the last one that succeeded, or zero.
	triedAt reading
	// isWatchPending is true if the ticket is going to watch its key, and has not started yet.
	isWatchPending bool
	// firstRelease is nil until a release begins. Later releases wait for it.
	firstRelease *pendingRelease
}

// hold starts to count the lease of a grant that is about to be delivered. It does not start automatic renewal.
func hold(c *Client, g grant) *holding {
	t := &holding{client: c, grant: g, renewed: g}
	t.lost, t.ended = make(chan struct{}), make(chan struct{})
	t.mu.Lock()
	defer t.mu.Unlock()
	now := readClocks()
	c.ownKeys.add(g, now)
	// Only the backend of a MemoryClient uses this callback, as when a test calls Expire.
	t.endBackendHold = c.backend.hold(g, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.end(ErrLeaseOver)
	})
	t.check = newAlarm(now, g.lease-g.margin-now.since(g.since), func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.scheduleCheck()
	})
	return t
}

// scheduleCheck does whatever is due: it signals a loss, or starts a renewal or the watch. It then sets the ticket's
// one alarm for the next of these events. The caller has mu.
func (t *holding) scheduleCheck() {
	if t.remaining() > 0 {
		t.check.set(readClocks(), shorter(shorter(t.signalIn(t.deadlineIn()), t.renewIfDue()), t.watchIfDue()))
	}
}

// deadlineIn returns the time until the end of the lease or of the maximum hold. The caller has mu.
func (t *holding) deadlineIn() time.Duration {
	return shorter(t.renewed.endsIn(), t.maxHoldLeft())
}

// marginIn returns the time until the margin begins, from which on the lock counts as lost. deadlineIn is the time
// until the deadline. The caller has mu.
func (t *holding) marginIn(deadlineIn time.Duration) time.Duration {
	marginIn := deadlineIn - t.grant.margin
	// In a block or a job, and at a maximum hold, the margin begins no earlier than one budget after the start of the
	// work, unless the deadline comes first. So work that fits into its budget can finish. With a MaxHold of 10 s and a
	// WorkBudget of 8 s, the margin is half of the hold, which would mean a signal after 5 s. It comes after 8 s
	// instead. That is safe, because nothing has failed at a maximum hold, and the grant of a block or a job had a full
	// budget left when it arrived.
	if t.grant.margin > 0 && t.grant.workBudget > marginIn && (t.grant.isBlock || t.isAtMaxHold()) {
		marginIn = longer(marginIn, t.grant.workBudget-readClocks().since(t.workSince))
	}
	return shorter(marginIn, deadlineIn)
}

// signalIn returns the time until the library gives the lost signal by itself. That is marginIn, with one exception. A
// process that was paused may wake inside the margin without having tried to renew. With the default margin, the signal
// then waits for one try: see firstTryLeft. The program's own checks, such as Err, use marginIn and do not wait. The
// caller has mu.
func (t *holding) signalIn(deadlineIn time.Duration) time.Duration {
	marginIn := t.marginIn(deadlineIn)
	// The try lasts at most one renewal interval, so it cannot matter while the margin is further away.
	if t.grant.hasDefaultMargin && marginIn < t.grant.renewalInterval() {
		return longer(marginIn, t.firstTryLeft(deadlineIn))
	}
	return marginIn
}

// restartBudget makes the work budget count from now.
func (t *holding) restartBudget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.workSince = readClocks()
}

// remaining returns the time until the deadline, or 0 once the signal is due. The caller has mu.
func (t *holding) remaining() time.Duration { return t.remainingUntil(t.signalIn) }

// remainingUntil returns the time until the deadline, or 0 if the ticket has ended. lostIn is marginIn or signalIn. If
// lostIn says that the time is up, remainingUntil records the loss, so that a renewal whose reply arrives later cannot
// revive the lock. The caller has mu.
func (t *holding) remainingUntil(lostIn func(deadlineIn time.Duration) time.Duration) time.Duration {
	if isClosed(t.ended) {
		return 0
	}
	if left := t.deadlineIn(); lostIn(left) > 0 {
		return left
	}
	if t.isAtMaxHold() {
		t.end(ErrMaxHold)
	} else if obstacle := t.client.backend.obstacle(); obstacle != nil && t.triedAt != (reading{}) {
		// obstacle is a fault in the settings, such as a refused auth token. It explains the loss only if a renewal was
		// tried (triedAt). A process that was paused until now has tried none.
		t.end(&causedError{ErrLeaseOver, obstacle})
	} else {
		t.end(ErrLeaseOver)
	}
	return 0
}

// end ends the ticket by this loss, or by a release if loss is nil. It stops the alarm and the renewals, and cancels
// the contexts. Only its first call has an effect. The caller has mu.
func (t *holding) end(loss error) {
	if isClosed(t.ended) {
		return
	}
	close(t.ended)
	t.check.stop()
	t.endBackendHold()
	t.client.ownKeys.remove(t.grant)
	if t.stopRenewals != nil {
		t.stopRenewals()
	}
	if t.loss = loss; loss != nil {
		close(t.lost)
		if t.cancelWork != nil {
			t.cancelWork(loss)
		}
	}
	t.contexts.cancel(loss)
	if loss != nil && loss != ErrReleased {
		t.logLoss(loss)
	}
}

func (t *holding) logLoss(loss error) {
	details := []any{"key", t.grant.key, "token", t.grant.token, "error", loss}
	// Suggest Options.Renew only if a lease expired that nothing renewed, and that was not a block's. A block always
	// asks for renewal, so it lacks it only on a server that would refuse the option. A program that renews by hand
	// wants a stall to end its lock, and automatic renewal would prevent that.
	if loss == ErrLeaseOver && !t.grant.renews && !t.grant.isBlock && !t.wasRenewedByHand {
		details = append(details, "remedy", renewRemedy)
	}
	t.client.log.Warn("ticketing: a lock was lost", details...)
}

// releaseOnce ends the ticket and starts its release, unless an earlier call has done so. It returns that first
// release, and reports whether this call started it.
func (t *holding) releaseOnce() (release *pendingRelease, isFirst bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if isFirst = t.firstRelease == nil; isFirst {
		// End the ticket before sending the release, so that Remaining is 0 before another client can get the lock. If
		// the lost signal was due before this moment, the lock counts as lost.
		isLost := t.remaining() == 0
		if t.isLeadership {
			t.end(ErrReleased)
		}
		t.end(nil)
		t.firstRelease = startRelease(t.client.backend, isLost, func() (ReleaseOutcome, error) {
			if isLost {
				// The server may still have the grant, so release it for the next waiter.
				return t.client.backend.release(t.grant, true)
			}
			outcome, err := t.releaseHeld(false)
			if outcome == NotCurrent {
				// The grant had ended on the server without the client noticing, as after a forced release.
				t.logLoss(ErrLockLost)
			}
			return outcome, err
		})
	}
	return t.firstRelease, isFirst
}

// releaseHeld sends the release of a ticket that was not lost when its first release began. isExpired is true if the
// lease has expired since then.
//
// Handles: work that ends in time, and whose release is delayed by an outage until the lease has expired. The server
// then replies "not current" whether or not the lock was held throughout the work, so the reply is no proof of a loss.
// The outcome is then Over, which leaves that open. This applies only once the lease itself has expired. Until then the
// server keeps the grant, even past the lost signal and the caller's maximum hold, so "not current" means that someone
// else ended it.
func (t *holding) releaseHeld(isExpired bool) (ReleaseOutcome, error) {
	outcome, err := t.client.backend.release(t.grant, isExpired)
	if outcome == NotCurrent && t.isExpired() {
		return Over, nil
	}
	return outcome, err
}

// isExpired reports whether the lease has expired by the client's clock.
func (t *holding) isExpired() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.renewed.remaining() == 0
}

// endedContextWait is the time for which a release is awaited if its context has already ended. It is long enough for a
// healthy cluster to reply, and delays a shutdown little in an outage.
const endedContextWait = time.Second

// A pendingRelease is a release that runs in the background. outcome and err are set once done is closed.
type pendingRelease struct {
	done chan struct{}
	// isLost is true if the lock was known to be lost when the release began.
	isLost  bool
	outcome ReleaseOutcome
	err     error
}

// startRelease runs release in a goroutine, so it continues even if its caller stops waiting. Close waits for it.
func startRelease(backend backend, isLost bool, release func() (ReleaseOutcome, error)) *pendingRelease {
	pending, done := &pendingRelease{done: make(chan struct{}), isLost: isLost}, backend.delayClose()
	go func() {
		defer done()
		pending.outcome, pending.err = release()
		close(pending.done)
	}()
	return pending
}

// awaitBriefly waits up to endedContextWait for the releases of a ticket or a set, but only if ctx has already ended.
//
// Handles: a deferred release at a shutdown, whose context is cancelled. The release works, so it should not report an
// unknown outcome.
func awaitBriefly(ctx context.Context, releases ...*pendingRelease) {
	if ctx.Err() == nil {
		return
	}
	deadline := time.Now().Add(endedContextWait)
	for _, release := range releases {
		if !release.isLost {
			sleep(time.Until(deadline), release.done, nil)
		}
	}
}

// wait returns the outcome of the release, or ErrIndeterminate if ctx ends first. For a lock that was already lost it
// returns NotCurrent, so that the server's reply never hides a known loss.
func (r *pendingRelease) wait(ctx context.Context) (ReleaseOutcome, error) {
	select {
	case <-r.done:
	case <-ctx.Done():
	}
	switch {
	case r.isLost:
		return NotCurrent, nil
	case isClosed(r.done):
		return r.outcome, r.err
	}
	return 0, &causedError{ErrIndeterminate, ctx.Err()}
}

// contexts has the contexts that the Context method of a ticket or a set has returned, and that have not ended.
type contexts struct {
	// byParent maps a parent to its child. Each child needs a goroutine, so a loop that calls Context gets the same one
	// again.
	byParent sync.Map
	// cancels maps each child to the function that cancels it.
	cancels sync.Map
}

// cancel ends all contexts before it returns. Left to a goroutine, that might happen only after the next holder has
// started.
func (c *contexts) cancel(cause error) {
	c.cancels.Range(func(_, cancel any) bool {
		cancel.(func(error))(cause)
		return true
	})
}

// until returns a child of parent that is cancelled when the ticket or set ends. ended is the channel that is closed
// then, and loss checks for a loss and returns it.
func (c *contexts) until(parent context.Context, ended <-chan struct{}, loss func() error) context.Context {
	// This reads the clock, and closes ended if the lock is lost.
	_ = loss()
	// Only a pointer or an empty value is used as a key of byParent. Other types may panic when they are compared.
	kind := reflect.TypeOf(parent)
	isKey := kind.Kind() == reflect.Pointer || kind.Size() == 0 && kind.Comparable()
	if isKey && !isClosed(ended) {
		if known, isKnown := c.byParent.Load(parent); isKnown {
			return known.(context.Context)
		}
	}
	ctx, cancel := withCancelCause(parent)
	// Store first and check afterwards, so that an end in between cannot miss this child.
	c.cancels.Store(ctx, cancel)
	if isClosed(ended) {
		c.cancels.Delete(ctx)
		cancel(loss())
		return ctx
	}
	if isKey {
		c.byParent.Store(parent, ctx)
	}
	go func() {
		<-ctx.Done()
		c.cancels.Delete(ctx)
		if isKey {
			c.byParent.Delete(parent)
		}
	}()
	return ctx
}

func shorter(one, other time.Duration) time.Duration {
	if one < other {
		return one
	}
	return other
}

func longer(one, other time.Duration) time.Duration {
	if one > other {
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
