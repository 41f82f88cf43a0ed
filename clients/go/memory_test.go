package ticketing

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"
)

func TestTheMemoryClientBehavesLikeAServer(t *testing.T) {
	onBoth(t, map[string]func(*testing.T, *Client){
		"try": aHeldLockIsNoErrorForATry, "readers": readersShareAKeyAndDoNotOvertakeAWriter,
		"election": anElectionIsObservedAndHandedOver, "several keys": severalKeysAreLostAndReleasedTogether,
		"interruption": anInterruptedWaitHasAnUnknownOutcome, "forced release": aForcedReleaseIsALoss,
		"maximum hold of a set": theWaitForALaterKeyCountsAsHeld,
	})
}

// onBoth runs each case in memory and against a server.
func onBoth(t *testing.T, cases map[string]func(*testing.T, *Client)) {
	for name, check := range cases {
		t.Run(name+" in memory", func(t *testing.T) { check(t, NewMemoryClient().Client) })
		t.Run(name+" on a server", func(t *testing.T) { check(t, ofRealServer(t)) })
	}
}

func ofRealServer(t *testing.T) *Client {
	binary := os.Getenv("SERVER_BINARY")
	if binary == "" {
		t.Skip("SERVER_BINARY is not set")
	}
	port := reservePort(t)
	server := exec.Command(binary, "serve", "--port", port)
	output := &warnings{}
	server.Stdout, server.Stderr = output, output
	server.Env, server.Dir = []string{"ALLOW_VOLATILE_STATE=true"}, t.TempDir()
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_, _ = server.Process.Kill(), server.Wait()
		t.Log(output.text.String())
	})
	client := newClient(t, Config{Addresses: []string{"127.0.0.1:" + port}})
	eventually(t, "the server is ready", func() bool { return client.WaitReady(context.Background()) == nil })
	return client
}

// reservePort returns a port below those that the kernel gives to connections. Like clients/test, it reserves that with a
// UDP socket.
func reservePort(t *testing.T) string {
	for number := 10_000 + os.Getpid()*31%18_000; ; number++ {
		address := "127.0.0.1:" + strconv.Itoa(number)
		if reservation, err := net.ListenPacket("udp", address); err == nil {
			t.Cleanup(func() { reservation.Close() })
			if listener, err := net.Listen("tcp", address); err == nil && listener.Close() == nil {
				return strconv.Itoa(number)
			}
		}
	}
}

// queueWriter starts a writer behind a reader of "k", and returns once it is in the queue.
func queueWriter(ctx context.Context, t *testing.T, client *Client) <-chan acquired {
	writer := startAcquire(ctx, client, options)
	eventually(t, "readers wait behind the writer", func() bool {
		ticket, isAcquired, err := client.TryAcquire(ctx, "k", Options{Lease: time.Minute, Shared: true})
		if isAcquired {
			_, _ = ticket.Release(ctx)
		}
		return !isAcquired && err == nil
	})
	return writer
}

func anInterruptedWaitHasAnUnknownOutcome(t *testing.T, client *Client) {
	ctx, cancel := context.WithCancel(context.Background())
	reader, _ := client.Acquire(ctx, "k", Options{Wait: patience, Lease: longLease, Shared: true})
	defer reader.Release(ctx)
	writer := queueWriter(ctx, t, client)
	cancel()
	if err := await(t, writer).err; !errors.Is(err, context.Canceled) || IsDefinitive(err) {
		t.Errorf("got %v", err)
	}
}

func aForcedReleaseIsALoss(t *testing.T, client *Client) {
	err := client.WithLock(context.Background(), "k", renewing, func(ctx context.Context, ticket *Ticket) error {
		_, _ = client.Release(context.Background(), "k", ticket.Token())
		await(t, ctx.Done())
		return ctx.Err()
	})
	if !errors.Is(err, ErrRenewalRefused) || !errors.Is(err, ErrLockLost) {
		t.Errorf("got %v", err)
	}
}

func theWaitForALaterKeyCountsAsHeld(t *testing.T, client *Client) {
	blocker, _ := client.Acquire(background, "y", renewing)
	defer blocker.Release(background)
	limited := Options{Wait: 20 * time.Second, Lease: longLease, Renew: true, MaxHold: 50 * time.Millisecond}
	_, err := client.LockAll(background, []string{"x", "y"}, limited)
	expectError(t, err, ErrMaxHold)
}

func TestATestCanInjectFailures(t *testing.T) {
	client := NewMemoryClient()
	client.FailNext(&BusyError{BusyDiskFull})
	client.FailNext(ErrIndeterminate)
	var busy *BusyError
	try := Options{Lease: time.Minute, Retry: true}
	if _, err := client.Acquire(context.Background(), "k", try); !errors.As(err, &busy) || busy.Cause != BusyDiskFull {
		t.Errorf("got %v", err)
	}
	if _, err := client.Acquire(context.Background(), "k", options); err != ErrIndeterminate {
		t.Errorf("got %v", err)
	}
	client.FailNext(ErrBusy)
	client.FailNext(ErrIndeterminate)
	if _, err := client.Acquire(context.Background(), "k", retrying); err != nil {
		t.Errorf("got %v", err)
	}
}

func aHeldLockIsNoErrorForATry(t *testing.T, client *Client) {
	ctx := context.Background()
	first, isAcquired, err := client.TryAcquire(ctx, "a", options)
	if !isAcquired || err != nil {
		t.Fatalf("got %v, %v", isAcquired, err)
	}
	if _, isAcquired, err := client.TryAcquire(ctx, "a", options); isAcquired || err != nil {
		t.Errorf("got %v, %v", isAcquired, err)
	}
	go first.Release(ctx)
	if second, err := client.Acquire(ctx, "a", options); err != nil || second.Token() != first.Token()+1 {
		t.Errorf("got %v, %v", second, err)
	}
}

func TestTokensInMemoryStartAtTheClockAndGrowAcrossClients(t *testing.T) {
	last := uint64(time.Now().UnixMicro())
	for clients := 0; clients < 3; clients++ {
		client := NewMemoryClient()
		for grants := 0; grants < 100; grants++ {
			ticket, _ := client.Acquire(background, "k", options)
			if ticket.Token() <= last {
				t.Fatalf("got %d after %d", ticket.Token(), last)
			}
			last = ticket.Token()
			_, _ = ticket.Release(background)
		}
	}
}

func TestATestCanEndALease(t *testing.T) {
	client := NewMemoryClient()
	err := client.WithLock(context.Background(), "a", options, func(ctx context.Context, ticket *Ticket) error {
		if !client.Expire("a") || client.Expire("a") || ticket.Remaining() != 0 {
			t.Error("the lease did not end exactly once")
		}
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, ErrLeaseOver) {
		t.Errorf("got %v", err)
	}
}

func readersShareAKeyAndDoNotOvertakeAWriter(t *testing.T, client *Client) {
	ctx := context.Background()
	try := func(key string, options Options) bool {
		_, isAcquired, _ := client.TryAcquire(ctx, key, options)
		return isAcquired
	}
	reader, permit := Options{Lease: time.Minute, Shared: true}, Options{Lease: time.Minute, Permits: 2}
	if !try("k", reader) || !try("k", reader) || !try("p", permit) || !try("p", reader) || try("p", reader) {
		t.Fatal("the limits do not hold")
	}
	writer := queueWriter(ctx, t, client)
	forceRelease(client, "k")
	if got := await(t, writer); got.err != nil {
		t.Error(got.err)
	}
}

// forceRelease reports whether the key was held.
func forceRelease(client *Client, key string) bool {
	holders, _ := client.Holders(context.Background(), key)
	for _, holder := range holders {
		_, _ = client.Release(context.Background(), key, holder.Token)
	}
	return len(holders) > 0
}

func anElectionIsObservedAndHandedOver(t *testing.T, client *Client) {
	ctx, cancel := context.WithCancel(context.Background())
	leaders := client.WatchLeader(ctx, "k")
	if got := await(t, leaders); got != (LeaderUpdate{}) {
		t.Errorf("got %v", got)
	}
	leadership, err := client.Elect(ctx, "k", "first", time.Minute)
	if err != nil || *await(t, leaders).Leader != (Holder{leadership.Token(), "first"}) {
		t.Fatal(err)
	}
	leading := leadership.Context(context.Background())
	if err := leadership.Resign(ctx); err != nil || await(t, leaders).Leader != nil || leadership.Err() != ErrReleased {
		t.Fatal(err)
	}
	await(t, leading.Done())
	next, _ := client.Elect(ctx, "k", "second", time.Minute)
	if leader, err := client.Leader(ctx, "k"); err != nil || *leader != (Holder{next.Token(), "second"}) {
		t.Errorf("got %v, %v", leader, err)
	}
	cancel()
	for range leaders {
	}
}

func severalKeysAreLostAndReleasedTogether(t *testing.T, client *Client) {
	ctx := context.Background()
	set, err := client.LockAll(ctx, []string{"y", "x", "y"}, renewing)
	if err != nil || len(set.Tokens()) != 2 || set.Tokens()["y"] != set.Tokens()["x"]+1 {
		t.Fatal(err)
	}
	_, err = client.LockAll(ctx, []string{"x", "a"}, Options{Lease: time.Minute})
	if err != ErrTimeout || forceRelease(client, "a") {
		t.Errorf("got %v, or the earlier key is still held", err)
	}
	forceRelease(client, "y")
	await(t, set.Context(ctx).Done())
	outcome, _ := set.Release(ctx)
	if !errors.Is(set.Err(), ErrLeaseOver) || outcome != NotCurrent || forceRelease(client, "x") {
		t.Errorf("got %v, %v", set.Err(), outcome)
	}
}

func TestALossWhileWaitingForAnotherKeyEndsTheCall(t *testing.T) {
	client, ctx := NewMemoryClient(), context.Background()
	_, _ = client.Acquire(ctx, "y", retrying)
	failure := make(chan error)
	go func() {
		_, err := client.LockAll(ctx, []string{"x", "y"}, retrying)
		failure <- err
	}()
	eventually(t, "it waits for y", func() bool {
		client.table.mu.Lock()
		defer client.table.mu.Unlock()
		return len(client.table.key("y").queue) > 0
	})
	client.Expire("x")
	if err := await(t, failure); !errors.Is(err, ErrLeaseOver) {
		t.Errorf("got %v", err)
	}
}
