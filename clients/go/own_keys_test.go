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
	expect(t, fmt.Sprint(err), "others held the lock until the wait was over; this client holds the key itself, "+
		"perhaps in another goroutine. If the call is nested inside that lock: locks are not reentrant")
}

func aWaitForTheOwnKeyContinues(t *testing.T, client *Client) {
	log := &warnings{}
	client.log, client.ownKeys.warningDelay = log, 100*time.Millisecond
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

func TestAnotherGoroutinesTurnAtTheKeyIsNotWarnedOf(t *testing.T) {
	t.Parallel()
	client, log := loggedInMemory(t)
	held, _ := client.Acquire(background, "k", renewing)
	defer held.Release(background)
	expectError(t, errorOf(client.Acquire(background, "k", Options{Wait: 2 * time.Second, Lease: longLease})), ErrTimeout)
	expect(t, log.count("ticketing:"), 0)
}

func TestOnlyAGrantThatHasLastedTheWholeWaitIsWarnedOf(t *testing.T) {
	own, log := &NewMemoryClient().ownKeys, &warnings{}
	now, waiter := readClocks(), Options{Wait: patience, Permits: 2}.request("k")
	permit := func(token uint64) grant { return waiter.grant(token, now) }
	warningsAfter := func(ended, granted uint64, since reading) int {
		own.remove(permit(ended))
		own.add(permit(granted), since)
		own.warn(waiter, log)
		return log.count("waited 30 s")
	}
	// The second time stays recent however slow the machine is.
	before, during := now.add(-ownKeyWarningDelay), now.add(time.Hour)
	own.add(permit(1), before)
	own.add(permit(2), before)
	expect(t, warningsAfter(1, 3, during), 1)
	// Permit 2 has had its warning.
	expect(t, warningsAfter(3, 4, during), 1)
	// The client has held the key without a break, but the permits have changed hands.
	expect(t, warningsAfter(2, 5, during), 1)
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
