package ticketing

// A release that reaches the server only after the lease has expired.

import (
	"errors"
	"testing"
	"time"
)

// releasesOfOneKey has each way to hold a key. It returns the ticket, and a release that reports whether the caller was
// told of a loss. Any other result than a loss or an unknown outcome fails the test.
var releasesOfOneKey = map[string]func(*script, *Client, Options) (*Ticket, func() bool){
	"block": func(node *script, client *Client, options Options) (*Ticket, func() bool) {
		b := enter(node.t, client, options, node.grantNext)
		return b.ticket, func() bool {
			close(b.leave)
			err := (<-b.done).err
			if err != nil && !errors.Is(err, ErrLockLost) {
				node.t.Errorf("got %v", err)
			}
			return err != nil
		}
	},
	"ticket": func(node *script, client *Client, options Options) (*Ticket, func() bool) {
		ticket := node.hold(client, options)
		return ticket, func() bool { return releaseFindsLoss(node.t, ticket) }
	},
	"election": func(node *script, client *Client, options Options) (*Ticket, func() bool) {
		go node.grantNext()
		term, err := client.Elect(background, "k", "me", options.Lease)
		expectError(node.t, err, nil)
		return term.Ticket, func() bool { return releaseFindsLoss(node.t, term.Ticket) }
	},
}

func releaseFindsLoss(t *testing.T, ticket *Ticket) bool {
	outcome, err := ticket.Release(background)
	if outcome != NotCurrent && outcome != Over {
		t.Errorf("got %v, %v", outcome, err)
	}
	return outcome == NotCurrent
}

func TestNotCurrentIsALossUnlessOnlyTheReleaseWasLate(t *testing.T) {
	for name, c := range map[string]struct {
		// work passes before the release starts, and delay before its reply arrives.
		work, delay, maxHold time.Duration
		isLost               bool
	}{
		"late":                         {delay: longLease},
		"late, with a maximum hold":    {delay: longLease, maxHold: longLease / 2},
		"forced":                       {isLost: true},
		"forced, after the signal":     {delay: longLease * 5 / 6, isLost: true},
		"forced, after a maximum hold": {delay: longLease * 3 / 4, maxHold: longLease / 2, isLost: true},
		"outlasted":                    {work: longLease, isLost: true},
	} {
		for way, hold := range releasesOfOneKey {
			c, hold := c, hold
			t.Run(name+"/"+way, func(t *testing.T) {
				node, client, log := logged(t)
				asked := Options{Wait: patience, Lease: longLease, Renew: true, MaxHold: c.maxHold}
				ticket, release := hold(node, client, asked)
				age(ticket, c.work)
				released := start(func() (bool, error) { return release(), nil })
				request := node.next('w')
				age(ticket, c.delay)
				request.withdrawn()
				expect(t, await(t, released).value, c.isLost)
				expect(t, log.count("a lock was lost") > 0, c.isLost)
			})
		}
	}
}

func TestARenewalMovesTheTimeFromWhichAReleaseIsLate(t *testing.T) {
	node, client := scripted(t)
	ticket := node.hold(client, Options{Wait: patience, Lease: longLease})
	age(ticket, longLease/2)
	renewed := start(func() (any, error) { return nil, ticket.Renew(background) })
	node.next('r').renewed(longLease)
	expectError(t, await(t, renewed).err, nil)
	// The first lease has expired when the reply arrives.
	ticket.mu.Lock()
	ticket.grant.since = ticket.grant.since.add(-longLease)
	ticket.mu.Unlock()
	released := releasing(ticket)
	node.next('w').withdrawn()
	expect(t, await(t, released), NotCurrent)
}

func TestEachKeyOfASetIsLateByItsOwnLease(t *testing.T) {
	// The lease of "a" expires during the release, and that of "b" does not.
	answers := map[ReleaseOutcome]func(received){Over: received.released, NotCurrent: received.withdrawn}
	for wanted, answerB := range answers {
		node, log := newScript(t, 4, make(chan received, 16)), &warnings{}
		client := newClient(t, Config{Addresses: []string{node.address}, Logger: log})
		locked := start(func() (*TicketSet, error) {
			return client.LockAll(background, []string{"a", "b"}, Options{Wait: patience, Lease: longLease})
		})
		node.next('a').grant(7)
		node.next('a').grant(8)
		set := await(t, locked).value
		released := start(func() (ReleaseOutcome, error) { return set.Release(background) })
		first, second := node.next('w'), node.next('w')
		requests := map[string]received{first.key: first, second.key: second}
		age(set.owned[0], longLease)
		requests["a"].withdrawn()
		answerB(requests["b"])
		expect(t, await(t, released).value, wanted)
		expect(t, log.count("lost [key a"), 0)
		expect(t, log.count("lost [key b") > 0, wanted == NotCurrent)
	}
}

func TestARepeatedReleaseThatIsLateIsNoLoss(t *testing.T) {
	node, client := scripted(t)
	ticket := node.hold(client, options)
	failed := start(func() (ReleaseOutcome, error) { return ticket.Release(background) })
	node.next('w').refuse(causeLimit)
	expectError(t, await(t, failed).err, ErrBusy)
	age(ticket, options.Lease)
	repeated := releasing(ticket)
	node.next('w').withdrawn()
	expect(t, await(t, repeated), Over)
}

func TestAFinishThatIsRefusedAfterTheLeaseIsALoss(t *testing.T) {
	node, client := scripted(t)
	j := startJob(background, client, longRun)
	ticket := node.beginJob(j)
	close(j.leave)
	finish := node.next('u')
	age(ticket, longLease)
	finish.refuse(causeEnded)
	node.next('w').withdrawn()
	err := await(t, j.done).err
	expectError(t, err, ErrLockLost)
	expectError(t, err, ErrNotRecorded)
}
