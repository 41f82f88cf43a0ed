package ticketing

import (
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
	// earlyCallMax is the maximum time by which a timer may fire early and still name the period that it was set for.
	earlyCallMax = 5 * time.Second
)

// OnceOptions name a run, by either Per or ID, and say how it is done.
type OnceOptions struct {
	// Per makes one run of each period, in whole seconds. Periods count from 1970 in UTC, by this host's clock. A call
	// up to 5 s before a boundary, and at most a tenth of the period, belongs to the next period.
	Per time.Duration
	// ID names the run, such as a release. It has no space or '@', and "key@ID" has at most 128 bytes.
	ID string
	// Remember is the time for which the record is kept, up to 366 days. 0 is two periods but at least 5 minutes, or a day
	// with ID. A call that has waited this long and finds no record fails with ErrTimeout, because one may have expired.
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
	// At selects the period that contains this time, instead of the current one. Pass the time that a queued or retried
	// task was scheduled for, and make Remember cover the longest backlog. It has no effect with ID.
	At time.Time
	// WorkBudget is the time that the work needs to stop, as in Options: its context ends this long before the lease does.
	// 0 is a third of the lease, but at most half of MaxHold. A negative one is none.
	WorkBudget time.Duration
	// MaxHold limits the run, as in Options. A run that reaches it is lost and not recorded, and its lease expires even if
	// the work hangs. 0 is no maximum.
	MaxHold time.Duration
}

// plan checks the options, and returns the acquire and the first step of a run that begins now.
func (o OnceOptions) plan(key string) (r request, begin step, err error) {
	lock := Options{Wait: Forever, Lease: o.Lease, Label: o.Label, Renew: true, MaxHold: o.MaxHold, Retry: true}
	begin = step{kind: stepBegin, name: o.ID, lasts: rememberID}
	switch {
	case (o.Per == 0) == (o.ID == "") || o.Per < 0 || o.Per%time.Second != 0:
		return r, begin, invalid("Once needs either Per, in whole seconds, or ID")
	case o.Remember < 0 || o.Remember > stickyLeaseMax:
		return r, begin, invalid("Remember must be 1 second to 366 days")
	case o.AtMostOnce && o.RetryFailed:
		return r, begin, invalid("AtMostOnce and RetryFailed exclude each other")
	case o.Per > 0 && !o.At.IsZero() && o.At.Unix() < 0:
		return r, begin, invalid("At must not be before 1970: %v", o.At)
	case o.Per > 0:
		begin.name, lock.Wait = o.periodID(time.Now()), o.Per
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
	lock.WorkBudget = o.workBudget(wholeSeconds(lock.Lease))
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

func (o OnceOptions) periodID(now time.Time) string {
	at := o.At
	if at.IsZero() {
		at = now.Add(shorter(earlyCallMax, o.Per/10))
	}
	return strconv.FormatInt(at.Unix()/int64(o.Per/time.Second), 10)
}

func (o OnceOptions) workBudget(lease time.Duration) time.Duration {
	switch {
	case o.WorkBudget < 0:
		return 0
	case o.WorkBudget > 0:
		return o.WorkBudget
	case o.MaxHold > 0:
		return shorter(lease/3, o.MaxHold/2)
	}
	return lease / 3
}
