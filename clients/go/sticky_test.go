package ticketing

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"
)

var (
	background = context.Background()
	forHours   = Options{Wait: patience, Lease: 2 * time.Hour}
	errWork    = errors.New("the work failed")
)

func TestStickyLocksAndRunsInMemoryBehaveLikeAServer(t *testing.T) {
	onBoth(t, map[string]func(*testing.T, *Client){
		"repeat": aNameKeepsItsToken, "race": oneNameGetsOnePermit, "cancel": aCancelledWaitLeavesNothingHeld,
		"record": aRunIsRecordedWhateverItsOutcome, "takeover": aWaiterTakesOverFromALostRunner,
		"retry": aFailedRunCanBeLeftToTheNextCaller, "period": aPeriodNamesItsRun, "input": badInputRunsNothing,
	})
}

func expect[T comparable](t *testing.T, got, wanted T) {
	t.Helper()
	if got != wanted {
		t.Fatalf("got %v, not %v", got, wanted)
	}
}

func expectError(t *testing.T, got, wanted error) {
	t.Helper()
	if !errors.Is(got, wanted) {
		t.Fatalf("got %v, not %v", got, wanted)
	}
}

func holdersOf(client *Client, key string) string {
	holders, err := client.Holders(background, key)
	return fmt.Sprint(holders, err)
}

type result[T any] struct {
	value T
	err   error
}

func start[T any](call func() (T, error)) <-chan result[T] {
	done := make(chan result[T], 1)
	go func() {
		value, err := call()
		done <- result[T]{value, err}
	}()
	return done
}

func startSticky(ctx context.Context, client *Client, options Options) <-chan result[StickyGrant] {
	return start(func() (StickyGrant, error) { return client.AcquireSticky(ctx, "k", "h", options) })
}

func startOnce(client *Client, options OnceOptions, outcome error) <-chan result[OnceResult] {
	return start(func() (OnceResult, error) {
		return client.Once(background, "k", options, func(context.Context, *Ticket) error { return outcome })
	})
}

// awaitQueued waits until "k" has this many waiters, or with a server until this client has sent as many acquires.
func awaitQueued(t *testing.T, client *Client, count int) {
	eventually(t, "the calls wait", func() bool {
		if table, is := client.backend.(*memoryTable); is {
			table.mu.Lock()
			defer table.mu.Unlock()
			return len(table.key("k").queue) == count
		}
		c := client.backend.(*connections)
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.routes.nodes[0].session != nil && len(c.routes.nodes[0].session.attempts) == count
	})
}

func aNameKeepsItsToken(t *testing.T, client *Client) {
	log := &warnings{}
	client.log = log
	first, err := client.AcquireSticky(background, "k", "h", Options{Lease: 2 * time.Hour, Label: "a b"})
	expectError(t, err, nil)
	again, _ := client.AcquireSticky(background, "k", "h", Options{Lease: time.Minute})
	renewed, _ := client.RenewSticky(background, "k", "h", 0)
	for _, held := range []StickyGrant{first, again, renewed} {
		expect(t, held.Token == first.Token && held.Remaining > time.Hour && held.Remaining <= 2*time.Hour+time.Second, true)
	}
	expect(t, holdersOf(client, "k"), fmt.Sprintf("[{%d a b}] <nil>", first.Token))
	endless, _ := client.AcquireSticky(background, "k", "h", Options{Lease: Forever, Label: "new"})
	renewed, _ = client.RenewSticky(background, "k", "h", time.Hour)
	expect(t, endless, StickyGrant{first.Token, Forever, slot{isKnown: true}})
	expect(t, renewed, endless)
	expect(t, holdersOf(client, "k"), fmt.Sprintf("[{%d new}] <nil>", first.Token))
	_, err = client.AcquireSticky(background, "k", "other", Options{Lease: time.Hour})
	expectError(t, err, ErrTimeout)
	_, err = client.RenewSticky(background, "k", "other", 0)
	expectError(t, err, ErrLockLost)
	release := func(holder string, token uint64) ReleaseOutcome {
		outcome, _ := client.ReleaseSticky(background, "k", holder, token)
		return outcome
	}
	outcomes := [4]ReleaseOutcome{release("other", 0), release("h", first.Token+1), release("h", first.Token), release("h", 0)}
	expect(t, outcomes, [4]ReleaseOutcome{NotCurrent, NotCurrent, Released, NotCurrent})
	_, isServer := client.backend.(*connections)
	expect(t, log.count("one-node cluster"), map[bool]int{true: 1}[isServer])
}

func oneNameGetsOnePermit(t *testing.T, client *Client) {
	// With one permit the second call is still queued when the name gets the key. With two, both are granted.
	for _, permits := range []int{1, 2} {
		options := Options{Wait: patience, Lease: time.Hour, Permits: permits}
		blocker, _ := client.Acquire(background, "k", Options{Lease: longLease})
		one, other := startSticky(background, client, options), startSticky(background, client, options)
		awaitQueued(t, client, 2)
		_, _ = blocker.Release(background)
		first, second := await(t, one), await(t, other)
		expectError(t, first.err, nil)
		expect(t, second.value.Token, first.value.Token)
		expect(t, holdersOf(client, "k"), fmt.Sprintf("[{%d }] <nil>", first.value.Token))
		_, _ = client.ReleaseSticky(background, "k", "h", 0)
	}
}

func aCancelledWaitLeavesNothingHeld(t *testing.T, client *Client) {
	blocker, _ := client.Acquire(background, "k", Options{Lease: longLease})
	ctx, cancel := context.WithCancel(background)
	waiting := startSticky(ctx, client, forHours)
	awaitQueued(t, client, 1)
	cancel()
	expectError(t, await(t, waiting).err, context.Canceled)
	awaitQueued(t, client, 0)
	_, _ = blocker.Release(background)
	expect(t, holdersOf(client, "k"), "[] <nil>")
}

func aRunIsRecordedWhateverItsOutcome(t *testing.T, client *Client) {
	// The label is cut inside a character.
	who := strings.Repeat("é", 64)
	for label, outcome := range map[string]error{who[:124] + " ok": nil, who[:120] + " failed": errWork} {
		options := OnceOptions{ID: fmt.Sprint(outcome == nil), Remember: time.Hour, Label: who}
		ran := await(t, startOnce(client, options, outcome))
		expectError(t, ran.err, outcome)
		recorded := RunOutcome(strings.Fields(label)[1])
		expect(t, ran.value, OnceResult{true, label, recorded})
		expect(t, holdersOf(client, "k"), "[] <nil>")
		skipped := await(t, startOnce(client, options, errWork))
		expectError(t, skipped.err, nil)
		expect(t, skipped.value, OnceResult{false, label, recorded})
		expect(t, holdersOf(client, "k"), "[] <nil>")
	}
}

func aWaiterTakesOverFromALostRunner(t *testing.T, client *Client) {
	results := map[bool]OnceResult{false: {true, "second ok", RunOK}, true: {false, "first started", RunStarted}}
	for isAtMostOnce, expected := range results {
		options := OnceOptions{ID: fmt.Sprint(isAtMostOnce), Remember: time.Hour, AtMostOnce: isAtMostOnce, Label: "first"}
		var second <-chan result[OnceResult]
		_, err := client.Once(background, "k", options, func(ctx context.Context, ticket *Ticket) error {
			options.Label = "second"
			second = startOnce(client, options, nil)
			awaitQueued(t, client, 1)
			_, _ = client.Release(ctx, "k", ticket.Token())
			await(t, ctx.Done())
			return nil
		})
		expectError(t, err, ErrLockLost)
		expect(t, await(t, second).value, expected)
	}
}

func aFailedRunCanBeLeftToTheNextCaller(t *testing.T, client *Client) {
	options := OnceOptions{ID: "v1", Remember: time.Hour, Label: "me", RetryFailed: true}
	expectError(t, await(t, startOnce(client, options, errWork)).err, errWork)
	expect(t, await(t, startOnce(client, options, nil)).value, OnceResult{true, "me ok", RunOK})
}

func aPeriodNamesItsRun(t *testing.T, client *Client) {
	options := OnceOptions{Per: stickyLeaseMax, Remember: time.Hour, At: time.Unix(0, 0).Add(stickyLeaseMax), Label: "me"}
	expect(t, await(t, startOnce(client, options, nil)).value.Ran, true)
	record, err := client.Leader(background, "k@1")
	expect(t, err == nil && record != nil && record.Label == "me ok", true)
	for per, remember := range map[time.Duration]time.Duration{time.Second: 5 * time.Minute, time.Hour: 2 * time.Hour} {
		expect(t, OnceOptions{Per: per}.localName(time.Now()).remember, remember)
	}
}

func badInputRunsNothing(t *testing.T, client *Client) {
	longest := strings.Repeat("x", 126)
	for _, options := range []OnceOptions{
		{}, {ID: longest + "x"}, {ID: "a@b"}, {ID: "a b"}, {ID: "a", Per: time.Hour}, {Per: time.Millisecond},
		{Per: stickyLeaseMax + time.Second},
		{ID: "a", AtMostOnce: true, RetryFailed: true}, {ID: "a", Remember: Forever}, {ID: "a", Label: "\n"},
		{Per: time.Hour, At: time.Unix(-1, 0)}, {ID: "a", MaxHold: -1}, {ID: "a", WorkBudget: time.Minute},
		{ID: "a", WorkBudget: 2 * time.Second, MaxHold: time.Second}, {ID: "a", Grace: time.Minute}, {Per: time.Hour, Grace: Forever},
		{Schedule: "@daily"}, {ID: "a", TZ: "UTC"}, {Schedule: "@daily\n+retry", TZ: "UTC"}, {Schedule: "@daily", TZ: "UTC", ID: "a"},
	} {
		options.Remember = longer(options.Remember, time.Hour)
		expectError(t, await(t, startOnce(client, options, nil)).err, ErrInvalidInput)
	}
	for holder, lease := range map[string]time.Duration{
		"": time.Hour, "a b": time.Hour, longest[:65]: time.Hour, "zero": 0, "long": stickyLeaseMax + 1,
	} {
		_, err := client.AcquireSticky(background, "k", holder, Options{Lease: lease})
		expectError(t, err, ErrInvalidInput)
	}
	expectError(t, await(t, startOnce(client, OnceOptions{ID: longest, Remember: time.Hour}, nil)).err, nil)
}

func TestAConversionIsRepeatedAndWithdrawnIfItFails(t *testing.T) {
	node, client := scripted(t)
	convert := func() received {
		node.next('s').refuse(causeEnded)
		node.next('n').grant(7)
		return node.next('s')
	}
	call := startSticky(background, client, forHours)
	convert().refuse(causeEnded)
	refused := convert()
	refused.refuse(causeStickyLimit)
	var busy *BusyError
	expect(t, errors.As(await(t, call).err, &busy) && busy.Cause == BusyStickyLimit, true)
	withdrawal := node.next('w')
	expect(t, withdrawal.claim(), refused.claim())
	withdrawal.released()

	ctx, cancel := context.WithCancel(background)
	call = startSticky(ctx, client, forHours)
	convert()
	cancel()
	expectError(t, await(t, call).err, ErrIndeterminate)
	node.next('w').withdrawn()

	call = startSticky(background, client, forHours)
	convert().conn.Close()
	repeated := node.next('s')
	repeated.say('S', "k", repeated.owner(), uint64(7), uint64(math.MaxUint64), true)
	expect(t, await(t, call).value, StickyGrant{7, Forever, slot{isKnown: true}})
}

func TestAFinishIsRepeatedAndReleasesTheLock(t *testing.T) {
	node, client := scripted(t)
	call := startOnce(client, OnceOptions{ID: "v1", Remember: time.Hour, Label: "me"}, nil)
	node.next('a').grant(7)
	begin := node.next('u')
	begin.say('U', "k", begin.owner(), false, true)
	node.next('u').conn.Close()
	finish := node.next('u')
	expect(t, finish.key, "k v1 me ok")
	finish.say('U', "k me ok", finish.owner(), true, true)
	expect(t, await(t, call).value, OnceResult{true, "me ok", RunOK})
	client.Close()
	for len(node.requests) > 0 {
		expect(t, (<-node.requests).op != 'w', true)
	}
}
