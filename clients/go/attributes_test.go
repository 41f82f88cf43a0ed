package ticketing

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

var (
	pool     = Options{Wait: patience, Lease: longLease, Permits: 3, Retry: true}
	minutely = OnceOptions{Schedule: "* * * * *", TZ: "Europe/Berlin"}
)

func TestSlotsAndSchedulesInMemoryBehaveLikeAServer(t *testing.T) {
	onBoth(t, map[string]func(*testing.T, *Client){"slot": aPermitHasTheLowestFreeSlot, "run": aRunKnowsItsPast})
}

func slotOf(held interface{ Slot() (int, bool) }, err error) string {
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(held.Slot())
}

func aPermitHasTheLowestFreeSlot(t *testing.T, client *Client) {
	first, _ := client.Acquire(background, "k", pool)
	expect(t, slotOf(client.AcquireSticky(background, "k", "h", pool)), "1 true")
	set, _ := client.LockAll(background, []string{"k", "m"}, pool)
	expect(t, fmt.Sprint(set.Slots()), "map[k:2 m:0]")
	_, _ = first.Release(background)
	expect(t, slotOf(client.AcquireSticky(background, "k", "h", pool)), "1 true")
	expect(t, slotOf(client.RenewSticky(background, "k", "h", 0)), "1 true")
	expect(t, slotOf(client.Acquire(background, "k", pool)), "0 true")
	expect(t, slotOf(client.Acquire(background, "one", options)), "0 true")
	expect(t, slotOf(client.AcquireSticky(background, "two", "h", options)), "0 true")
	expect(t, first.Run(), nil)
}

func aRunKnowsItsPast(t *testing.T, client *Client) {
	const first, second = "2025-03-28T23:30Z", "2025-03-28T23:31Z"
	for _, c := range []struct {
		minute  int
		err     error
		run     Run
		outcome RunOutcome
	}{
		{30, nil, Run{ID: first, Attempt: 1}, RunOK},
		{30, nil, Run{}, RunOK},
		{31, errWork, Run{ID: second, Attempt: 1, LastSuccess: first}, ""},
		{31, nil, Run{ID: second, Attempt: 2, LastSuccess: first}, RunOK},
	} {
		options, before, run := minutely, time.Now(), Run{}
		options.Remember = time.Hour
		options.At, options.RetryFailed = time.Date(2025, 3, 28, 23, c.minute, 10, 0, time.UTC), true
		result, err := client.Once(background, "k", options, func(_ context.Context, ticket *Ticket) error {
			run, c.run.Due = *ticket.Run(), ticket.Run().Due
			expect(t, run.Due.After(before) && time.Until(run.Due) <= time.Minute+earlyMinuteMax, true)
			return c.err
		})
		expectError(t, err, c.err)
		expect(t, run, c.run)
		expect(t, result.Outcome(), c.outcome)
	}
	_, err := client.Once(background, strings.Repeat("k", 111), minutely, nil)
	expectError(t, err, ErrInvalidInput)
	for schedule, expected := range map[string]error{
		" @DAILY ": nil, " 0  0\t* *\u00a0* ": nil, "0 0 0 * * *": ErrInvalidInput, "0 0 * *": ErrInvalidInput,
		"@reboot": ErrInvalidInput, "@daily @daily": ErrInvalidInput,
	} {
		options := OnceOptions{Schedule: schedule, TZ: "UTC", Remember: time.Hour, At: time.Unix(0, 0)}
		expectError(t, await(t, startOnce(client, options, nil)).err, expected)
	}
	if _, isServer := client.backend.(*connections); isServer {
		for _, bad := range []OnceOptions{{Schedule: "61 * * * *", TZ: "UTC"}, {Schedule: "@daily", TZ: "Mars"}} {
			expectError(t, await(t, startOnce(client, bad, nil)).err, ErrInvalidInput)
		}
	}
}

func TestTheOutcomeOfASkipIsTheServers(t *testing.T) {
	node, client := scripted(t)
	call := startOnce(client, longRun, nil)
	node.next('a').grant(7)
	begin := node.next('u')
	begin.with("outcome failed").say('U', "k looks ok", begin.owner(), true, true)
	node.next('w').released()
	expect(t, await(t, call).value.Outcome(), RunFailed)
}

// nextWith returns the next request, whose attributes must begin with these texts.
func (s *script) nextWith(op byte, attributes ...string) received {
	s.t.Helper()
	for _, wanted := range attributes {
		if got := s.next('+').key; !strings.HasPrefix(got, wanted) {
			s.t.Fatalf("got %s, not %s", got, wanted)
		}
	}
	return s.next(op)
}

// with sends attributes for the reply.
func (r received) with(attributes ...string) received {
	for _, attribute := range attributes {
		r.say('+', attribute)
	}
	return r
}

func (r received) noRecord() { r.say('U', "k", r.owner(), false, true) }

func TestALeaderBelowLevel4CountsAsLevel1UntilItOffersMore(t *testing.T) {
	t.Parallel()
	for _, level := range []byte{2, 3} {
		node := newScript(t, level, make(chan received, 100))
		client := newClient(t, Config{Addresses: []string{node.address}})
		call := startAcquire(background, client, options)
		node.next('R').say('N', readyKey, uint64(0))
		acquire := node.next('A')
		acquire.say('A', "k", uint64(7), acquire.owner())
		plain := await(t, call).ticket
		expect(t, slotOf(plain, nil), "-1 false")
		for _, err := range []error{
			errorOf(client.Acquire(background, "k", renewing)), errorOf(client.Once(background, "k", longRun, nil)),
			errorOf(client.Once(background, "k", minutely, nil)), errorOf(client.AcquireSticky(background, "k", "h", forHours)),
			errorOf(client.RenewSticky(background, "k", "h", 0)), errorOf(client.ReleaseSticky(background, "k", "h", 0)),
		} {
			expectError(t, err, ErrUnsupported)
		}

		// The cluster switches. The earlier grant has no claim, so it is still released by its token.
		acquire.say('H', "", uint8(4))
		released := releasing(plain)
		for release := node.next('R'); ; release = node.next('R') {
			if release.key == "k" {
				release.say('R', "k", uint64(7))
				break
			}
		}
		expect(t, await(t, released), Released)
		job := startOnce(client, OnceOptions{Per: time.Hour, Remember: time.Hour, At: time.Unix(1, 0), Grace: -1, RetryFailed: true}, errWork)
		node.next('a').grant(8)
		node.nextWith('u', "due 7200", "tick 0", "next 3600", "now ", "grace 0").noRecord()
		// The next connection offers level 4 a moment late, which must not cost the finish.
		node.nextWith('u', "outcome failed", "retry").conn.Close()
		probe := node.next('R')
		probe.say('N', readyKey, uint64(0))
		eventually(t, "the connection counts as level 1", func() bool {
			return errorOf(client.Holders(background, "k")) == ErrUnsupported
		})
		probe.say('H', "", uint8(4))
		node.nextWith('u', "outcome failed", "retry").noRecord()
		expectError(t, await(t, job).err, errWork)
	}
}

func TestASingleServersRefusalOfAStickyLockIsReported(t *testing.T) {
	node, client := scripted(t)
	call := startSticky(background, client, forHours)
	node.nextWith('s', "details").with("cause volatile", "message why").refuse(causeForbidden)
	expect(t, strings.HasSuffix(fmt.Sprint(await(t, call).err), ": why"), true)
}

func TestNamingIsRetriedAndCountsTowardsTheWait(t *testing.T) {
	node, client, _ := logged(t)
	options := minutely
	options.Wait = time.Minute
	call := startOnce(client, options, nil)
	naming := func() received { return node.nextWith('u', "schedule * * * * *", "tz Europe/Berlin", "now ") }
	naming().conn.Close()
	for started := time.Now(); time.Since(started) <= time.Second; {
		naming().refuse(causeLimit)
	}
	naming().with("id tick", "unknown", "remember 1", "due 99", "tick 5", "next 8").noRecord()
	acquire := node.next('a')
	expect(t, acquire.header[0] > 0 && acquire.header[0] < 60, true)
	acquire.grant(7)
	// It has outwaited the record, so it gives no due time.
	node.nextWith('u', "peek").noRecord()
	node.next('w').released()
	expectError(t, await(t, call).err, ErrTimeout)
}

func TestABeginThatIsRefusedWithACauseFailsWithTheServersMessage(t *testing.T) {
	node, client, _ := logged(t)
	for _, cause := range []string{"unknown_attribute", "new"} {
		options := minutely
		options.Wait = time.Minute
		call := startOnce(client, options, nil)
		node.nextWith('u', "schedule", "tz", "now").with("id x", "remember 300", "due 900", "tick 5", "next 8", "late 3").noRecord()
		node.next('a').grant(7)
		node.nextWith('u', "due 8", "tick 5", "next 8", "now ").with("cause "+cause, "message why").refuse(causeForbidden)
		node.next('w').released()
		got := await(t, call)
		expectError(t, got.err, ErrUnsupported)
		expect(t, !got.value.Ran && strings.HasSuffix(got.err.Error(), ": why"), true)
	}
}

func TestAnOlderRunKeepsTheLastSuccessAndAWarningIsLoggedOnce(t *testing.T) {
	client, log := ofRealServer(t), &warnings{}
	client.log = log
	lastSuccess := func(options OnceOptions, at int64) (id string) {
		options.At, options.Remember = time.Unix(at, 0), time.Hour
		_, err := client.Once(background, "k", options, func(_ context.Context, ticket *Ticket) error {
			id = ticket.Run().LastSuccess
			return nil
		})
		expectError(t, err, nil)
		return id
	}
	perMinute := OnceOptions{Per: time.Minute}
	lastSuccess(perMinute, 120)
	lastSuccess(perMinute, 60)
	expect(t, lastSuccess(minutely, 240), "2")
	lastSuccess(minutely, 180)
	expect(t, lastSuccess(perMinute, 300), "1970-01-01T00:04Z")
	expect(t, log.count("what was meant"), 0)
	// Milliseconds in place of seconds.
	lastSuccess(perMinute, 1_800_000_000_000)
	lastSuccess(perMinute, 1_800_000_000_000)
	expect(t, log.count("what was meant [record k@30000000000 warning this run's tick"), 1)
}

func TestALateCallIsSkippedWithoutAWarningButAnotherScheduleGetsOne(t *testing.T) {
	t.Parallel()
	client, log := ofRealServer(t), &warnings{}
	client.log = log
	now := time.Now().UTC()
	hasRun := func(hoursAgo int) bool {
		tick := now.Add(-time.Duration(hoursAgo) * time.Hour)
		daily := OnceOptions{Schedule: tick.Format("4 15 * * *"), TZ: "UTC"}
		result, err := client.Once(background, "k", daily, func(context.Context, *Ticket) error { return nil })
		expectError(t, err, nil)
		return result.Ran
	}
	expect(t, hasRun(12), true)
	expect(t, hasRun(12), false)
	expect(t, log.count("what was meant"), 0)
	expect(t, hasRun(6), true)
	expect(t, log.count("schedule does not fit"), 1)
}

func TestAnUnknownCauseIsDefinitiveAndAttributesAreBounded(t *testing.T) {
	node, client, _ := logged(t)
	call := startAcquire(background, client, pool)
	node.nextWith('a', "details").with("cause new", "message why").refuse(causeLimit)
	expectError(t, await(t, call).err, ErrUnsupported)

	long := strings.Repeat("x", 508)
	call = startAcquire(background, client, options)
	node.next('a').with("a "+long, "b "+long).grant(7)
	expectError(t, await(t, call).err, nil)
	call = startAcquire(background, client, options)
	node.next('a').with("a "+long, "b "+long, "c").grant(8)
	expectError(t, await(t, call).err, ErrIndeterminate)
	node.next('w').withdrawn()
}
