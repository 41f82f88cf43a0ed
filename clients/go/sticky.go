package ticketing

// This file acquires and renews sticky locks, which belong to a holder name and outlive the process. sticky_release.go
// releases them.
//
// A sticky lock is acquired in two stages. The call first waits for a short grant, which is an ordinary grant with a
// lease of 10 s, and then converts that grant into a sticky one. The conversion is a step: a request that is safe to
// repeat. The runs of Once use steps too, so the type is defined here for both.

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
	// errHeldByName means that the holder name already holds the key, in a way that keeps this request from succeeding.
	errHeldByName = errors.New("the name holds the key")
	// errEnded means that the grant which a step names, by token or by holder name, is not current.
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
	// lasts is the lease of the sticky grant or the record: whole seconds, Forever, or 0 to reuse the grant's own
	// lease.
	lasts      time.Duration
	attributes attributes
}

// A stepKind says what a step does. Those in runStepNumbers belong to a run, and the others to a sticky lock.
type stepKind byte

const (
	// stepStick renews the name's grant, or converts a short grant into a sticky one.
	stepStick stepKind = iota
	// stepBegin asks whether a run has a record, and begins the run if not.
	stepBegin
	// stepBeginAtMostOnce is a stepBegin that also writes the record at once.
	stepBeginAtMostOnce
	// stepFinish writes a run's record, and releases the job's key.
	stepFinish
	// stepAcquire renews the name's grant, but only if that grant satisfies the acquire's limit and lease.
	stepAcquire
	// stepLookUp returns the token of the name's grant, and leaves that grant as it is.
	stepLookUp
	// stepNameRun asks for the id of the run that a schedule has at a given time. It needs no grant, and changes
	// nothing.
	stepNameRun
	// stepRetry reports a run's failure and releases the job's key, but writes no record.
	stepRetry
)

// runStepNumbers has the protocol's number for each step of a run. Kinds that share a number differ in their
// attributes.
var runStepNumbers = map[stepKind]byte{stepNameRun: 1, stepBegin: 1, stepBeginAtMostOnce: 2, stepFinish: 3, stepRetry: 3}

func (k stepKind) isOfRun() bool { return runStepNumbers[k] != 0 }

// A stepAnswer is the reply to a step. Its StickyGrant has a meaning only for a sticky lock.
type stepAnswer struct {
	StickyGrant
	attributes attributes
	// isRecorded is true if the run has a record. isVolatile is true if the server would forget its state at a restart.
	isRecorded, isVolatile bool
	// label is that of the run's record.
	label string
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
	// Each round first tries by name, in case the name already holds the key. If it does not, the round acquires a
	// short grant and converts it. isLate is true in a round that starts after the wait has expired, which only tries
	// by name.
	for deadline, isLate := r.deadline, false; ; deadline, isLate = r.stepDeadline(), !time.Now().Before(r.deadline) {
		if held, err := c.step(ctx, deadline, byName); err == errHeldByName {
			return StickyGrant{}, &subError{ErrForbidden, fmt.Sprintf(
				"%q already holds %q in a less strict mode (shared, or with more permits): release it first", holder, key)}
		} else if err != errEnded {
			// The name holds the key, or the step has failed. Only errEnded means that a short grant is needed.
			return held.StickyGrant, err
		} else if isLate {
			return StickyGrant{}, ErrTimeout
		}
		convert := byName
		convert.kind = stepStick
		if convert.grant, err = c.acquireGrant(ctx, r); err == errHeldByName || err == ErrInsufficientLease {
			// The name got the key during the wait, or the short grant had expired when it arrived.
			continue
		} else if err != nil {
			return StickyGrant{}, err
		}
		held, err := c.step(ctx, r.stepDeadline(), convert)
		if err == nil {
			return held.StickyGrant, nil
		} else if err == errEnded {
			// The server refused the conversion, for example because the short grant had ended.
			continue
		}
		// Give the short grant back. That request names the grant by its claim, the secret of the acquire. A converted
		// grant has no claim any more, so a conversion that succeeded without a reply is not undone.
		c.backend.discard(convert.grant)
		if !IsDefinitive(err) {
			err = fmt.Errorf("%w: the name may hold the key; repeat the call, or release by name", err)
		}
		return StickyGrant{}, err
	}
}

// stepDeadline returns the deadline for a step that follows the wait for a short grant. Such a step gets at least
// tryTimeout, because a grant may arrive at the very end of the wait.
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

// stickStep checks its arguments, and returns the step that renews the grant of the name holder.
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
	// The step's kind is the zero value, stepStick. detailsFlag asks for the slot, and for the server's reason if it
	// refuses.
	return step{grant: grant{key: key}, name: holder, lasts: lease, attributes: detailsFlag}, checkKey(key)
}

// step passes a step to the backend. It warns once if the server does not keep sticky locks and records across a
// restart.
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
