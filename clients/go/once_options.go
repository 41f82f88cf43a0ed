package ticketing

// This file has the options of Once (once.go). It checks them, and derives two things from them: the options for the
// lock on the job's key, and the begin, which is the step that asks the cluster whether the run was already done.

import (
	"fmt"
	"os"
	"strings"
	"time"
	"unicode/utf8"
)

// scheduleBytesMax is the limit for a schedule, and for its zone. With it, all attributes fit into one request.
const scheduleBytesMax = 480

// OnceOptions name a run, by one of Schedule, Per and ID, and say how it is done. As in Options, a duration that lacks
// its unit, such as Remember: 86400, is refused.
type OnceOptions struct {
	// Per makes one run of each period, in whole seconds up to 366 days. Periods count from 1970 in UTC, by this host's
	// clock. A call up to 5 s before a boundary, and at most a tenth of the period, belongs to the next one, and sleeps until it.
	Per time.Duration
	// ID names the run, such as a release. It needs Remember, has no space or '@', and "key@ID" has at most 128 bytes.
	ID string
	// Remember is the time for which a run's record is kept, up to 366 days. A call after that time repeats the run.
	// Leave it 0 with a Schedule or Per: the record then lasts two intervals of the job, and at least 5 minutes. ID and At
	// require a value. A call that has waited this long and finds no record fails with ErrTimeout, because a record may
	// have expired meanwhile.
	Remember time.Duration
	// AtMostOnce writes the record before the work starts, so a run that crashes is not repeated.
	AtMostOnce bool
	// RetryFailed leaves a run whose work returns an error to the next caller.
	RetryFailed bool
	// Wait limits the wait for another runner. 0 waits until the Schedule's next tick, for one period with Per, and without
	// a limit with ID. A negative value makes one try.
	Wait time.Duration
	// Lease is the time after which a waiting caller takes over from a runner that died. 0 is 30 s.
	Lease time.Duration
	// Label names the runner. Empty is the host name and the process id.
	Label string
	// At is for a queued or retried task: pass the time that the task was scheduled for, and the call belongs to that
	// time's tick or period. A call for the latest run needs no At, however late the call is. At needs a Remember that
	// covers two intervals of the job and the longest backlog. At has no effect with ID.
	At time.Time
	// WorkBudget is the time that the work needs to stop, as in Options: the work's context ends this long before the lease
	// does. 0 is a third of the lease, but at most half of MaxHold. A negative value leaves no time.
	WorkBudget time.Duration
	// MaxHold limits the run, as in Options. A run that reaches the limit has lost its lock, and is not recorded. The key
	// becomes free even if the work hangs. 0 is no limit.
	MaxHold time.Duration
	// Schedule is five cron fields, or a macro such as "@daily". A call belongs to the latest tick by this host's clock,
	// but a call up to 30 s before a tick sleeps until that tick. The server evaluates the schedule, and an invalid one fails
	// with ErrInvalidInput. During an outage, that request is retried for the Wait, or for 5 minutes if Wait is 0.
	Schedule string
	// TZ is the time zone that Schedule requires, such as "Europe/Berlin" or "UTC".
	TZ string
	// Grace is the time by which the next run of a Schedule or Per may be late before the job is overdue. 0 is 5 minutes.
	// A negative one is none.
	Grace time.Duration
}

// lockOptions checks the options, and returns those for the lock on the job's key. acquireJob sets the wait later.
func (o OnceOptions) lockOptions(key string) (Options, error) {
	lock := Options{Lease: o.Lease, Label: o.Label, Renew: true, MaxHold: o.MaxHold, WorkBudget: o.WorkBudget, Retry: true}
	switch {
	case len(without([]bool{o.Schedule != "", o.Per != 0, o.ID != ""}, false)) != 1 || o.Per < 0 || o.Per%time.Second != 0:
		// The first test counts how many of Schedule, Per and ID are set. That must be exactly one.
		return lock, invalid("Once needs one of Schedule, Per in whole seconds, and ID")
	case o.Per > stickyLeaseMax:
		return lock, invalid("Per must be at most 366 days, because a longer period would outlast its record and run twice")
	case o.ID != "" && o.Remember == 0:
		return lock, invalid("ID needs Remember, because the run is repeated once its record has expired: " +
			"for example, add Remember: 30 * 24 * time.Hour")
	case !o.At.IsZero() && o.Remember == 0:
		return lock, invalid("At needs Remember, the time for which the run's record is kept. It must cover two intervals " +
			"of the job and the longest backlog, and each run keeps a place on the cluster for that long. " +
			"A call for the latest run needs no At")
	case lacksUnit(o.Remember, longDurationMin):
		return lock, unitError("Remember", o.Remember)
	case lacksUnit(o.Grace, longDurationMin):
		return lock, unitError("Grace", o.Grace)
	case (o.Schedule == "") != (o.TZ == "") || !fitsAttribute(o.Schedule) || !fitsAttribute(o.TZ):
		return lock, invalid("Schedule and TZ need each other, and have up to %d bytes and no newline", scheduleBytesMax)
	case o.Grace != 0 && o.ID != "" || o.Grace > stickyLeaseMax:
		return lock, invalid("Grace needs Schedule or Per, and must be at most 366 days")
	case o.Remember < 0 || o.Remember > stickyLeaseMax:
		return lock, invalid("Remember must be 1 second to 366 days")
	case o.AtMostOnce && o.RetryFailed:
		return lock, invalid("AtMostOnce and RetryFailed exclude each other")
	case o.ID == "" && !o.At.IsZero() && o.At.Unix() < 0:
		return lock, invalid("At must not be before 1970: %v", o.At)
	}
	if o.Lease == 0 {
		lock.Lease = defaultLease
	}
	if o.Label == "" {
		// If the host name is unknown, the process id alone names the runner.
		host, _ := os.Hostname()
		lock.Label = fmt.Sprintf("%.64s:%d", host, os.Getpid())
	}
	return lock, lock.check(key)
}

// fitsAttribute reports whether a schedule or a zone can be sent as the value of an attribute.
func fitsAttribute(text string) bool {
	return len(text) <= scheduleBytesMax && utf8.ValidString(text) && !strings.Contains(text, "\n")
}

// beginStep returns the begin of a run. name has the run's id and its defaults, and who is the runner's label. The
// caller adds the grant of the job's key.
func (o OnceOptions) beginStep(name runName, who string) step {
	begin := step{
		kind: stepBegin, name: name.id, lasts: wholeSeconds(orDefault(o.Remember, name.remember)), attributes: detailsFlag,
	}
	if o.AtMostOnce {
		begin.kind, begin.label = stepBeginAtMostOnce, recordLabel(who, RunStarted)
	}
	if name.ticks != "" {
		// A run of a Schedule or Per sends its times. They replace detailsFlag, which only asks for the attributes of
		// the reply, because any other attribute does that too. With "now", the server can detect a slow clock.
		begin.attributes = name.ticks + attribute("now", time.Now().Unix())
	}
	if o.Grace != 0 {
		begin.attributes += attribute("grace", int64(wholeSeconds(orDefault(o.Grace, 0))/time.Second))
	}
	return begin
}

// orDefault reads an option in which 0 selects the default, and a negative value means none.
func orDefault(option, byDefault time.Duration) time.Duration {
	switch {
	case option < 0:
		return 0
	case option == 0:
		return byDefault
	}
	return option
}
