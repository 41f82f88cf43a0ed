package ticketing

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

const (
	onceLease = 30 * time.Second
	// rememberMin covers hosts whose clocks differ by more than a short period.
	rememberMin = 5 * time.Minute
	rememberID  = 24 * time.Hour
)

// OnceOptions name a run, by either Per or ID, and say how it is done.
type OnceOptions struct {
	// Per makes one run of each period, in whole seconds. Periods count from 1970 in UTC, by this host's clock.
	Per time.Duration
	// ID names the run, such as a release. It has no space or '@', and "key@ID" has at most 128 bytes.
	ID string
	// Remember is the time for which the record is kept, up to 366 days. 0 is two periods but at least 5 minutes, or a day
	// with ID.
	Remember time.Duration
	// AtMostOnce writes the record before the work starts, so a run that crashes is not repeated.
	AtMostOnce bool
	// RetryFailed leaves a run whose work returns an error to the next caller.
	RetryFailed bool
	// Wait limits the wait for another runner. 0 is one period, or no limit with ID. A negative one is one try.
	Wait time.Duration
	// Lease is the time after which a waiting caller takes over from a runner that died. 0 is 30 s.
	Lease time.Duration
	// Label names the runner. Empty is the host name and the process id.
	Label string
}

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
// lost, or if the work panics or fails after ctx has ended. So a crash between the work and its record repeats the work,
// unless AtMostOnce is set. The work must not release its ticket.
func (c *Client) Once(
	ctx context.Context, key string, options OnceOptions, work func(context.Context, *Ticket) error,
) (OnceResult, error) {
	r, run, err := options.plan(key)
	if err != nil {
		return OnceResult{}, err
	}
	ticket, err := c.acquire(ctx, r)
	if err != nil {
		return OnceResult{}, err
	}
	ticket.startRenewing(0)
	isReleased := false
	defer func() {
		if !isReleased {
			ticket.finish()
		}
	}()
	run.grant = ticket.grant
	if begun, err := c.step(ctx, time.Now().Add(ticket.Remaining()), run); err != nil || begun.isRecorded {
		return OnceResult{Label: begun.label}, err
	}
	if err := ticket.Err(); err != nil {
		return OnceResult{}, err
	}
	err = ticket.run(ctx, work)
	// The finish releases the lock, so the ticket must end first.
	left, loss := ticket.stop(), ticket.Err()
	switch {
	case loss != nil:
		return OnceResult{Ran: true}, withCause(loss, err)
	case err != nil && (options.RetryFailed || contextError(ctx) != nil):
		return OnceResult{Ran: true}, err
	case err != nil:
		run.label = recordLabel(r.label, "failed")
	default:
		run.label = recordLabel(r.label, "ok")
	}
	// The work is done, so the end of ctx must not prevent its record.
	run.kind = stepFinish
	if _, failure := c.step(context.Background(), time.Now().Add(left+releaseTimeout), run); failure != nil {
		return OnceResult{Ran: true}, withCause(withCause(ErrNotRecorded, failure), err)
	}
	isReleased = true
	return OnceResult{Ran: true, Label: run.label}, err
}

// plan checks the options, and returns the acquire and the first step of a run that begins now.
func (o OnceOptions) plan(key string) (r request, begin step, err error) {
	lock := Options{Wait: Forever, Lease: o.Lease, Label: o.Label, Renew: true, Retry: true}
	begin = step{kind: stepBegin, name: o.ID, lasts: rememberID}
	switch {
	case (o.Per == 0) == (o.ID == "") || o.Per < 0 || o.Per%time.Second != 0:
		return r, begin, invalid("Once needs either Per, in whole seconds, or ID")
	case o.Remember < 0 || o.Remember > stickyLeaseMax:
		return r, begin, invalid("Remember must be 1 second to 366 days")
	case o.AtMostOnce && o.RetryFailed:
		return r, begin, invalid("AtMostOnce and RetryFailed exclude each other")
	case o.Per > 0:
		begin.name, lock.Wait = strconv.FormatInt(time.Now().Unix()/int64(o.Per/time.Second), 10), o.Per
		if begin.lasts = 2 * shorter(o.Per, stickyLeaseMax/2); begin.lasts < rememberMin {
			begin.lasts = rememberMin
		}
	}
	if strings.Contains(begin.name, "@") || checkKey(key+"@"+begin.name) != nil {
		return r, begin, invalid("an id has no space, line end or @, and key@id has at most %d bytes: %q",
			keyBytesMax, key+"@"+begin.name)
	}
	if o.Remember > 0 {
		begin.lasts = wholeSeconds(o.Remember)
	}
	if o.Wait != 0 {
		if lock.Wait = o.Wait; o.Wait < 0 {
			lock.Wait = 0
		}
	}
	if o.Lease == 0 {
		lock.Lease = onceLease
	}
	if o.Label == "" {
		// Without a host name, the process id must do.
		host, _ := os.Hostname()
		lock.Label = fmt.Sprintf("%.64s:%d", host, os.Getpid())
	}
	if o.AtMostOnce {
		begin.kind, begin.label = stepBeginAtMostOnce, recordLabel(lock.Label, "started")
	}
	r = lock.request(key)
	r.level = 3
	return r, begin, lock.check(key)
}

// recordLabel shortens who if necessary, on a character boundary.
func recordLabel(who, outcome string) string {
	if room := labelBytesMax - 1 - len(outcome); len(who) > room {
		who = strings.ToValidUTF8(who[:room], "")
	}
	return who + " " + outcome
}
