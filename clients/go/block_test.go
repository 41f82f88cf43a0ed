package ticketing

// The defaults of WithLock and of renewal, and releases from outside the work.

import (
	"context"
	"errors"
	"testing"
	"time"
)

// A block is a call of WithLock whose work waits until leave is closed.
type block struct {
	ctx    context.Context
	ticket *Ticket
	leave  chan struct{}
	done   <-chan result[any]
}

// enter returns once the work runs. It calls grant to answer the acquire.
func enter(t *testing.T, client *Client, options Options, grant func()) *block {
	t.Helper()
	b, entered := &block{leave: make(chan struct{})}, make(chan error, 2)
	b.done = start(func() (any, error) {
		err := client.WithLock(background, "k", options, func(ctx context.Context, ticket *Ticket) error {
			b.ctx, b.ticket = ctx, ticket
			entered <- nil
			<-b.leave
			return nil
		})
		entered <- err
		return nil, err
	})
	go grant()
	expectError(t, await(t, entered), nil)
	return b
}

func (s *script) grantNext() { (<-s.requests).grant(7) }

func TestABlockWithoutALeaseRenews(t *testing.T) {
	node, client := scripted(t)
	b := enter(t, client, Options{Wait: patience}, node.grantNext)
	defer close(b.leave)
	expect(t, b.ticket.grant.margin, 10*time.Second)
	age(b.ticket, 7*time.Second)
	renewal := node.next('r')
	expect(t, renewal.header[0], 30)
	renewal.refuse(causeEnded)
	await(t, b.ctx.Done())
}

func TestABlockWithALeaseAndABareAcquireDoNotRenew(t *testing.T) {
	client := NewMemoryClient().Client
	b := enter(t, client, Options{Lease: longLease}, func() {})
	expect(t, b.ticket.renewals == nil, true)
	expectSignalIn(t, b.ticket, longLease, ErrLeaseOver)
	close(b.leave)
	expectError(t, await(t, b.done).err, ErrLockLost)
	expectError(t, errorOf(client.Acquire(background, "k", Options{})), ErrInvalidInput)
}

func TestAtLevel1ABlockGetsAPlainLeaseUnlessItAskedForRenewal(t *testing.T) {
	client := serve(t)
	b := enter(t, client, Options{Wait: patience}, func() {})
	expect(t, b.ticket.renewals == nil && b.ticket.grant.margin == 0 && b.ticket.grant.lease == 30*time.Second, true)
	close(b.leave)
	expectError(t, await(t, b.done).err, nil)
	for _, asked := range []Options{{Wait: patience, Renew: true}, {Wait: patience, MaxHold: time.Hour}} {
		expectError(t, client.WithLock(background, "k", asked, nil), ErrUnsupported)
	}
}

func TestARenewedLockLeavesAThirdOfItsLeaseToStop(t *testing.T) {
	for _, c := range []struct {
		budget, maxHold, signal time.Duration
		loss                    error
	}{{0, 0, 6, ErrLeaseOver}, {0, 4, 2, ErrMaxHold}, {1, 0, 8, ErrLeaseOver}, {-1, 0, 9, ErrLeaseOver}} {
		ticket, err := NewMemoryClient().Acquire(background, "k", budgeted(9, c.budget, c.maxHold))
		expectError(t, err, nil)
		ticket.stopRenewing()
		expectSignalIn(t, ticket, c.signal*tick, c.loss)
	}
}

func TestResigningGivesTheSignalBeforeTheRelease(t *testing.T) {
	node, client, log := logged(t)
	go node.grantNext()
	leadership, err := client.Elect(background, "k", "me", longLease)
	expectError(t, err, nil)
	leading := leadership.Context(background)
	resigned := start(func() (any, error) { return nil, leadership.Resign(background) })
	release := node.next('w')
	expect(t, isClosed(leadership.Done()) && leading.Err() != nil, true)
	expect(t, leadership.Err() == ErrReleased && !errors.Is(leadership.Err(), ErrLockLost), true)
	release.released()
	expectError(t, await(t, resigned).err, nil)
	expect(t, log.count("lost"), 0)
}

func TestTheWorkMayReleaseWithAnyContextInItsOwnGoroutine(t *testing.T) {
	client := NewMemoryClient()
	for _, work := range []func(context.Context, *Ticket) error{
		func(ctx context.Context, ticket *Ticket) error {
			expectError(t, errorOf(ticket.Release(background)), nil)
			return ctx.Err()
		},
		func(_ context.Context, ticket *Ticket) error {
			defer ticket.Release(background)
			return nil
		},
		func(_ context.Context, outer *Ticket) error {
			return client.WithLock(background, "inner", options, func(context.Context, *Ticket) error {
				return errorOf(outer.Release(background))
			})
		},
	} {
		expectError(t, client.WithLock(background, "k", options, work), nil)
	}
}

func TestAReleaseInAnotherBlockOfTheSameKeyComesFromOutside(t *testing.T) {
	client, shared := NewMemoryClient().Client, Options{Lease: longLease, Shared: true}
	b := enter(t, client, shared, func() {})
	expectError(t, client.WithLock(background, "k", shared, func(ctx context.Context, _ *Ticket) error {
		return errorOf(b.ticket.Release(ctx))
	}), nil)
	expectError(t, b.ctx.Err(), context.Canceled)
	close(b.leave)
	expectError(t, await(t, b.done).err, ErrLockLost)
}

func TestOnlyAReleaseFromOutsideStopsTheWork(t *testing.T) {
	node, client, log := logged(t)
	for _, isOutside := range []bool{false, true} {
		b := enter(t, client, renewing, node.grantNext)
		ctx := b.ctx
		if isOutside {
			ctx = background
		}
		go b.ticket.Release(ctx)
		release := node.next('w')
		expect(t, b.ctx.Err() != nil, isOutside)
		expect(t, isClosed(b.ticket.Done()), isOutside)
		release.released()
		close(b.leave)
		expect(t, await(t, b.done).err != nil, isOutside)
	}
	bare := node.hold(client, renewing)
	released := releasing(bare)
	node.next('w').released()
	expect(t, await(t, released) == Released && !isClosed(bare.Done()), true)
	expect(t, log.count("lost"), 0)
}
