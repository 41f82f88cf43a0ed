package ticketing

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestAWaitForTheClientsOwnKeyNamesItsCause(t *testing.T) {
	t.Parallel()
	onBoth(t, map[string]func(*testing.T, *Client){"timeout": aTimeoutNamesTheOwnKey, "no limit": aWaitForTheOwnKeyContinues})
}

func aTimeoutNamesTheOwnKey(t *testing.T, client *Client) {
	err := client.WithLock(background, "k", retrying, func(context.Context, *Ticket) (err error) {
		// On a busy machine the answer may miss the deadline.
		for err = ErrIndeterminate; errors.Is(err, ErrIndeterminate); {
			_, err = client.Acquire(background, "k", Options{Wait: time.Second, Lease: time.Second})
		}
		return err
	})
	expectError(t, err, ErrTimeout)
	expect(t, strings.Contains(fmt.Sprint(err), "this client itself holds the key"), true)
}

func aWaitForTheOwnKeyContinues(t *testing.T, client *Client) {
	log := &warnings{}
	client.log = log
	b := enter(t, client, renewing, func() {})
	unlimited := Options{Wait: Forever, Lease: longLease, Shared: true, Retry: true}
	waiters := []<-chan acquired{startAcquire(background, client, unlimited), startAcquire(background, client, unlimited)}
	eventually(t, "it warns", func() bool { return log.count("itself") > 0 })
	close(b.leave)
	for _, waiter := range waiters {
		got := await(t, waiter)
		expectError(t, got.err, nil)
		_, _ = got.ticket.Release(background)
	}
	expect(t, log.count("itself"), 1)
}

func TestOnlyAHoldThatBlocksTheCallIsNamed(t *testing.T) {
	exclusive, reader, permit := options, options, options
	reader.Shared, permit.Permits = true, 2
	for number, c := range []struct {
		held      []Options
		asked     Options
		isBlocked bool
	}{
		{nil, exclusive, false}, {[]Options{exclusive}, reader, true}, {[]Options{reader}, exclusive, true},
		{[]Options{reader}, reader, false}, {[]Options{permit}, permit, false}, {[]Options{permit, permit}, permit, true},
		{[]Options{exclusive}, Options{Lease: longLease}, false},
	} {
		t.Run(fmt.Sprint(number), func(t *testing.T) {
			client := NewMemoryClient()
			for _, held := range c.held {
				ticket, _ := client.Acquire(background, "k", held)
				defer ticket.Release(background)
			}
			client.FailNext(ErrTimeout)
			err := errorOf(client.Acquire(background, "k", c.asked))
			expect(t, strings.Contains(err.Error(), "itself"), c.isBlocked)
		})
	}
}

func TestAnEndedTicketIsNotNamed(t *testing.T) {
	client := NewMemoryClient()
	released, _ := client.Acquire(background, "k", options)
	_, _ = released.Release(background)
	_, _ = client.Acquire(background, "k", options)
	client.Expire("k")
	client.FailNext(ErrTimeout)
	expect(t, errorOf(client.Acquire(background, "k", options)) == ErrTimeout, true)
}
