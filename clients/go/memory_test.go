package ticketing

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"time"
)

func TestAHeldLockIsNoErrorForATry(t *testing.T) {
	var client Locker = NewMemoryClient()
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

func TestReadersShareAKeyAndDoNotOvertakeAWriter(t *testing.T) {
	client, ctx := NewMemoryClient(), context.Background()
	try := func(key string, options Options) bool {
		_, isAcquired, _ := client.TryAcquire(ctx, key, options)
		return isAcquired
	}
	reader, permit := Options{Lease: time.Minute, Shared: true}, Options{Lease: time.Minute, Permits: 2}
	if !try("k", reader) || !try("k", reader) || !try("p", permit) || !try("p", reader) || try("p", reader) {
		t.Fatal("the limits do not hold")
	}
	writer := startAcquire(ctx, client.Client, options)
	eventually(t, "readers wait behind the writer", func() bool { return !try("k", reader) })
	client.Expire("k")
	if got := await(t, writer); got.err != nil {
		t.Error(got.err)
	}
}

func TestAnElectionIsObservedAndHandedOver(t *testing.T) {
	var client Locker = NewMemoryClient()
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
	if err := leadership.Resign(ctx); err != nil || await(t, leaders).Leader != nil || leadership.Err() != nil {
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

func TestSeveralKeysAreLostAndReleasedTogether(t *testing.T) {
	client, ctx := NewMemoryClient(), context.Background()
	set, err := client.LockAll(ctx, []string{"y", "x", "y"}, options)
	if err != nil || !reflect.DeepEqual(set.Tokens(), map[string]uint64{"x": 1, "y": 2}) {
		t.Fatal(err)
	}
	_, err = client.LockAll(ctx, []string{"x", "a"}, Options{Lease: time.Minute})
	if err != ErrTimeout || client.Expire("a") {
		t.Errorf("got %v, or the earlier key is still held", err)
	}
	client.Expire("y")
	await(t, set.Context(ctx).Done())
	outcome, _ := set.Release(ctx)
	if !errors.Is(set.Err(), ErrLeaseOver) || outcome != NotCurrent || client.Expire("x") {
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
