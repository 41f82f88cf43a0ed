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
	expect(t, slotOf(client.AcquireStickyPermit(background, "k", "h", pool)), "1 true")
	set, _ := client.LockAll(background, []string{"k", "m"}, pool)
	expect(t, fmt.Sprint(set.Slots()), "map[k:2 m:0]")
	_, _ = first.Release(background)
	expect(t, slotOf(client.AcquireStickyPermit(background, "k", "h", pool)), "1 true")
	expect(t, slotOf(client.RenewStickyPermit(background, "k", "h", 0)), "1 true")
	expect(t, slotOf(client.Acquire(background, "k", pool)), "0 true")
	expect(t, slotOf(client.Acquire(background, "one", options)), "0 true")
	expect(t, slotOf(client.AcquireStickyPermit(background, "two", "h", options)), "0 true")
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
		options := OnceOptions{Schedule: schedule, TZ: "UTC", At: time.Unix(0, 0)}
		expectError(t, await(t, startOnce(client, options, nil)).err, expected)
	}
	if _, isServer := client.backend.(*connections); isServer {
		for _, bad := range []OnceOptions{{Schedule: "61 * * * *", TZ: "UTC"}, {Schedule: "@daily", TZ: "Mars"}} {
			expectError(t, await(t, startOnce(client, bad, nil)).err, ErrInvalidInput)
		}
	}
}

func TestTheOutcomeIsTheEndOfTheLabel(t *testing.T) {
	for label, outcome := range map[string]RunOutcome{
		"a ok": RunOK, "a exit 0": RunOK, "a started": RunStarted, "ok exit 10": RunFailed, "book": RunFailed,
	} {
		expect(t, OnceResult{Label: label}.Outcome(), outcome)
	}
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

func TestEachConnectionDecidesWhichAttributesAreSent(t *testing.T) {
	node, client := atLevel3(t)
	upgrade := func(r received) received {
		r.say('H', "", uint8(4))
		return r
	}
	expect(t, slotOf(node.hold(client, pool), nil), "-1 false")
	const period = 1_000_000_000
	call := startOnce(client, OnceOptions{Per: period * time.Second, At: time.Unix(1, 0), Grace: -1, RetryFailed: true}, errWork)
	upgrade(node.next('a')).grant(8)
	node.nextWith('u', "due 2000000000", "tick 0", "next 1000000000", "now ", "grace 0").conn.Close()
	upgrade(node.next('u')).noRecord()
	// At level 3 the same finish would record the run.
	node.nextWith('u', "outcome failed", "retry").conn.Close()
	node.next('w').released()
	expectError(t, await(t, call).err, errWork)
	expectError(t, await(t, startOnce(client, minutely, nil)).err, ErrUnsupported)
}

func TestNamingIsRetriedAndCountsTowardsTheWait(t *testing.T) {
	node, client, _ := logged(t, 4)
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
	node, client, _ := logged(t, 4)
	for _, cause := range []string{"unknown_attribute", "new"} {
		options := minutely
		options.Wait = time.Minute
		call := startOnce(client, options, nil)
		node.nextWith('u', "schedule", "tz", "now").with("id x", "remember 300", "due 900", "tick 5", "next 8", "late 3").noRecord()
		node.next('a').grant(7)
		node.nextWith('u', "due 8", "tick 5", "next 8", "late 3", "now ").with("cause "+cause, "message why").refuse(causeForbidden)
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
		options.At = time.Unix(at, 0)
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

func TestAnUnknownCauseIsDefinitiveAndAttributesAreBounded(t *testing.T) {
	node, client, _ := logged(t, 4)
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
