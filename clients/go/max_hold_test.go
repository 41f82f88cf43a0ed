package ticketing

import (
	"testing"
	"time"
)

// tick is the unit of these tests, which age their tickets. A pause of the machine is shorter than half of it.
const tick = 24 * time.Second

func budgeted(lease, budget, maxHold time.Duration) Options {
	return Options{Wait: patience, Lease: lease * tick, Renew: true, WorkBudget: budget * tick, MaxHold: maxHold * tick}
}

// expectSignalIn ages a ticket to just before its lost signal, and then to that signal.
func expectSignalIn(t *testing.T, ticket *Ticket, left time.Duration, loss error) {
	t.Helper()
	age(ticket, left-tick/2)
	expectError(t, ticket.Err(), nil)
	age(ticket, tick/2)
	expectError(t, ticket.Err(), loss)
}

func TestTheCallersMaximumHoldLeavesOneBudgetForWork(t *testing.T) {
	for _, c := range []struct{ budget, maxHold, signal time.Duration }{{6, 8, 6}, {8, 8, 8}, {4, 8, 4}, {2, 8, 6}} {
		ticket, err := NewMemoryClient().Acquire(background, "k", budgeted(10, c.budget, c.maxHold))
		expectError(t, err, nil)
		expect(t, ticket.Remaining() <= c.maxHold*tick, true)
		expectSignalIn(t, ticket, c.signal*tick, ErrMaxHold)
	}
}

func TestTheIdentitysMaximumHoldLeavesOneBudgetForWork(t *testing.T) {
	for _, c := range []struct{ budget, signal time.Duration }{{6, 6}, {2, 6}, {7, 7}} {
		node := newScript(t, 4, make(chan received, 16))
		ticket := node.hold(newClient(t, Config{Addresses: []string{node.address}}), budgeted(8, c.budget, 0))
		// One renewal by hand, whose end the test can wait for.
		ticket.stopRenewing()
		age(ticket, 2*tick)
		renewed := start(func() (any, error) { return nil, ticket.Renew(background) })
		// It adds nothing, so the hold ends with the first lease.
		node.next('r').renewed(5 * tick)
		expectError(t, await(t, renewed).err, nil)
		expectSignalIn(t, ticket, (c.signal-2)*tick, ErrMaxHold)
	}
}

func TestAnUnrenewedLeaseKeepsItsMarginWithinTheFirstBudget(t *testing.T) {
	node, client := scripted(t)
	expectSignalIn(t, node.hold(client, budgeted(7, 6, 8)), 7*tick/2, ErrLeaseOver)
}

func TestTheBudgetOfASetCountsFromItsLastGrant(t *testing.T) {
	// The first key has been held for some time when the last one is granted.
	for _, waited := range []time.Duration{0, tick} {
		client := NewMemoryClient().Client
		set := &TicketSet{holdingSet: &holdingSet{lost: make(chan struct{}), ended: make(chan struct{})}}
		blocker, _ := client.Acquire(background, "k", Options{Lease: longLease})
		done := start(func() (any, error) {
			return nil, set.acquire(background, client, []string{"a", "k"}, budgeted(10, 6, 8))
		})
		awaitQueued(t, client, 1)
		first := set.owned[0]
		age(first, waited)
		_, _ = blocker.Release(background)
		expectError(t, await(t, done).err, nil)
		expectSignalIn(t, first, 6*tick, ErrMaxHold)
		expectError(t, set.Err(), ErrMaxHold)
	}
}
