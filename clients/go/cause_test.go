//go:build go1.20

package ticketing

import (
	"context"
	"testing"
)

func TestTheContextOfTheWorkNamesTheEndOfTheLease(t *testing.T) {
	client := NewMemoryClient()
	var cause error
	_ = client.WithLock(context.Background(), "a", options, func(ctx context.Context, _ *Ticket) error {
		client.Expire("a")
		<-ctx.Done()
		cause = context.Cause(ctx)
		return nil
	})
	if cause != ErrLeaseOver {
		t.Errorf("got %v", cause)
	}
}
