package ticketing

import (
	"strings"
	"time"
)

// earlyMinuteMax is the time by which a call may come before its minute, as on a server.
const earlyMinuteMax = 15 * time.Second

// macros are the schedules that a server accepts in place of five fields.
var macros = []string{"@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually"}

// A memoryJob is what a memoryTable knows of a job besides its records.
type memoryJob struct {
	// unrecorded is the id of the latest run, if its attempts have left no record.
	unrecorded  string
	attempts    int
	lastSuccess attributes
}

// begin counts an attempt, and returns the attributes of the reply.
func (j *memoryJob) begin(s step) attributes {
	if s.name != j.unrecorded || s.kind == stepBeginAtMostOnce {
		j.unrecorded, j.attempts = "", 0
	}
	if j.attempts++; s.kind == stepBegin {
		j.unrecorded = s.name
	}
	return attribute("attempt", j.attempts) + j.lastSuccess
}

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

// nameMinute names a run as if the schedule fired every minute. That tick is made up, so no call sleeps until it.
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
