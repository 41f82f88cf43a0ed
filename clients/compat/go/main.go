// Written against the Go client of the last release. It must keep working, so do not update it.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"time"

	"ticketing"
)

func require(isTrue bool, got ...any) {
	if !isTrue {
		log.Panic(got...)
	}
}

func main() {
	ctx := context.Background()
	client, err := ticketing.New(ticketing.Config{Addresses: os.Args[1:], AuthToken: nil, TLS: nil})
	require(err == nil && len(os.Args) <= ticketing.AddressesMax, err)
	options := ticketing.Options{Wait: time.Minute, Lease: time.Minute, WorkBudget: time.Second}
	ticket, err := client.Acquire(ctx, "old", options)
	require(err == nil && ticket.Key() == "old" && ticket.Remaining() > 0, err)
	_, err = client.Acquire(ctx, "old", ticketing.Options{Lease: time.Second})
	require(err == ticketing.ErrTimeout && ticketing.IsDefinitive(err), err)
	done := ticket.Done()
	for _, expected := range []ticketing.ReleaseOutcome{ticketing.Released, ticketing.NotCurrent} {
		outcome, err := ticket.Release(ctx)
		require(outcome == expected, outcome, err)
	}
	failed := errors.New("the work failed")
	err = client.WithLock(ctx, "old", options, func(context.Context, *ticketing.Ticket) error { return failed })
	require(err == failed, err)
	err = client.WithLock(ctx, "old", options, func(ctx context.Context, second *ticketing.Ticket) error {
		require(second.Token() > ticket.Token(), second.Token())
		_, err := client.Release(ctx, "old", second.Token())
		return err
	})
	require(errors.Is(err, ticketing.ErrLockLost), err)
	select {
	case <-done:
		log.Panic("a release closed Done")
	default:
	}
	client.Close()
	_, err = client.Acquire(ctx, "old", options)
	require(errors.Is(err, ticketing.ErrClosed), err)
}
