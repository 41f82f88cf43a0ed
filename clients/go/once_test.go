package ticketing

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"
)

func TestARunRecordsOnlyWhatHappened(t *testing.T) {
	t.Parallel()
	onBoth(t, map[string]func(*testing.T, *Client){
		"cancel": cancelledWorkIsNotRecorded, "late": aCallThatOutwaitsTheRecordDoesNotWork,
		"hang": aHungRunLosesItsKeyAtTheMaximumHold, "skip": aSkipIsLogged,
	})
}

func TestAnEarlyCallBelongsToTheNextPeriodButAtIsExact(t *testing.T) {
	for _, c := range []struct {
		options OnceOptions
		nowMs   int64
		id      string
	}{
		{OnceOptions{Per: time.Hour}, 3_594_999, "0"},
		{OnceOptions{Per: time.Hour}, 3_595_000, "1"},
		{OnceOptions{Per: time.Second}, 899, "0"},
		{OnceOptions{Per: time.Second}, 900, "1"},
		{OnceOptions{Per: time.Hour, At: time.UnixMilli(3_599_999)}, 9_000_000, "0"},
		{OnceOptions{Per: time.Hour, At: time.UnixMilli(3_600_000)}, 9_000_000, "1"},
	} {
		expect(t, c.options.localName(time.UnixMilli(c.nowMs)).id, c.id)
	}
}

func TestAnEarlyCallSleepsUntilItsPeriodAndThenBeginsToWait(t *testing.T) {
	t.Parallel()
	var start time.Time
	options := OnceOptions{Wait: -1}
	eventually(t, "a period begins in one to two seconds", func() bool {
		start = time.Unix(time.Now().Unix()+2, 0)
		for seconds := int64(100); seconds < 100_000 && options.Per == 0; seconds++ {
			if start.Unix()%seconds == 0 {
				options.Per = time.Duration(seconds) * time.Second
			}
		}
		return options.Per != 0
	})
	result, err := NewMemoryClient().Once(background, "k", options, func(context.Context, *Ticket) error {
		expect(t, time.Now().Before(start), false)
		return nil
	})
	expectError(t, err, nil)
	expect(t, result.Ran, true)
	expect(t, OnceOptions{Per: time.Hour, At: time.Unix(3600, 0)}.localName(time.Unix(3599, 0)).early, 0)
}

func TestAnEarlyCallSleepsUntilItsTickUnlessItIsEnded(t *testing.T) {
	node, client, _ := logged(t)
	name := func(tick int64) {
		naming := node.nextWith('u', "schedule", "tz", "now")
		naming.with("id x", "remember 300", "tick 5", "next 8", fmt.Sprint("due ", tick+60), fmt.Sprint("not_before ", tick)).noRecord()
	}
	ctx, cancel := context.WithCancel(background)
	cancelled := make(chan error)
	go func() {
		_, err := client.Once(ctx, "k", minutely, nil)
		cancelled <- err
	}()
	name(time.Now().Unix() + 3600)
	sleeping := startOnce(client, minutely, nil)
	name(time.Now().Unix() + 3600)

	tick := time.Now().Unix() + 2
	call := startOnce(client, minutely, nil)
	name(tick)
	node.next('a').grant(7)
	expect(t, time.Now().Unix() >= tick, true)
	node.nextWith('u', "due", "tick", "next", "now").noRecord()
	node.nextWith('u', "outcome ok").noRecord()
	expectError(t, await(t, call).err, nil)

	cancel()
	expectError(t, <-cancelled, context.Canceled)
	client.Close()
	expectError(t, await(t, sleeping).err, ErrClosed)
}

func TestARunReservesAThirdOfItsLease(t *testing.T) {
	for options, margin := range map[OnceOptions]time.Duration{
		{}: 10 * time.Second, {Lease: time.Millisecond}: time.Second / 3, {MaxHold: 2 * time.Second}: time.Second,
		{WorkBudget: 4 * time.Second}: 4 * time.Second, {WorkBudget: -1}: 0,
	} {
		options.ID, options.Remember = "v1", time.Hour
		lock, err := options.lockOptions("k")
		expectError(t, err, nil)
		expect(t, lock.request("k").margin, margin)
	}
}

func cancelledWorkIsNotRecorded(t *testing.T, client *Client) {
	log := &warnings{}
	client.log = log
	for isAtMostOnce, next := range map[bool]OnceResult{false: {true, "me ok", RunOK}, true: {false, "me started", RunStarted}} {
		options := OnceOptions{ID: fmt.Sprint(isAtMostOnce), Remember: time.Hour, AtMostOnce: isAtMostOnce, Label: "me"}
		ctx, cancel := context.WithCancel(background)
		_, err := client.Once(ctx, "k", options, func(context.Context, *Ticket) error {
			cancel()
			return nil
		})
		expectError(t, err, context.Canceled)
		expect(t, await(t, startOnce(client, options, nil)).value, next)
	}
	expect(t, log.count("may be repeated [record k@false"), 1)
	expect(t, log.count("stays recorded as started [record k@true"), 1)
}

func aCallThatOutwaitsTheRecordDoesNotWork(t *testing.T, client *Client) {
	await(t, startOnce(client, OnceOptions{ID: "done", Remember: time.Hour, Label: "me"}, nil))
	blocker, _ := client.Acquire(background, "k", Options{Lease: longLease})
	plain := startOnce(client, OnceOptions{ID: "v1", Remember: time.Second}, nil)
	atMostOnce := startOnce(client, OnceOptions{ID: "v1", Remember: time.Second, AtMostOnce: true}, nil)
	recorded := startOnce(client, OnceOptions{ID: "done", Remember: time.Second}, nil)
	awaitQueued(t, client, 3)
	queuedAt := readClocks()
	eventually(t, "Remember has passed", func() bool { return readClocks().since(queuedAt) > time.Second })
	_, _ = blocker.Release(background)
	for _, late := range []result[OnceResult]{await(t, plain), await(t, atMostOnce)} {
		expectError(t, late.err, ErrTimeout)
		expect(t, !late.value.Ran && strings.Contains(late.err.Error(), "Remember"), true)
	}
	expect(t, await(t, recorded).value, OnceResult{false, "me ok", RunOK})
	expect(t, holdersOf(client, "k@v1"), "[] <nil>")
	expect(t, holdersOf(client, "k"), "[] <nil>")
	_, err := client.Once(background, "k", OnceOptions{ID: "v1", Remember: time.Hour}, func(_ context.Context, ticket *Ticket) error {
		expect(t, ticket.Run().Attempt, 1)
		return nil
	})
	expectError(t, err, nil)
}

func aHungRunLosesItsKeyAtTheMaximumHold(t *testing.T, client *Client) {
	options := OnceOptions{ID: "v1", Remember: time.Hour, Lease: 2 * time.Second, MaxHold: 2 * time.Second}
	// On a busy machine so short a lease can end before the work starts.
	eventually(t, "the work starts", func() bool {
		hung, err := client.Once(background, "k", options, func(ctx context.Context, _ *Ticket) error {
			next := await(t, startOnce(client, OnceOptions{ID: "v1", Remember: time.Hour, Label: "next"}, nil))
			expect(t, next.value, OnceResult{true, "next ok", RunOK})
			await(t, ctx.Done())
			return nil
		})
		if hung.Ran {
			expectError(t, err, ErrLockLost)
		}
		return hung.Ran
	})
}

// allLevels is a Logger that keeps debug messages too.
type allLevels struct{ warnings }

func (l *allLevels) Debug(msg string, args ...any) { l.Warn("debug "+msg, args...) }

func aSkipIsLogged(t *testing.T, client *Client) {
	log := &allLevels{}
	client.log = log
	for call := 0; call < 2; call++ {
		await(t, startOnce(client, OnceOptions{Per: time.Hour, Remember: time.Hour, At: time.Unix(7200, 0), Label: "me"}, nil))
		await(t, startOnce(client, OnceOptions{ID: "it's", Remember: time.Hour, At: time.Unix(7200, 0), Label: "me"}, errWork))
	}
	for words, count := range map[string]int{
		"debug ticketing: skipped a run that is already recorded [record k@2 label me ok": 1,
		`k@it's label me failed to_run_again ticketing once --forget --id 'it'\''s' k]`:   1,
		"debug": 1, "may be repeated": 0,
	} {
		expect(t, log.count(words), count)
	}
}

func TestAWarningIsNotRepeatedForTheLast64Runs(t *testing.T) {
	var warned warnedRuns
	for run := 0; run < 64; run++ {
		expect(t, warned.add(fmt.Sprint(run)), true)
	}
	expect(t, fmt.Sprint(warned.add("0"), warned.add("64"), warned.add("1"), warned.add("0")), "false true false true")
}

func TestAWaitForALeaderIsLoggedButAWaitForAHolderIsNot(t *testing.T) {
	node, client, log := logged(t)
	startOnce(client, OnceOptions{ID: "v1", Remember: time.Hour}, nil)
	queued := node.next('a')
	eventually(t, "the silent node counts as a leader", func() bool { return client.backend.outage() == nil })
	queued.refuse(causeForbidden)

	leaderless := listen(t, func(conn net.Conn) {
		readRequests(conn, func(frame) { _, _ = io.WriteString(conn, "Eno_leader\n") })
	})
	client = newClient(t, Config{Addresses: []string{leaderless}, Logger: log})
	startOnce(client, OnceOptions{ID: "v1", Remember: time.Hour}, nil)
	eventually(t, "the cause is known", func() bool { return client.backend.outage() == ErrNoLeader })
	client.warnWithoutLeader("job", time.Millisecond, nil)
	expect(t, log.count("still waiting for a leader [key job waited 30ms error no server"), 1)
}
