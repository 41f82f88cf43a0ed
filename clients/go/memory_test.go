package ticketing

import (
	"context"
	"errors"
	"testing"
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
