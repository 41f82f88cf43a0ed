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
	if left := g.endsIn(); left > 0 {
		return left
	}
	return 0
}

// A holding is a grant from its delivery until its release or loss.
type holding struct {
	client  *Client
	backend backend
	log     Logger
	// grant is as it was at first.
	grant grant
	// lost is closed with loss; ended also by a release.
	lost     chan struct{}
	ended    chan struct{}
	contexts contexts

	mu      sync.Mutex
	renewed grant
	// loss is set once, and never after a release. It is ErrReleased if a release gave the lost signal.
	loss error
	// isLeadership is true if every release gives that signal.
	isLeadership bool
	// cancelWork is set while the work of WithLock or Once runs.
	cancelWork func(cause error)
	// isCapped is true once the server reported the identity's maximum hold.
	isCapped bool
	// maxHold is 0 without one. It counts from heldSince.
	maxHold   time.Duration
	heldSince reading
	// workSince is the start of the work budget: the grant, or the last grant of a set.
	workSince reading
	check     *alarm
	letGo     func()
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
	t := &holding{client: c, backend: c.backend, log: c.log, grant: g, renewed: g}
	t.lost, t.ended = make(chan struct{}), make(chan struct{})
	t.mu.Lock()
	defer t.mu.Unlock()
	t.letGo = t.backend.hold(g, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.end(ErrLeaseOver)
	})
	now := readClocks()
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
		t.check.set(readClocks(), shorter(shorter(t.lostIn(t.deadlineIn()), t.renewIfDue()), t.watchIfDue()))
	}
}

// deadlineIn returns the time until the end of the lease or of the maximum hold. The caller has mu.
func (t *holding) deadlineIn() time.Duration {
	return shorter(t.renewed.endsIn(), t.holdLeft())
}

// lostIn returns the time until the lost signal, given that until the deadline. The caller has mu.
func (t *holding) lostIn(deadlineIn time.Duration) time.Duration {
	signalIn := deadlineIn - t.grant.margin
	if t.grant.margin == 0 {
		return signalIn
	}
	// Work that fits into its budget must be able to finish. Nothing has failed at a maximum hold, and a block's first budget
	// was covered by its grant.
	if t.grant.workBudget > signalIn && (t.grant.isBlock || t.isAtMaxHold()) {
		signalIn = longer(signalIn, t.grant.workBudget-readClocks().since(t.workSince))
	}
	if t.grant.hasDefaultMargin && signalIn < t.grant.renewalInterval() {
		signalIn = longer(signalIn, t.firstTryLeft())
	}
	return shorter(signalIn, deadlineIn)
}

// restartBudget makes the work budget count from now.
func (t *holding) restartBudget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.workSince = readClocks()
}

// remaining also records a loss, so a renewal that is confirmed later cannot revive the lock. The caller has mu.
func (t *holding) remaining() time.Duration {
	if isClosed(t.ended) {
		return 0
	}
	if left := t.deadlineIn(); t.lostIn(left) > 0 {
		return left
	}
	if t.isAtMaxHold() {
		t.end(ErrMaxHold)
	} else if obstacle := t.backend.obstacle(); obstacle != nil && t.stopRenewals != nil {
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
	t.letGo()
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

func (t *holding) signalOnRelease() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isLeadership = true
}

func (t *holding) logLoss(loss error) {
	details := []any{"key", t.grant.key, "token", t.grant.token, "error", loss}
	if loss == ErrLeaseOver && !t.grant.renews {
		details = append(details, "remedy", renewRemedy)
	}
	t.log.Warn("ticketing: a lock was lost", details...)
}

// releaseOnce returns the first release, and reports whether this call started it.
//
// Handles: work that continues beside the next holder, because another goroutine has released its lock. Such a release
// gives the lost signal before it is sent. The work is recognised by its context, or by its goroutine.
func (t *holding) releaseOnce(ctx context.Context) (release *pendingRelease, isFirst bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if isFirst = t.firstRelease == nil; isFirst {
		// Remaining must be 0 before another client can get the lock. An expiry before this moment is a loss.
		isLost := t.remaining() == 0
		if t.isLeadership || t.cancelWork != nil && !t.hasMarked(ctx) && !t.runsInThisGoroutine() {
			t.end(ErrReleased)
		}
		t.end(nil)
		t.firstRelease = startRelease(t.backend, isLost, func() (ReleaseOutcome, error) {
			outcome, err := t.backend.release(t.grant, isLost)
			if outcome == NotCurrent && !isLost {
				t.logLoss(ErrLockLost)
			}
			return outcome, err
		})
	}
	return t.firstRelease, isFirst
}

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

// wait never lets the server's answer hide a known loss.
func (r *pendingRelease) wait(ctx context.Context) (outcome ReleaseOutcome, err error) {
	select {
	case <-r.done:
		outcome, err = r.outcome, r.err
	case <-ctx.Done():
		err = &causedError{ErrIndeterminate, ctx.Err()}
	}
	if r.isLost {
		return NotCurrent, nil
	}
	return outcome, err
}

// mark lets an acquire under the returned context see that its own task holds the key.
func (t *holding) mark(ctx context.Context) context.Context {
	return context.WithValue(ctx, heldKey{t.backend, t.grant.key}, t)
}

func (t *holding) hasMarked(ctx context.Context) bool {
	return ctx.Value(heldKey{t.backend, t.grant.key}) == t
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

type lock interface {
	Err() error
	mark(context.Context) context.Context
}

func (c *contexts) until(parent context.Context, ended <-chan struct{}, held lock) context.Context {
	// This reads the clock, and closes ended if the lock is lost.
	_ = held.Err()
	// Other types may panic when they are compared.
	kind := reflect.TypeOf(parent)
	isKey := kind.Kind() == reflect.Pointer || kind.Size() == 0 && kind.Comparable()
	if isKey && !isClosed(ended) {
		if known, isKnown := c.byParent.Load(parent); isKnown {
			return known.(context.Context)
		}
	}
	ctx, cancel := withCancelCause(held.mark(parent))
	c.cancels.Store(ctx, cancel)
	if isClosed(ended) {
		c.cancels.Delete(ctx)
		cancel(held.Err())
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
