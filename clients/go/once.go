package ticketing

// This file runs a job once among many callers. A job is a key, a run is one execution that is due, and a run's record
// is the cluster's note that the run was done. Once takes these steps:
//
//   - It names the run, which means that it works out the run's id (once_naming.go). It then acquires the job's key, so
//     that only one caller continues at a time.
//   - It sends the begin, a step whose reply says whether the run has a record. If so, the call skips the run.
//   - It does the work, under a lock that is renewed.
//   - It sends the finish, a step that writes the record and releases the key together.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// finishTimeout is the minimum time for which the finish of a run is retried.
const finishTimeout = 10 * time.Minute

// errCancelledJob is the error of a job whose work returned nil after its context was cancelled.
var errCancelledJob error = &subError{
	ErrIndeterminate, "the job was cancelled and is not recorded, so its work may be complete and may run again"}

// A OnceResult tells a run from a skip.
type OnceResult struct {
	// Ran is true if this call started the work.
	Ran bool
	// Label is that of the run's record: who ran it, and how it ended. It is empty if the call saw no record.
	Label   string
	outcome RunOutcome
}

// Outcome returns how the recorded run has ended, whether this call did it or skipped it. It is empty without a record.
func (r OnceResult) Outcome() RunOutcome { return r.outcome }

// A RunOutcome is how a recorded run has ended.
type RunOutcome string

// RunStarted means that the run has begun, and no runner has reported its end.
const (
	RunOK      RunOutcome = "ok"
	RunFailed  RunOutcome = "failed"
	RunStarted RunOutcome = "started"
)

// A Run is what the work of Once is doing. Ticket.Run returns it.
type Run struct {
	// This prevents literals without field names, so that fields can be added.
	_ struct{}
	// ID is the given id, the number of the period, or the schedule's tick, such as "2027-03-28T23:30Z".
	ID string
	// Attempt counts from 1.
	Attempt int
	// LastSuccess is the id of the job's last successful run, or empty if the cluster knows none.
	LastSuccess string
	// Due is when the next run is due: the first tick after the call, or the end of the period after the call's. At does
	// not change Due. With an ID, Due is zero.
	Due time.Time
}

// Once runs a job on one of its callers. Once starts nothing by itself: each replica calls it from a scheduler, with
// the same key and options. Call a job with a Schedule only at its ticks.
//
// Suppose that three replicas call at 01:30 with the Schedule "30 1 * * *". One gets the lock key, and does the work as in
// WithLock. The other two wait. When the work returns, the cluster records the run, and the two return nil with Ran false.
// If the runner dies instead, one of the two starts the work from the beginning, once the runner's lease has expired.
// A caller whose Wait ends first fails with ErrTimeout.
//
// A late call belongs to the schedule's latest tick. So a call at 09:00 runs the job of 01:30 if that run has no record,
// and otherwise skips it, without a warning. Such a call needs neither At nor Remember.
//
// Work that returns an error is recorded as failed, and Once returns that error. The other callers skip the run and return
// nil, with the Outcome RunFailed, unless RetryFailed is set.
//
// Work that may have stopped early gets no record, so the next caller repeats it, unless AtMostOnce is set:
//
//   - The lock was lost. Once returns an error that matches ErrLockLost.
//   - ctx ended during the work. If the work still returned nil, Once cannot know whether the work is complete, and returns
//     an error that matches both ErrIndeterminate and ctx.Err().
//   - The work returned an error after Close.
//   - The work panicked, or the process died before the record was written.
//
// To let a running job finish at a shutdown, pass a ctx that the shutdown does not cancel, and call Close. Close makes the
// waiting calls fail with ErrClosed, while the running job keeps its lock and is recorded. Close does not wait for the job,
// so let Once return before main does. A closed client grants no more locks, so a job that takes locks needs a second client.
//
// If the work ends during an outage, Once resends the record for ten minutes, or for the Wait if that is longer. Once gives
// up 5 s after ctx has ended, and ten minutes after Close. It then fails with ErrNotRecorded, and the work may run again.
func (c *Client) Once(
	ctx context.Context, key string, options OnceOptions, work func(context.Context, *Ticket) error,
) (OnceResult, error) {
	calledAt := readClocks()
	lock, err := options.lockOptions(key)
	if err != nil {
		return OnceResult{}, err
	}
	ticket, name, err := c.acquireJob(ctx, key, options, lock)
	if err != nil {
		return OnceResult{}, err
	}
	// From here on, Close leaves the connections open until this call returns.
	defer c.backend.keepOpen()()
	ticket.startRenewing(options.MaxHold)
	begin := options.beginStep(name, lock.Label)
	// hasBegun is true once the work has started, or the run is recorded as started. isFinished is true once its
	// outcome is recorded. isReleased is true once a step has released the key.
	hasBegun, isFinished, isReleased := false, false, false
	// This cleans up after every return, and after a panic of the work. ticket.finish only releases the key, and writes
	// no record.
	defer func() {
		if hasBegun && !isFinished {
			c.logUnfinished(begin)
		}
		if !isReleased {
			ticket.finish()
		}
	}()

	// isTooLate reports whether the call has waited for as long as a record is kept (begin.lasts), not counting its
	// sleep until its tick (name.early). Another runner's record may then have been written, and have expired again.
	isTooLate := func() bool { return readClocks().since(calledAt) >= name.early+begin.lasts }
	if begin.grant = ticket.grant; isTooLate() {
		// This call will not do the work, so it only asks for the record (peekFlag). It must not record a start, or set
		// the job's due time back.
		begin.kind, begin.label, begin.attributes = stepBegin, "", peekFlag
	}
	begun, err := c.step(ctx, time.Now().Add(ticket.Remaining()), begin)
	if err != nil {
		return OnceResult{}, err
	}
	c.logServerWarning(begin, begun.attributes)
	if begun.isRecorded {
		skipped := OnceResult{Label: begun.label, outcome: begun.attributes.outcome()}
		c.logSkip(begin, skipped)
		return skipped, nil
	}
	// With AtMostOnce, the begin has already recorded the run as started, even if the work is not reached.
	hasBegun = begin.kind == stepBeginAtMostOnce
	if isTooLate() {
		return OnceResult{}, &subError{ErrTimeout, fmt.Sprintf("the call waited longer than a run is remembered (%v), so "+
			"%s may have run already: raise Remember, or shorten Wait", begin.lasts, recordKey(begin))}
	}
	if err := ticket.Err(); err != nil {
		return OnceResult{}, err
	}

	attempt, _ := begun.attributes.number("attempt")
	lastSuccess, _ := begun.attributes.get("last_success")
	ticket.jobRun = &Run{ID: name.id, Attempt: int(attempt), LastSuccess: lastSuccess, Due: name.due}
	hasBegun = true
	err = ticket.run(ctx, work)
	// The finish releases the lock, so the ticket must end first. stop ends it without sending a release.
	ticket.stop()
	loss, cancellation := ticket.Err(), contextError(ctx)
	if err == nil && cancellation != nil {
		err = &causedError{errCancelledJob, cancellation}
	}
	finish, outcome := begin, RunOK
	if err != nil {
		outcome = RunFailed
	}
	finish.kind, finish.label, finish.attributes = stepFinish, recordLabel(lock.Label, outcome), attribute("outcome", outcome)
	switch {
	case loss != nil:
		// The work may have been cut short, so it gets no record.
		return OnceResult{Ran: true}, withCause(loss, err)
	case cancellation != nil || err != nil && isClosed(c.closed):
		// The same holds after a cancellation. And Close fails the work's own calls, so an error after Close may also
		// mean that the work was cut short.
		return OnceResult{Ran: true}, err
	case err != nil && options.RetryFailed:
		// Report the failure without a record. If that step fails, the deferred function releases the key.
		finish.kind, finish.attributes = stepRetry, finish.attributes+retryFlag
		_, failure := c.step(context.Background(), time.Now().Add(releaseTimeout), finish)
		isReleased = failure == nil
		return OnceResult{Ran: true}, err
	}
	if failure := c.sendFinish(ctx, finish, orDefault(options.Wait, name.wait)); failure != nil {
		return OnceResult{Ran: true}, withCause(withCause(ErrNotRecorded, failure), err)
	}
	isFinished, isReleased = true, true
	return OnceResult{Ran: true, Label: finish.label, outcome: outcome}, err
}

// sendFinish sends the finish until a leader replies: for finishTimeout, or for the call's wait if that is longer. It
// gives up earlier, after a grace period, if ctx ends or the client is closed.
//
// Handles: a job that ends during an outage, and would be repeated by the next caller. The lease does not limit these
// retries, because the cluster does not count the time without a leader, and refuses a finish whose grant has ended.
func (c *Client) sendFinish(ctx context.Context, finish step, wait time.Duration) error {
	sending, cancel := context.WithCancel(context.Background())
	defer cancel()
	giveUpAfter := func(event <-chan struct{}, grace time.Duration) {
		select {
		case <-event:
			sleep(grace, sending.Done(), nil)
			cancel()
		case <-sending.Done():
		}
	}
	// The work ended before ctx did, so a cancellation must not cost the record in a short outage. The grace period is
	// 5 s after a cancellation, and ten minutes (finishAfterClose) after Close.
	go giveUpAfter(ctx.Done(), releaseTimeout)
	go giveUpAfter(c.closed, c.finishAfterClose)
	defer time.AfterFunc(releaseTimeout, func() {
		c.log.Warn("ticketing: a job has ended, and its record is still waiting for a leader", "record", recordKey(finish))
	}).Stop()
	_, err := c.step(sending, time.Now().Add(shorter(longer(wait, finishTimeout), longestWait)), finish)
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		// The caller did not cancel, so it was the grace period after Close that ended.
		return unknownOutcome(ErrClosed)
	}
	return err
}

// acquireJob names the run and acquires the job's key, both within one wait. A call that is early for its tick or
// period sleeps in between, because otherwise a daily job would read yesterday's date. Its wait begins after that
// sleep.
func (c *Client) acquireJob(ctx context.Context, key string, o OnceOptions, lock Options) (_ *Ticket, name runName, err error) {
	waited := make(chan struct{})
	defer close(waited)
	go c.warnWithoutLeader(key, time.Second, waited)
	now, spent := time.Now(), time.Duration(0)
	if o.Schedule == "" {
		name = o.localName(now)
	} else {
		name, err = c.askName(ctx, key, o, now)
		spent = time.Since(now)
	}
	if err == nil {
		err = checkRun(key, name.id)
	}
	if err != nil {
		return nil, name, err
	}
	if left := name.early - time.Since(now); left > 0 && !sleep(left, ctx.Done(), c.closed) {
		if ctx.Err() != nil {
			return nil, name, ctx.Err()
		}
		return nil, name, ErrClosed
	}
	// The time spent on naming the run counts against the wait, except for the part that the call would have slept
	// anyway. If naming took 3 s and the call was 2 s early, the wait is 1 s shorter.
	spent -= shorter(spent, name.early)
	// A wait that is used up still gets one try.
	wait := orDefault(o.Wait, name.wait)
	lock.Wait = wait - shorter(spent, wait)
	r := lock.request(key)
	r.isJob, r.isBlock = true, true
	ticket, err := c.acquire(ctx, r)
	return ticket, name, err
}

// recordLabel returns the label of a run's record: the runner's label who, and the outcome. It shortens who if
// necessary, on a character boundary.
func recordLabel(who string, outcome RunOutcome) string {
	if room := labelBytesMax - 1 - len(outcome); len(who) > room {
		who = strings.ToValidUTF8(who[:room], "")
	}
	return who + " " + string(outcome)
}
