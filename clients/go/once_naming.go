package ticketing

// How Once names its run. A node evaluates a schedule, so that all languages agree on its ticks.

import (
	"context"
	"fmt"
	"math/rand"
	"strconv"
	"strings"
	"time"
)

const (
	// rememberMin covers hosts whose clocks differ by more than a short period.
	rememberMin = 5 * time.Minute
	// earlyCallMax is the maximum time by which a timer may fire early and still name the period that it was set for.
	earlyCallMax = 5 * time.Second
	// namingWait is the time for which a call without a Wait tries to have its run named.
	namingWait = 5 * time.Minute
)

// A runName is a run's id, the next run's due time by the caller's clock if there is one, and the defaults for Remember
// and Wait.
type runName struct {
	id             string
	due            time.Time
	remember, wait time.Duration
	// early is the time by which the call came before its tick or period.
	early time.Duration
	// ticks are the attributes by which the cluster orders the run, with the due time that follows from its tick.
	ticks attributes
}

// localName names the run of a call at now that has no schedule.
func (o OnceOptions) localName(now time.Time) runName {
	if o.Per == 0 {
		return runName{id: o.ID, wait: Forever}
	}
	seconds := int64(o.Per / time.Second)
	period := now.Add(shorter(earlyCallMax, o.Per/10)).Unix() / seconds
	name := runName{due: time.Unix((period+2)*seconds, 0), remember: 2 * shorter(o.Per, stickyLeaseMax/2), wait: o.Per}
	name.remember = longer(name.remember, rememberMin)
	if !o.At.IsZero() {
		period = o.At.Unix() / seconds
	} else if start := time.Unix(period*seconds, 0); start.After(now) {
		name.early = start.Sub(now)
	}
	name.id = strconv.FormatInt(period, 10)
	// An At in the wrong unit is sent as the largest time, so that the cluster reports it.
	tick := capTime(period * seconds)
	name.ticks = tickAttributes(tick, capTime(tick+seconds), capTime(tick+2*seconds))
	return name
}

func capTime(seconds int64) int64 {
	if seconds > timeMax {
		return timeMax
	}
	return seconds
}

func tickAttributes(tick, next, due int64) attributes {
	return attribute("due", due) + attribute("tick", tick) + attribute("next", next)
}

// askName has the leader name the run of a call at now. It is retried like an acquire with the caller's wait.
func (c *Client) askName(ctx context.Context, key string, o OnceOptions, now time.Time) (runName, error) {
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
			return runName{}, err
		}
		sleep(shorter(pause(refusals, rand.Float64()), time.Until(r.deadline)), ctx.Done(), nil)
		if !time.Now().Before(r.deadline) {
			return runName{}, err
		}
	}
}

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
	name.wait = name.due.Sub(now) - name.early
	// The reply's "late" is not passed on, or a service that calls its job at each start would be warned of a late call.
	name.ticks = tickAttributes(tick, next, next)
	return name, nil
}

func checkRun(key, id string) error {
	if strings.Contains(id, "@") || checkKey(key+"@"+id) != nil {
		return invalid("an id has no space, line end or @, and key@id has at most %d bytes: %q", keyBytesMax, key+"@"+id)
	}
	return nil
}
