package ticketing

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
)

var retrying = Options{Wait: Forever, Lease: 240 * time.Second, Retry: true}

func TestACancelledCallIsWithdrawnAndCloseWaitsForThat(t *testing.T) {
	node, client := scripted(t)
	ctx, cancel := context.WithCancel(context.Background())
	result := startAcquire(ctx, client, options)
	asked := node.next('a')
	cancel()
	if got := await(t, result); !errors.Is(got.err, context.Canceled) {
		t.Errorf("got %v", got.err)
	}
	go client.Close()
	// The first withdrawal is lost with its connection.
	node.next('w').conn.Close()
	withdrawal := node.next('w')
	if withdrawal.claim() != asked.claim() {
		t.Error("it withdraws another claim")
	}
	withdrawal.withdrawn()
}

func TestALostRequestIsReportedAndWithdrawn(t *testing.T) {
	node, client := scripted(t)
	result := startAcquire(context.Background(), client, options)
	node.next('a').conn.Close()
	if got := await(t, result); got.err != ErrIndeterminate {
		t.Errorf("got %v", got.err)
	}
	node.next('w').withdrawn()
}

func TestARetryRepeatsItsClaimAfterALostConnectionAndABusyServer(t *testing.T) {
	node, client := scripted(t)
	result := startAcquire(context.Background(), client, retrying)
	first := node.next('a')
	first.conn.Close()
	node.next('a').refuse(causeQuarantine)
	// A frame's wait has ended, but not the call's.
	third := node.next('a')
	third.say('T', "k", third.owner())
	last := node.next('a')
	if last.claim() != first.claim() || last.attempt() != 4 || last.header[0] != waitSecondsMax {
		t.Errorf("got attempt %d with a wait of %d s", last.attempt(), last.header[0])
	}
	last.grant(9)
	if got := await(t, result); got.err != nil || got.ticket.Token() != 9 {
		t.Errorf("got %v", got)
	}
}

func TestTheGrantOfAnOlderAttemptIsNeitherUsedNorReleased(t *testing.T) {
	t.Parallel()
	requests := make(chan received, 16)
	addresses := []string{newScript(t, 4, requests).address, newScript(t, 4, requests).address}
	client := newClient(t, Config{Addresses: addresses})
	result := startAcquire(context.Background(), client, retrying)
	older := await(t, requests)
	// The client may have tried either node.
	here := older.conn.LocalAddr().String()
	older.say('L', here)
	older.say('L', without(addresses, here)[0])
	newer := await(t, requests)
	older.grant(1)
	newer.announce().grant(2)
	if got := await(t, result); got.err != nil || got.ticket.Token() != 2 {
		t.Errorf("got %v", got)
	}
	client.Close()
	if len(requests) > 0 {
		t.Errorf("got %c", (<-requests).op)
	}
}

func TestARefusalNamesItsCauseAndIsBusy(t *testing.T) {
	node, client := scripted(t)
	for cause, word := range map[refusalCause]string{
		causeLimit: "limit", causeQuarantine: "quarantine", causeDiskFull: "disk", causeForbidden: "forbidden",
	} {
		options := options
		options.Retry = true
		if cause != causeForbidden {
			options.Wait = 0
		}
		result := startAcquire(context.Background(), client, options)
		node.next('a').refuse(cause)
		err := await(t, result).err
		if !errors.Is(err, ErrBusy) || errors.Is(err, ErrForbidden) != (cause == causeForbidden) || !IsDefinitive(err) ||
			!strings.Contains(err.Error(), word) {
			t.Errorf("%s: %v", word, err)
		}
	}
}

func TestARefusalWithoutRetryNamesItsCause(t *testing.T) {
	node, client := scripted(t)
	result := startAcquire(context.Background(), client, options)
	node.next('a').refuse(causeLimit)
	var busy *BusyError
	if err := await(t, result).err; !errors.Is(err, ErrBusy) || !errors.As(err, &busy) {
		t.Error(err)
	}
}

func TestWhatNeedsLevel4IsNotSentToAnOlderLeader(t *testing.T) {
	t.Parallel()
	server := newServer(t, nil)
	client := newClient(t, Config{Addresses: []string{server.address}})
	ctx := context.Background()
	_, renewing := client.Acquire(ctx, "k", Options{Wait: patience, Lease: time.Second, Renew: true})
	_, sharing := client.Acquire(ctx, "k", Options{Wait: patience, Lease: time.Second, Shared: true})
	_, several := client.LockAll(ctx, []string{"x", "y"}, options)
	_, electing := client.Elect(ctx, "k", "me", time.Second)
	for index, err := range []error{renewing, sharing, several, electing, await(t, client.Watch(ctx, "k")).Err} {
		if err != ErrUnsupported || len(server.asked) > 0 {
			t.Errorf("call %d: %v", index, err)
		}
	}
	ticket, err := client.Acquire(ctx, "k", Options{Wait: Forever, Lease: patience, Label: "dropped", Retry: true})
	if err != nil || ticket.Renew(ctx) != ErrUnsupported || ticket.Remaining() == 0 {
		t.Errorf("got %v", err)
	}
}

func TestOnlyALeadersLevelDecides(t *testing.T) {
	t.Parallel()
	node := newScript(t, 1, make(chan received, 16))
	client := newClient(t, Config{Addresses: []string{node.address}})
	result := startAcquire(context.Background(), client, Options{Wait: patience, Lease: patience, Shared: true})
	// It has not answered from the lock table, so it may be a follower that lags.
	node.next('R').say('H', "", uint8(4))
	node.next('a').grant(1)
	if got := await(t, result); got.err != nil {
		t.Error(got.err)
	}
}

// slowToFail stands for a goroutine that is not scheduled for a while after its acquire has failed.
type slowToFail struct{ backend }

func (b slowToFail) acquire(ctx context.Context, r request) (grant, error) {
	granted, err := b.backend.acquire(ctx, r)
	if err != nil {
		time.Sleep(100 * time.Millisecond)
	}
	return granted, err
}

func TestSeveralKeysAreAcquiredInOrderAndReleasedWhenTheClientCloses(t *testing.T) {
	node, client := scripted(t)
	client.backend = slowToFail{client.backend}
	failure := make(chan error)
	go func() {
		_, err := client.LockAll(context.Background(), []string{"y", "x", "y"}, retrying)
		failure <- err
	}()
	x := node.next('a')
	x.grant(1)
	// While the call pauses, no withdrawal keeps the client open.
	node.next('a').refuse(causeLimit)
	time.AfterFunc(pauseFirst/4, client.Close)
	r := await(t, node.requests)
	for ; r.op != 'w'; r = await(t, node.requests) {
		if r.op != 'o' {
			r.refuse(causeLimit)
		}
	}
	r.released()
	if err := await(t, failure); err == nil || x.key != "x" || r.key != "x" {
		t.Errorf("got %s, %s and %v", x.key, r.key, err)
	}
}

func TestAWatchSurvivesItsConnectionAndEndsWhenForbidden(t *testing.T) {
	node, client := scripted(t)
	updates := client.Watch(context.Background(), "k")
	node.next('o').list(5, Holder{7, "a b"}, Holder{8, ""})
	if got := await(t, updates).Holders; len(got) != 2 || got[0] != (Holder{7, "a b"}) {
		t.Errorf("got %v", got)
	}
	node.next('o').conn.Close()
	node.next('o').refuse(causeLimit)
	unchanged := node.next('o')
	if version := unchanged.header[16]; version != 5 {
		t.Errorf("got version %d", version)
	}
	unchanged.list(5, Holder{7, "a b"}, Holder{8, ""})
	node.next('o').refuse(causeForbidden)
	if got := await(t, updates); got.Err != ErrForbidden {
		t.Errorf("got %v", got)
	}
	if _, isOpen := <-updates; isOpen {
		t.Error("the watch continues")
	}
}
