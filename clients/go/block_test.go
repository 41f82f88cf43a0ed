package ticketing

// The defaults of WithLock and of renewal, and what ends a lock.

import (
	"context"
	"errors"
	"fmt"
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

func TestABlockRenewsWhateverItsLease(t *testing.T) {
	for _, c := range []struct {
		options Options
		lease   time.Duration
	}{
		{Options{Wait: patience}, 30 * time.Second},
		{Options{Wait: patience, Lease: longLease}, longLease},
		{Options{Wait: patience, Lease: longLease, Renew: true}, longLease},
		{Options{Wait: patience, Lease: longLease, MaxHold: time.Hour}, longLease},
	} {
		c := c
		t.Run(fmt.Sprint(c.options), func(t *testing.T) {
			node, client := scripted(t)
			b := enter(t, client, c.options, node.grantNext)
			defer close(b.leave)
			expect(t, b.ticket.grant.margin, c.lease/3)
			age(b.ticket, c.lease/4)
			renewal := node.next('r')
			expect(t, time.Duration(renewal.header[0])*time.Second, c.lease)
			renewal.refuse(causeEnded)
			await(t, b.ctx.Done())
		})
	}
}

func TestABlockOutlastsItsLeaseAndKeepsRivalsOut(t *testing.T) {
	t.Parallel()
	onBoth(t, map[string]func(*testing.T, *Client){"a lease of 4 s": func(t *testing.T, client *Client) {
		t.Parallel()
		// A machine that stands still can cost so short a lease, which the block then reports.
		eventually(t, "work of 10 s succeeds", func() bool {
			var hasRivalEntered bool
			err := client.WithLock(background, "k", Options{Wait: patience, Lease: 4 * time.Second},
				func(ctx context.Context, _ *Ticket) error {
					rival, err := client.Acquire(ctx, "k", Options{Wait: 10 * time.Second, Lease: time.Second})
					if hasRivalEntered = err == nil; hasRivalEntered {
						_, _ = rival.Release(background)
					}
					return nil
				})
			if err == nil && hasRivalEntered {
				t.Fatal("a rival entered, and the block reported no loss")
			}
			return err == nil
		})
	}})
}

func TestMaxHoldLimitsABlockWithALease(t *testing.T) {
	b := enter(t, NewMemoryClient().Client, Options{Lease: 9 * tick, MaxHold: 4 * tick}, func() {})
	expectSignalIn(t, b.ticket, 2*tick, ErrMaxHold)
	close(b.leave)
	expectError(t, await(t, b.done).err, ErrLockLost)
}

func TestABareAcquireNeedsALeaseAndDoesNotRenewIt(t *testing.T) {
	client := NewMemoryClient()
	expectError(t, errorOf(client.Acquire(background, "k", Options{})), ErrInvalidInput)
	ticket, err := client.Acquire(background, "k", Options{Lease: longLease})
	expectError(t, err, nil)
	expect(t, ticket.renewals == nil, true)
	expectSignalIn(t, ticket, longLease, ErrLeaseOver)
}

func TestAtLevel1ABlockGetsAPlainLeaseUnlessItAskedForRenewal(t *testing.T) {
	client, log := serve(t), &warnings{}
	client.log = log
	for lease, granted := range map[time.Duration]time.Duration{0: 30 * time.Second, longLease: longLease} {
		b := enter(t, client, Options{Wait: patience, Lease: lease}, func() {})
		expect(t, b.ticket.renewals == nil && b.ticket.grant.margin == 0 && b.ticket.grant.lease == granted, true)
		close(b.leave)
		expectError(t, await(t, b.done).err, nil)
	}
	for _, asked := range []Options{{Wait: patience, Renew: true}, {Wait: patience, MaxHold: time.Hour}} {
		expectError(t, client.WithLock(background, "k", asked, nil), ErrUnsupported)
	}
	// So a loss must not advise Renew.
	b := enter(t, client, Options{Wait: patience, Lease: longLease}, func() {})
	defer close(b.leave)
	expectSignalIn(t, b.ticket, longLease, ErrLeaseOver)
	expect(t, log.count("Options.Renew"), 0)
}

func TestABlockUnderAnotherLocksContextLeavesThatLossToItsErr(t *testing.T) {
	client := NewMemoryClient()
	outer, _ := client.Acquire(background, "outer", renewing)
	err := client.WithLock(outer.Context(background), "k", options, func(ctx context.Context, _ *Ticket) error {
		client.Expire("outer")
		await(t, ctx.Done())
		return nil
	})
	expectError(t, err, nil)
	expectError(t, outer.Err(), ErrLockLost)
}

// An obstructed is a backend in which one node has refused the client's auth token.
type obstructed struct{ backend }

func (obstructed) obstacle() error { return ErrAuth }

func TestALossAfterAPauseDoesNotBlameTheCluster(t *testing.T) {
	client := clientOf(obstructed{NewMemoryClient().backend}, noLogger{})
	ticket, err := client.Acquire(background, "k", renewing)
	expectError(t, err, nil)
	age(ticket, longLease)
	expect(t, ticket.Err() == ErrLeaseOver, true)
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

func TestABlockThatOutlastsItsDeadlineReturnsItsResult(t *testing.T) {
	t.Parallel()
	// On a busy machine the deadline can pass before the work starts.
	eventually(t, "the work starts", func() (hasRun bool) {
		ctx, cancel := context.WithTimeout(background, 50*time.Millisecond)
		defer cancel()
		err := NewMemoryClient().WithLock(ctx, "k", options, func(ctx context.Context, _ *Ticket) error {
			hasRun = true
			<-ctx.Done()
			return nil
		})
		expect(t, err == nil, hasRun)
		return hasRun
	})
}

func TestALateReleaseDoesNotCostAJobItsRecord(t *testing.T) {
	node, client := scripted(t)
	j := startJob(background, client, longRun)
	ticket := node.beginJob(j)
	close(j.leave)
	finish := node.next('u')
	expect(t, await(t, releasing(ticket)), NotCurrent)
	finish.noRecord()
	expectRecorded(t, j.done)
	for len(node.requests) > 0 {
		expect(t, (<-node.requests).op != 'w', true)
	}
}

func TestAReleaseLeavesTheSignalOfABareTicketOpen(t *testing.T) {
	node, client, log := logged(t)
	bare := node.hold(client, renewing)
	released := releasing(bare)
	node.next('w').released()
	expect(t, await(t, released) == Released && !isClosed(bare.Done()), true)
	expect(t, log.count("lost"), 0)
}

func TestAReleaseWithAnEndedContextReportsItsOutcome(t *testing.T) {
	ended, cancel := context.WithCancel(background)
	cancel()
	client := NewMemoryClient()
	leadership, _ := client.Elect(background, "leader", "me", longLease)
	expectError(t, leadership.Resign(ended), nil)
	ticket, _ := client.Acquire(background, "k", options)
	expectError(t, errorOf(ticket.Release(ended)), nil)
	set, _ := client.LockAll(background, []string{"leader", "k"}, options)
	expectError(t, errorOf(set.Release(ended)), nil)
}

func TestAReleaseWithAnEndedContextDoesNotWaitOutAnOutage(t *testing.T) {
	node, client := scripted(t)
	ended, cancel := context.WithCancel(background)
	cancel()
	err := errorOf(node.hold(client, options).Release(ended))
	expectError(t, err, ErrIndeterminate)
	// The release itself has not given up, and is still answered.
	expectError(t, err, context.Canceled)
	node.next('w').released()
}

func TestOnlyACheckEndsASetInsideItsMargin(t *testing.T) {
	stalled := func() *TicketSet {
		set, err := NewMemoryClient().LockAll(background, []string{"a", "b"}, renewing)
		expectError(t, err, nil)
		stallBeforeRenewal(set.owned[1], longLease*21/30)
		return set
	}
	expectError(t, stalled().Err(), ErrLockLost)
	expect(t, stalled().Remaining(), 0)
	outcome, _ := stalled().Release(background)
	expect(t, outcome, Released)
	renewed := stalled()
	expectError(t, renewed.Renew(background), nil)
	expectError(t, renewed.Err(), nil)
}

func TestALossThatOnlyTheReleaseFindsIsReportedWithTheErrorOfTheWork(t *testing.T) {
	client := NewMemoryClient()
	err := client.WithLock(background, "k", options, func(context.Context, *Ticket) error {
		forceRelease(client.Client, "k")
		return errWork
	})
	expectError(t, err, errWork)
	expectError(t, err, ErrLockLost)
}
