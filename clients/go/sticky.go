package ticketing

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// shortLease is the lease of the ordinary grant that AcquireSticky converts. A caller that dies in the queue or cancels
// its call leaves no more than this behind.
const shortLease = 10 * time.Second

var (
	// errHeldByName is the outcome of an acquire whose name holds the key already.
	errHeldByName = errors.New("the name holds the key")
	// errEnded is the outcome of a step whose grant is not current.
	errEnded error = &subError{ErrLockLost, "the lock was lost: the server does not have this grant"}
)

// A StickyGrant is a lock that belongs to a holder name, not to a process. Nothing renews or releases it automatically.
type StickyGrant struct {
	// Token is the fencing token.
	Token uint64
	// Remaining is what was surely left of the lease when the call returned, or Forever.
	Remaining time.Duration
	slot      slot
}

// Slot is as for a Ticket. A renewal and a repeated acquire keep it.
func (g StickyGrant) Slot() (slot int, ok bool) { return g.slot.get() }

// A step is a request about a sticky grant or a run's record that is safe to repeat.
type step struct {
	kind stepKind
	// grant has only the key if the step goes by name, and in a stepAcquire also the limit.
	grant
	// name is the holder's name, or the run's id.
	name, label string
	// lasts is the lease of the sticky grant or record: whole seconds, Forever, or 0 for the grant's own.
	lasts      time.Duration
	attributes attributes
}

// A stepKind is a form of 'u' if it has a number in runStepNumbers, and otherwise of 's'.
type stepKind byte

const (
	// stepStick renews the name's grant, or converts a short one.
	stepStick stepKind = iota
	stepBegin
	stepBeginAtMostOnce
	stepFinish
	// stepAcquire is a renewal that is refused unless the name's grant satisfies the acquire.
	stepAcquire
	// stepLookUp returns the token of the name's grant, and changes nothing.
	stepLookUp
	// stepNameRun asks which run a schedule names. It needs no grant, and changes nothing.
	stepNameRun
	// stepRetry reports a failure and releases the grant, but writes no record.
	stepRetry
)

var runStepNumbers = map[stepKind]byte{stepNameRun: 1, stepBegin: 1, stepBeginAtMostOnce: 2, stepFinish: 3, stepRetry: 3}

func (k stepKind) isOfRun() bool { return runStepNumbers[k] != 0 }

type stepAnswer struct {
	StickyGrant
	attributes             attributes
	isRecorded, isVolatile bool
	label                  string
}

// AcquireSticky acquires key for the name holder. The lock outlives this process: options.Lease may be up to 366 days,
// or Forever. If the name holds the key already, the call returns the same token, extends the lease if that makes it
// longer, and replaces the label if options has one. Two processes that use the same name both hold the lock.
//
// If the name's grant is less strict than options, because it is shared or has more permits, the call fails with
// ErrForbidden and changes nothing. So it does if the lease would outlast the identity's maximum hold, which counts from
// the name's grant.
//
// It first waits for this client's own ReleaseSticky of that name, which may be continuing in the background.
//
// It always retries. After ErrIndeterminate the name may hold the key: repeat the call, or call ReleaseSticky.
func (c *Client) AcquireSticky(ctx context.Context, key, holder string, options Options) (StickyGrant, error) {
	lease := options.Lease
	options.Lease, options.Retry = shortLease, true
	if options.Renew || options.WorkBudget > 0 || lease == 0 {
		return StickyGrant{}, invalid("a sticky lock needs a Lease, and takes neither Renew nor WorkBudget")
	}
	byName, err := stickStep(key, holder, lease)
	if err == nil {
		err = options.check(key)
	}
	if err != nil {
		return StickyGrant{}, err
	}
	r := options.request(key)
	r.holder, r.needsLevel4, byName.label = holder, true, options.Label
	byName.kind, byName.limit = stepAcquire, r.limit
	if err := c.awaitReleases(ctx, r.deadline, stickyName{key, holder}); err != nil {
		return StickyGrant{}, err
	}
	for deadline, isLate := r.deadline, false; ; deadline, isLate = r.stepDeadline(), !time.Now().Before(r.deadline) {
		if held, err := c.step(ctx, deadline, byName); err == errHeldByName {
			return StickyGrant{}, &subError{ErrForbidden, fmt.Sprintf(
				"%q already holds %q in a less strict mode (shared, or with more permits): release it first", holder, key)}
		} else if err != errEnded {
			return held.StickyGrant, err
		} else if isLate {
			return StickyGrant{}, ErrTimeout
		}
		convert := byName
		convert.kind = stepStick
		if convert.grant, err = c.acquireGrant(ctx, r); err == errHeldByName || err == ErrInsufficientLease {
			continue
		} else if err != nil {
			return StickyGrant{}, err
		}
		held, err := c.step(ctx, r.stepDeadline(), convert)
		if err == nil {
			return held.StickyGrant, nil
		} else if err == errEnded {
			continue
		}
		// This goes by the claim, which a converted grant no longer has.
		c.backend.discard(convert.grant)
		if !IsDefinitive(err) {
			err = fmt.Errorf("%w: the name may hold the key; repeat the call, or release by name", err)
		}
		return StickyGrant{}, err
	}
}

// stepDeadline leaves time for the step after an answer that came at the end of the wait.
func (r request) stepDeadline() time.Time {
	if least := time.Now().Add(tryTimeout); least.After(r.deadline) {
		return least
	}
	return r.deadline
}

// RenewSticky makes the name's lock last at least lease from now; 0 is the grant's own lease. It is tried until the
// deadline of ctx, or for 5 s if that has none. If the name does not hold the key, the error matches ErrLockLost.
func (c *Client) RenewSticky(ctx context.Context, key, holder string, lease time.Duration) (StickyGrant, error) {
	byName, err := stickStep(key, holder, lease)
	if err != nil {
		return StickyGrant{}, err
	}
	held, err := c.step(ctx, deadlineOf(ctx), byName)
	return held.StickyGrant, err
}

// stickStep checks its arguments, and returns the step by name.
func stickStep(key, holder string, lease time.Duration) (step, error) {
	switch {
	case len(holder) > holderBytesMax || checkKey(holder) != nil:
		return step{}, invalid("a holder name has 1 to %d bytes and no space or line end: %q", holderBytesMax, holder)
	case lacksUnit(lease, longDurationMin):
		return step{}, unitError("Lease", lease)
	case lease == Forever:
	case lease < 0 || lease > stickyLeaseMax:
		return step{}, invalid("a sticky lease must be 1 second to 366 days, or Forever")
	default:
		lease = wholeSeconds(lease)
	}
	// The details are the slot, or the server's reason for a refusal.
	return step{grant: grant{key: key}, name: holder, lasts: lease, attributes: detailsFlag}, checkKey(key)
}

func (c *Client) step(ctx context.Context, deadline time.Time, s step) (stepAnswer, error) {
	if err := contextError(ctx); err != nil {
		return stepAnswer{}, err
	}
	answer, err := c.backend.step(ctx, deadline, s)
	if answer.isVolatile {
		c.volatileWarning.Do(func() {
			c.log.Warn("ticketing: this server runs in single mode, so a restart forgets its sticky locks and the " +
				"records of runs; a one-node cluster is the durable choice")
		})
	}
	return answer, err
}
