// Written against the Go client of the release f291808. It must keep working, so do not update it.
//
// Work that fits into its budget finishes, although the maximum hold is less than two budgets.
package main

import (
	"context"
	"log"
	"os"
	"sync"
	"time"

	"ticketing"
)

// The work takes more than half of the maximum hold, and ends 4 s before its budget does.
const workTime = 6 * time.Second

var options = ticketing.Options{
	Wait: time.Minute, Lease: time.Minute, Renew: true, WorkBudget: 10 * time.Second, MaxHold: 11 * time.Second,
}

func work(ctx context.Context, _ *ticketing.Ticket) error {
	select {
	case <-time.After(workTime):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func underOneKey(ctx context.Context, client ticketing.Locker) error {
	return client.WithLock(ctx, "go-budget", options, work)
}

func underTwoKeys(ctx context.Context, client ticketing.Locker) error {
	set, err := client.LockAll(ctx, []string{"go-budget-a", "go-budget-b"}, options)
	// On a busy machine, the second grant may use up the first one's spare second.
	for err == ticketing.ErrInsufficientLease {
		set, err = client.LockAll(ctx, []string{"go-budget-a", "go-budget-b"}, options)
	}
	if err != nil {
		return err
	}
	defer set.Release(ctx)
	return work(set.Context(ctx), nil)
}

func main() {
	client, err := ticketing.New(ticketing.Config{Addresses: os.Args[1:]})
	if err != nil {
		log.Panic(err)
	}
	defer client.Close()
	var running sync.WaitGroup
	for _, locker := range []ticketing.Locker{client, ticketing.NewMemoryClient()} {
		for _, use := range []func(context.Context, ticketing.Locker) error{underOneKey, underTwoKeys} {
			locker, use := locker, use
			running.Add(1)
			go func() {
				defer running.Done()
				if err := use(context.Background(), locker); err != nil {
					log.Panic(err)
				}
			}()
		}
	}
	running.Wait()
}
