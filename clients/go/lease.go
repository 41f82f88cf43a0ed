package ticketing

import (
	"context"
	"reflect"
	"sync"
	"time"
)

// A grant is a lock that was granted.
type grant struct {
	key   string
	token uint64
	lease time.Duration
	// margin is the time before the end of the lease at which the lock counts as lost.
	margin time.Duration
	// workBudget is the time for which a block or a maximum hold lets the work run before the lost signal.
	workBudget time.Duration
	// since is surely not after the grant.
	since reading
	// claim is nil in memory, and at protocol level 1.
	claim *claim
	limit uint16
	slot  slot
	// renews is true if it is to be renewed automatically.
	renews bool
	// isJob is true for the key of a run, which is renewed even after the client was closed.
	isJob bool
	// isBlock is true for the lock of WithLock or Once.
	isBlock bool
	// hasDefaultMargin is true unless the caller gave a work budget.
	hasDefaultMargin bool
}

// endsIn is negative once the lease has expired.
func (g grant) endsIn() time.Duration {
	return g.lease - readClocks().since(g.since)
}

func (g grant) remaining() time.Duration {
	return longer(g.endsIn(), 0)
}

// A holding is a grant from its delivery until its release or loss.
type holding struct {
	client *Client
	// grant is as it was at first.
	grant grant
	// lost is closed with loss; ended also by a release.
	lost     chan struct{}
	ended    chan struct{}
	contexts contexts
	// isLeadership is true if a release gives the lost signal. It is set before the program gets the ticket.
	isLeadership bool

	mu      sync.Mutex
	renewed grant
	// loss is set once, and never after a release. It is ErrReleased after a Resign.
	loss error
	// cancelWork is set while the work of WithLock or Once runs.
	cancelWork func(cause error)
	// isCapped is true once the server reported the identity's maximum hold.
	isCapped bool
	// wasRenewedByHand is true once the program's own call of Renew has succeeded.
	wasRenewedByHand bool
	// maxHold is 0 without one. It counts from heldSince.
	maxHold   time.Duration
	heldSince reading
	// workSince is the start of the work budget: the grant, or the last grant of a set.
	workSince      reading
	check          *alarm
	endBackendHold func()
	// renewals is nil without automatic renewal, and ends with it. isRenewing is true while one is in flight.
	renewals     context.Context
	stopRenewals context.CancelFunc
	isRenewing   bool
	// triedAt is the start of the first automatic renewal since the last one that succeeded, or zero.
	triedAt reading
	// isWatchPending is true until the ticket starts to watch its key.
	isWatchPending bool
	firstRelease   *pendingRelease
}

func hold(c *Client, g grant) *holding {
	t := &holding{client: c, grant: g, renewed: g}
	t.lost, t.ended = make(chan struct{}), make(chan struct{})
	t.mu.Lock()
	defer t.mu.Unlock()
	now := readClocks()
	c.ownKeys.add(g, now)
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

// scheduleCheck sets the ticket's one alarm, for its watch, its next renewal or its loss. The caller has mu.
func (t *holding) scheduleCheck() {
	if t.remaining() > 0 {
		t.check.set(readClocks(), shorter(shorter(t.signalIn(t.deadlineIn()), t.renewIfDue()), t.watchIfDue()))
	}
}

// deadlineIn returns the time until the end of the lease or of the maximum hold. The caller has mu.
func (t *holding) deadlineIn() time.Duration {
	return shorter(t.renewed.endsIn(), t.maxHoldLeft())
}

// marginIn returns the time until the margin begins, given that until the deadline. The caller has mu.
func (t *holding) marginIn(deadlineIn time.Duration) time.Duration {
	marginIn := deadlineIn - t.grant.margin
	// Work that fits into its budget must be able to finish. Nothing has failed at a maximum hold, and a block's first budget
	// was covered by its grant.
	if t.grant.margin > 0 && t.grant.workBudget > marginIn && (t.grant.isBlock || t.isAtMaxHold()) {
		marginIn = longer(marginIn, t.grant.workBudget-readClocks().since(t.workSince))
	}
	return shorter(marginIn, deadlineIn)
}

// signalIn is marginIn for the signal that nobody asked for, which waits for a renewal's try. The caller has mu.
func (t *holding) signalIn(deadlineIn time.Duration) time.Duration {
	marginIn := t.marginIn(deadlineIn)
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

// remainingUntil also records a loss, so a renewal that is confirmed later cannot revive the lock. The caller has mu.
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
		// The obstacle explains the loss only if a renewal was tried. After a pause of this process, none was.
		t.end(&causedError{ErrLeaseOver, obstacle})
	} else {
		t.end(ErrLeaseOver)
	}
	return 0
}

// end ends the ticket, unless it has ended: by a loss, or by a release if that is nil. The caller has mu.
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
	// A block always asks for renewal, so it lacks that only on a server that would refuse the option.
	// A program that renews by hand wants a stall to end its lock, and automatic renewal would prevent that.
	if loss == ErrLeaseOver && !t.grant.renews && !t.grant.isBlock && !t.wasRenewedByHand {
		details = append(details, "remedy", renewRemedy)
	}
	t.client.log.Warn("ticketing: a lock was lost", details...)
}

// releaseOnce returns the first release, and reports whether this call started it.
func (t *holding) releaseOnce() (release *pendingRelease, isFirst bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if isFirst = t.firstRelease == nil; isFirst {
		// Remaining must be 0 before another client can get the lock. An expiry before this moment is a loss.
		isLost := t.remaining() == 0
		if t.isLeadership {
			t.end(ErrReleased)
		}
		t.end(nil)
		t.firstRelease = startRelease(t.client.backend, isLost, func() (ReleaseOutcome, error) {
			if isLost {
				return t.client.backend.release(t.grant, true)
			}
			outcome, err := t.releaseHeld(false)
			if outcome == NotCurrent {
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
// Only the lease counts here. The server keeps the grant through the lost signal and the caller's maximum hold, so an
// earlier "not current" still means that someone else ended the grant.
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

// endedContextWait is long enough for a healthy cluster to answer a release, and delays a shutdown little in an outage.
const endedContextWait = time.Second

// A pendingRelease has its outcome once done is closed.
type pendingRelease struct {
	done    chan struct{}
	isLost  bool
	outcome ReleaseOutcome
	err     error
}

// startRelease starts a release, which continues whether or not it is awaited.
func startRelease(backend backend, isLost bool, release func() (ReleaseOutcome, error)) *pendingRelease {
	pending, done := &pendingRelease{done: make(chan struct{}), isLost: isLost}, backend.delayClose()
	go func() {
		defer done()
		pending.outcome, pending.err = release()
		close(pending.done)
	}()
	return pending
}

// awaitBriefly gives the releases of a ticket or a set time for their answers, if ctx has already ended.
//
// Handles: a deferred release at a shutdown. It works, so it should not report an unknown outcome.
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

// wait never lets the server's answer hide a known loss.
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

// contexts has the contexts of a ticket or a set.
type contexts struct {
	// byParent lets a loop get the same one again, because each needs a goroutine.
	byParent sync.Map
	// cancels has the function that cancels each.
	cancels sync.Map
}

// cancel ends the contexts now. Their goroutines might do so only after the next holder has started.
func (c *contexts) cancel(cause error) {
	c.cancels.Range(func(_, cancel any) bool {
		cancel.(func(error))(cause)
		return true
	})
}

func (c *contexts) until(parent context.Context, ended <-chan struct{}, loss func() error) context.Context {
	// This reads the clock, and closes ended if the lock is lost.
	_ = loss()
	// Other types may panic when they are compared.
	kind := reflect.TypeOf(parent)
	isKey := kind.Kind() == reflect.Pointer || kind.Size() == 0 && kind.Comparable()
	if isKey && !isClosed(ended) {
		if known, isKnown := c.byParent.Load(parent); isKnown {
			return known.(context.Context)
		}
	}
	ctx, cancel := withCancelCause(parent)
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
