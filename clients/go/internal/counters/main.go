// Command counters holds a renewed lock, and increments counters under locks, until its input ends, see clients/README.md.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"ticketing"
)

const (
	keys  = 8
	tasks = 24
)

// A counter is what one lock protects.
type counter struct {
	mu         sync.Mutex
	value      int
	operations int
	fence      uint64
}

// read and write do nothing for a holder that was too slow, and so no longer holds the lock.
func (c *counter) read(ticket *ticketing.Ticket) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ticket.Remaining() == 0 {
		return 0
	}
	if ticket.Token() <= c.fence {
		panic("a later holder has a greater token")
	}
	c.fence = ticket.Token()
	return c.value
}

func (c *counter) write(ticket *ticketing.Ticket, value int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ticket.Remaining() == 0 {
		return
	}
	if c.fence != ticket.Token() {
		panic("two hold the lock at once")
	}
	c.value = value
	c.operations++
}

func work(ctx context.Context, client *ticketing.Client, counters []counter, task int) {
	options := ticketing.Options{Wait: 5 * time.Second, Lease: 3 * time.Second, Retry: true}
	for operation := task; ctx.Err() == nil; operation++ {
		index := operation % keys
		ticket, err := client.Acquire(context.Background(), fmt.Sprintf("counter-%d", index), options)
		if err != nil {
			// The leader was killed.
			time.Sleep(10 * time.Millisecond)
			continue
		}
		value := counters[index].read(ticket)
		time.Sleep(time.Millisecond)
		counters[index].write(ticket, value+1)
		// After an error the lock ends with its lease.
		_, _ = ticket.Release(context.Background())
	}
}

func run() error {
	config, err := ticketing.ConfigFromEnv()
	if err != nil {
		return err
	}
	client, err := ticketing.New(config)
	if err != nil {
		return err
	}
	defer client.Close()
	renewed, err := client.Acquire(context.Background(), "renewed", ticketing.Options{
		Wait: time.Minute, Lease: 10 * time.Second, Label: "counters", Renew: true, Retry: true,
	})
	if err != nil {
		return err
	}
	fmt.Printf("{\"holding\": \"%d\"}\n", renewed.Token())
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	counters := make([]counter, keys)
	var running sync.WaitGroup
	for task := 0; task < tasks; task++ {
		running.Add(1)
		go func(task int) {
			defer running.Done()
			work(ctx, client, counters, task)
		}(task)
	}
	running.Wait()
	operations := 0
	for index := range counters {
		if counters[index].value != counters[index].operations {
			return fmt.Errorf("counter %d is not exact", index)
		}
		operations += counters[index].operations
	}
	if err := renewed.Err(); err != nil {
		return err
	}
	if outcome, err := renewed.Release(context.Background()); err != nil || outcome == ticketing.NotCurrent {
		return fmt.Errorf("the renewed lock was not held until its release: outcome %d, error %v", outcome, err)
	}
	fmt.Printf("{\"operations\": %d, \"token\": \"%d\"}\n", operations, renewed.Token())
	return nil
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
