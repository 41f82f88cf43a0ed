package ticketing

// This file decides which run a call of Once belongs to. That is called naming the run. All callers of one run must
// arrive at the same id, because the cluster keeps the run's record, its note that the run was done, under that id.
//
// With ID, the caller gives the id. With Per, the id is the number of the period since 1970. With Schedule, it is the
// schedule's tick: the time at which the cron expression fired. A server evaluates the schedule, so that all languages
// agree on its ticks.

import (
	"context"
	"fmt"
	"math/rand"
	"strconv"
	"strings"
	"time"
)

const (
	// rememberMin is the minimum default lifetime of a record. It covers hosts whose clocks differ by more than a short
	// period.
	rememberMin = 5 * time.Minute
	// earlyCallMax is the maximum time by which a timer may fire early and still name the period that it was set for.
	earlyCallMax = 5 * time.Second
	// namingWait is the time for which a call without a Wait tries to have its run named.
	namingWait = 5 * time.Minute
)

// A runName is a run's id, with the times that follow from it.
type runName struct {
	id string
	// due is when the next run is due, by the caller's clock. It is zero for a run with an ID.
	due time.Time
	// remember and wait are the defaults for the options Remember and Wait.
	remember, wait time.Duration
	// early is the time by which the call came before its tick or period.
	early time.Duration
	// ticks are the attributes for the run's first step, the begin, by which the cluster orders the job's runs and
	// knows when the next is due. They are empty for a run with an ID.
	ticks attributes
}

// localName names the run of a call with ID or Per, which needs no server. now is the time of the call.
func (o OnceOptions) localName(now time.Time) runName {
	if o.Per == 0 {
		return runName{id: o.ID, wait: Forever}
	}
	seconds := int64(o.Per / time.Second)
	// A timer may fire a little early, so a call just before a boundary belongs to the next period.
	period := now.Add(shorter(earlyCallMax, o.Per/10)).Unix() / seconds
	// The next run may happen at any time in the next period, so it is due at the end of that period, which is the
	// start of period+2. By default a record is kept for two periods, but at least rememberMin and at most the server's
	// limit.
	name := runName{due: time.Unix((period+2)*seconds, 0), remember: 2 * shorter(o.Per, stickyLeaseMax/2), wait: o.Per}
	name.remember = longer(name.remember, rememberMin)
	if !o.At.IsZero() {
		period = o.At.Unix() / seconds
	} else if start := time.Unix(period*seconds, 0); start.After(now) {
		name.early = start.Sub(now)
	}
	name.id = strconv.FormatInt(period, 10)
	// An At in the wrong unit can lie beyond the year 9999, as when milliseconds are read as seconds. It is then sent
	// as the largest time, so that the cluster reports it.
	tick := capTime(period * seconds)
	name.ticks = tickAttributes(tick, capTime(tick+seconds), capTime(tick+2*seconds))
	return name
}

// capTime limits a Unix time to the largest one that an attribute may have.
func capTime(seconds int64) int64 {
	if seconds > timeMax {
		return timeMax
	}
	return seconds
}

// tickAttributes encodes three Unix times: the one that the run stands for, that of the following run, and when the
// following run is due.
func tickAttributes(tick, next, due int64) attributes {
	return attribute("due", due) + attribute("tick", tick) + attribute("next", next)
}

// askName asks the leader which run a Schedule names at now. The request is retried like an acquire, within the
// caller's wait.
func (c *Client) askName(ctx context.Context, key string, o OnceOptions, now time.Time) (runName, error) {
	// The protocol requires an id and a lifetime in every step of a run. These are placeholders.
	naming := step{kind: stepNameRun, grant: grant{key: key}, name: "-", lasts: time.Second}
	if err := checkRun(key, naming.name); err != nil {
		return runName{}, err
	}
	naming.attributes = attribute("schedule", o.Schedule) + attribute("tz", o.TZ) + attribute("now", now.Unix())
	if !o.At.IsZero() {
		naming.attributes += attribute("at", o.At.Unix())
	}
	r := Options{Wait: orDefault(o.Wait, namingWait)}.request(key)
	for refusals := 1; ; refusals++ {
		named, err := c.step(ctx, r.deadline, naming)
		if err == nil {
			return readName(named.attributes, now)
		}
		if r.isTry || !isPassing(err) {
			// Only a server that is busy for the moment is worth a retry, and only if the caller is willing to wait.
			return runName{}, err
		}
		sleep(shorter(pause(refusals, rand.Float64()), time.Until(r.deadline)), ctx.Done(), nil)
		if !time.Now().Before(r.deadline) {
			return runName{}, err
		}
	}
}

// readName decodes the leader's reply to askName. now is the time of the call. In the reply, "tick" is the run's tick,
// and "next" the following one. "due" is the tick that follows the call's own, which differs from "next" only with At.
// "not_before" is the run's tick if the call came before it.
func readName(named attributes, now time.Time) (runName, error) {
	id, _ := named.get("id")
	remember, _ := named.number("remember")
	due, _ := named.number("due")
	tick, hasTick := named.number("tick")
	next, hasNext := named.number("next")
	if id == "" || !hasTick || !hasNext || due == 0 || remember == 0 || remember > int64(stickyLeaseMax/time.Second) {
		return runName{}, fmt.Errorf("%w: the reply does not name the run", ErrProtocol)
	}
	name := runName{id: id, due: time.Unix(due, 0), remember: time.Duration(remember) * time.Second}
	if start, _ := named.number("not_before"); start > now.Unix() {
		name.early = time.Unix(start, 0).Sub(now)
	}
	// By default a call waits until the next tick. Its wait begins after any sleep until its own tick.
	name.wait = name.due.Sub(now) - name.early
	// The reply's "late", the time since the tick, is not passed on, because it asks the server to warn when a late
	// call is skipped. A service that calls its job at each start makes such calls on purpose.
	name.ticks = tickAttributes(tick, next, next)
	return name, nil
}

// checkRun checks that key and id make a valid key for the run's record.
func checkRun(key, id string) error {
	if strings.Contains(id, "@") || checkKey(key+"@"+id) != nil {
		return invalid("an id has no space, line end or @, and key@id has at most %d bytes: %q", keyBytesMax, key+"@"+id)
	}
	return nil
}
