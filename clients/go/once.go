package ticketing

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// A OnceResult tells a run from a skip.
type OnceResult struct {
	// Ran is true if this call started the work.
	Ran bool
	// Label is that of the run's record: who ran it, and how it ended. It is empty if the call saw no record.
	Label string
}

// Once does work under the lock key, as WithLock does, unless the run has a record. Other callers wait, and then skip the
// run, or take over if the runner died.
//
// The run is recorded when the work returns, also with an error, which Once passes on. It is not recorded if the lock was
// lost, if the work panics, or if ctx has ended: the work may have stopped early, so Once returns the error of ctx in place
// of nil. A crash between the work and its record repeats the work too, unless AtMostOnce is set. The work must not release
// its ticket.
func (c *Client) Once(
	ctx context.Context, key string, options OnceOptions, work func(context.Context, *Ticket) error,
) (OnceResult, error) {
	calledAt := readClocks()
	r, begin, err := options.plan(key)
	if err != nil {
		return OnceResult{}, err
	}
	if options.Per > stickyLeaseMax {
		c.log.Warn("ticketing: a record lasts at most 366 days, so it ends before this period does", "key", key)
	}
	waited := make(chan struct{})
	go c.warnWithoutLeader(key, time.Second, waited)
	ticket, err := c.acquire(ctx, r)
	close(waited)
	if err != nil {
		return OnceResult{}, err
	}
	ticket.startRenewing(options.MaxHold)
	hasBegun, isFinished := false, false
	// The work may panic.
	defer func() {
		if isFinished {
			return
		}
		if hasBegun {
			c.logUnfinished(begin)
		}
		ticket.finish()
	}()

	// After this long, another runner's record may have been written and have expired while this call waited.
	isTooLate := func() bool { return readClocks().since(calledAt) >= begin.lasts }
	if begin.grant = ticket.grant; isTooLate() {
		// This call will not work, so it must not record a start.
		begin.kind, begin.label = stepBegin, ""
	}
	begun, err := c.step(ctx, time.Now().Add(ticket.Remaining()), begin)
	if err != nil {
		return OnceResult{}, err
	}
	if begun.isRecorded {
		c.logSkip(begin, begun.label)
		return OnceResult{Label: begun.label}, nil
	}
	hasBegun = begin.kind == stepBeginAtMostOnce
	if isTooLate() {
		return OnceResult{}, &subError{ErrTimeout, fmt.Sprintf("the call waited longer than a run is remembered (%v), so "+
			"%s may have run already: raise Remember, or shorten Wait", begin.lasts, recordKey(begin))}
	}
	if err := ticket.Err(); err != nil {
		return OnceResult{}, err
	}

	hasBegun = true
	err = ticket.run(ctx, work)
	// The finish releases the lock, so the ticket must end first.
	left, loss, cancellation := ticket.stop(), ticket.Err(), contextError(ctx)
	if err == nil {
		err = cancellation
	}
	finish := begin
	finish.kind, finish.label = stepFinish, recordLabel(r.label, "ok")
	switch {
	case loss != nil:
		return OnceResult{Ran: true}, withCause(loss, err)
	case cancellation != nil || err != nil && options.RetryFailed:
		return OnceResult{Ran: true}, err
	case err != nil:
		finish.label = recordLabel(r.label, "failed")
	}
	// The work ended before ctx did, so a cancellation from now on must not prevent its record.
	if _, failure := c.step(context.Background(), time.Now().Add(left+releaseTimeout), finish); failure != nil {
		return OnceResult{Ran: true}, withCause(withCause(ErrNotRecorded, failure), err)
	}
	isFinished = true
	return OnceResult{Ran: true, Label: finish.label}, err
}

// recordLabel shortens who if necessary, on a character boundary.
func recordLabel(who, outcome string) string {
	if room := labelBytesMax - 1 - len(outcome); len(who) > room {
		who = strings.ToValidUTF8(who[:room], "")
	}
	return who + " " + outcome
}
