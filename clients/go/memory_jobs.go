package ticketing

// This file has the parts of Once that a server provides, in a simple form for MemoryClient (memory.go). It counts the
// attempts of a run, remembers a job's last success, and works out the id of a scheduled run without a cron parser. A
// run's first step is its begin, and its last is the finish, which writes the record that the run was done.

import (
	"strings"
	"time"
)

// earlyMinuteMax is the time by which a call may come before a minute and still belong to it, as on a server.
const earlyMinuteMax = 15 * time.Second

// macros are the schedules that a server accepts in place of five fields.
var macros = []string{"@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually"}

// A memoryJob is what a memoryTable knows of a job besides its records.
type memoryJob struct {
	// unrecorded is the id of the latest run, if its attempts have left no record.
	unrecorded string
	// attempts counts how often the latest run was begun.
	attempts int
	// lastSuccess is the attribute with the id of the last successful run, or empty.
	lastSuccess attributes
}

// begin counts an attempt at the run, and returns the attributes of the reply.
func (j *memoryJob) begin(s step) attributes {
	// The count continues only for a run that was begun before and left no record. With AtMostOnce, the begin itself
	// writes the record, so it is always the first attempt.
	if s.name != j.unrecorded || s.kind == stepBeginAtMostOnce {
		j.unrecorded, j.attempts = "", 0
	}
	if j.attempts++; s.kind == stepBegin {
		j.unrecorded = s.name
	}
	return attribute("attempt", j.attempts) + j.lastSuccess
}

// finish notes that the run now has a record, and remembers it if it succeeded.
func (j *memoryJob) finish(s step) {
	if j.unrecorded = ""; s.attributes.outcome() == RunOK {
		j.lastSuccess = attribute("last_success", s.name)
	}
}

// checkFieldCount refuses, as a server does, a schedule that is neither five fields nor a macro.
func checkFieldCount(asked attributes) error {
	schedule, _ := asked.get("schedule")
	for _, macro := range macros {
		if strings.ToLower(strings.TrimSpace(schedule)) == macro {
			return nil
		}
	}
	if len(strings.Fields(schedule)) == 5 {
		return nil
	}
	return invalid("schedule: expected five fields (minute, hour, day, month, weekday), or one of %s", strings.Join(macros, ", "))
}

// nameMinute returns a server's reply to the request for a run's id and times, as if the schedule fired every minute.
// That tick is made up, so no call sleeps until it.
func nameMinute(asked attributes) attributes {
	tick := func(seconds int64) time.Time { return time.Unix(seconds, 0).Add(earlyMinuteMax).Truncate(time.Minute) }
	now, _ := asked.number("now")
	at, hasAt := asked.number("at")
	if !hasAt {
		at = now
	}
	return attribute("id", tick(at).UTC().Format("2006-01-02T15:04Z")) +
		attribute("tick", tick(at).Unix()) + attribute("next", tick(at).Add(time.Minute).Unix()) +
		attribute("remember", int64(rememberMin/time.Second)) + attribute("due", tick(now).Add(time.Minute).Unix())
}
