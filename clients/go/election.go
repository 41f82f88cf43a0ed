package ticketing

// This file builds leader election on locks. An election is a key, a candidate is a waiter, and the leader is the
// holder of an exclusive lock that is renewed. "Leader" here means the program's leader, not that of the Ticketing
// cluster.

import (
	"context"
	"time"
)

// A Leadership is an election that was won: an exclusive lock that renews itself until Resign. Its Done is closed when it
// is lost, and by Resign.
type Leadership struct {
	*Ticket
}

// A LeaderUpdate has the leader of an election, which is nil while there is none, or the error that ends a watch.
type LeaderUpdate struct {
	Leader *Holder
	Err    error
}

// Elect waits until this candidate leads the election key, or until ctx ends. Candidates queue like other waiters, and keep
// waiting through an outage. The label tells others who leads, for example by its address.
//
// The Leadership is one term, which is renewed until Resign. ctx limits only the wait, and does not end the term. Close does
// not resign either. So at a shutdown, stop the leader's work and call Resign, or the successor must wait for the lease.
//
// The lease is how soon a dead leader is replaced. Choose one that outlasts a failover of the cluster, such as 10 s.
// With 10 s, the term is lost once 6.7 s have passed since the last renewal: Done is closed, the contexts are cancelled,
// and the work has 3.3 s to stop before a successor can start. An outage of a few seconds can thus end a term, and a lost
// term never resumes. So call Elect in a loop.
func (c *Client) Elect(ctx context.Context, key, label string, lease time.Duration) (*Leadership, error) {
	options := Options{Wait: Forever, Lease: lease, Label: label, Renew: true, Retry: true}
	for {
		ticket, err := c.Acquire(ctx, key, options)
		if err == nil {
			ticket.isLeadership = true
			return &Leadership{ticket}, nil
		}
		// A candidate that was paused as its grant arrived has given the grant back, and queues again.
		if err != ErrInsufficientLease {
			return nil, err
		}
	}
}

// Resign ends the leadership, and lets the next candidate take over. It first closes Done and cancels the contexts, so
// that the leader's work stops; Err is then ErrReleased. Otherwise it works like the Release of a Ticket.
func (l *Leadership) Resign(ctx context.Context) error {
	_, err := l.Release(ctx)
	return err
}

// Leader returns the leader of an election, or nil if there is none. Like Holders, it may be outdated.
func (c *Client) Leader(ctx context.Context, key string) (*Holder, error) {
	holders, err := c.Holders(ctx, key)
	return first(holders), err
}

// WatchLeader sends the current leader of an election, and then each change. It works like Watch.
func (c *Client) WatchLeader(ctx context.Context, key string) <-chan LeaderUpdate {
	// Send an update only when the leader's token changes. Token 0 stands for no leader.
	hasSent, sentToken := false, uint64(0)
	return stream(ctx, c, key, func(holders []Holder, err error) (LeaderUpdate, bool) {
		leader, token := first(holders), uint64(0)
		if leader != nil {
			token = leader.Token
		}
		isNews := !hasSent || token != sentToken || err != nil
		hasSent, sentToken = true, token
		return LeaderUpdate{leader, err}, isNews
	})
}

func first(holders []Holder) *Holder {
	if len(holders) == 0 {
		return nil
	}
	return &holders[0]
}
