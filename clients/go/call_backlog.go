package ticketing

import (
	"context"
	"time"
)

const (
	// backlogTimeout is the time for which a request continues. It is well above the longest lease, because leases do not
	// count the time without a leader.
	backlogTimeout = 10 * time.Minute
	// backlogMax is the maximum number of waiting requests: as many as the locks that a cluster can hold.
	backlogMax = 65_536
	// backlogInFlightMax is the maximum number in flight. Renewals share the server's 512 places with them.
	backlogInFlightMax = 64
)

// A backlog has the releases and withdrawals of calls with Retry that got no answer in their 5 s. The lock mu of the
// connections guards it.
//
// It handles a key that stays locked for the rest of its lease, because its holder finished during an outage. The request
// is repeated until a leader answers. It names the call's claim, so however late it arrives, it cannot end another call's
// grant.
//
// Sticky locks and runs stay out: a late release could overtake a finish, and cost the record. Close does not wait for
// an answer to the backlog.
type backlog struct {
	waiting []backlogEntry
	senders int
}

type backlogEntry struct {
	query
	deadline time.Time
}

// addToBacklog takes a release or withdrawal that has failed, and reports whether it continues.
func (c *connections) addToBacklog(q query) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if q.claim == nil || !q.claim.mayUseBacklog || c.isClosing || len(c.backlog.waiting) >= backlogMax {
		return false
	}
	q.claim.wasBacklogged = true
	c.backlog.waiting = append(c.backlog.waiting, backlogEntry{q, time.Now().Add(backlogTimeout)})
	if c.backlog.senders < backlogInFlightMax {
		c.backlog.senders++
		c.tasks.Add(1)
		go c.drainBacklog()
	}
	return true
}

func (c *connections) drainBacklog() {
	defer c.tasks.Done()
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.backlog.waiting) > 0 && !c.isClosing {
		next := c.backlog.waiting[0]
		c.backlog.waiting = c.backlog.waiting[1:]
		c.mu.Unlock()
		if _, err := c.runQuery(context.Background(), next.deadline, next.query); err != nil && err != ErrClosed {
			_ = c.releaseFailed(next.key, err)
		}
		c.mu.Lock()
	}
	c.backlog.waiting = nil
	c.backlog.senders--
}

// wasBacklogged reports whether the backlog may have ended the claim's grant.
func (c *connections) wasBacklogged(claim *claim) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return claim.wasBacklogged
}
