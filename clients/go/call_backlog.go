package ticketing

// This file keeps the backlog: the releases and withdrawals of calls with Retry that got no reply in their first 5 s. A
// withdrawal asks the leader to end whatever a failed acquire call holds or waits for. It names the call by its claim,
// a random secret. runRelease adds these requests, and background goroutines repeat them until a leader replies.

import (
	"context"
	"time"
)

const (
	// backlogTimeout is the time for which a request is repeated. It is well above the longest lease, because leases do
	// not count the time without a leader.
	backlogTimeout = 10 * time.Minute
	// backlogMax is the maximum number of waiting requests: as many as the locks that a cluster can hold.
	backlogMax = 65_536
	// backlogInFlightMax is the maximum number of requests in flight. A server accepts 512 releases and renewals at a
	// time, and the backlog must leave room for the renewals.
	backlogInFlightMax = 64
)

// A backlog has the requests that wait to be repeated. The lock mu of the connections guards it.
//
// Handles: a key that stays locked for the rest of its lease, because its holder finished during an outage. Each
// request names its call's claim, so however late it arrives, it cannot end another call's grant.
//
// Sticky locks and runs do not use the backlog, because a late release could overtake the step that records a run of
// Once. That step needs the grant, so the record would be lost. Close does not wait for the backlog's replies.
type backlog struct {
	waiting []backlogEntry
	// senders counts the goroutines that run drainBacklog. Each has one request in flight.
	senders int
}

type backlogEntry struct {
	query
	deadline time.Time
}

// addToBacklog adds a release or withdrawal that has failed. It returns false if the request is not going to be
// repeated.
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

// drainBacklog runs the waiting requests one at a time, until none is left or the client closes.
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

// wasBacklogged reports whether a request in the backlog may have ended the claim's grant.
func (c *connections) wasBacklogged(claim *claim) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return claim.wasBacklogged
}
