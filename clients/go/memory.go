package ticketing

import (
	"context"
	"sync"
	"time"
)

// A MemoryClient is a Client with a lock table of its own, for testing programs that use locks. It is a real client
// in everything but the network. Leases expire in real time, or when the test calls Expire.
type MemoryClient struct {
	*Client
	table *memoryTable
}

// NewMemoryClient returns a client in which no lock is held.
func NewMemoryClient() *MemoryClient {
	table := &memoryTable{held: map[string]grant{}, queues: map[string][]uint64{}, changed: make(chan struct{})}
	return &MemoryClient{Client: &Client{backend: table}, table: table}
}

// Expire ends the lease on key now, as if its time had passed. It reports whether the lock was held.
func (c *MemoryClient) Expire(key string) bool {
	t := c.table
	t.mu.Lock()
	defer t.mu.Unlock()
	holder := t.held[key]
	if holder.remaining() == 0 {
		return false
	}
	close(holder.expired)
	t.notify()
	return true
}

// A memoryTable is the backend of a MemoryClient. It serves the waiters of a key in the order of their arrival.
type memoryTable struct {
	mu     sync.Mutex
	held   map[string]grant
	queues map[string][]uint64
	// changed is closed, and replaced, when a waiter may be able to continue.
	changed  chan struct{}
	waiters  uint64
	tokens   uint64
	isClosed bool
}

func (t *memoryTable) acquire(ctx context.Context, key string, wait, lease time.Duration) (grant, error) {
	deadline := time.Now().Add(wait)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waiters++
	waiter := t.waiters
	t.queues[key] = append(t.queues[key], waiter)
	defer t.leave(key, waiter)
	for {
		heldFor, pause := t.held[key].remaining(), time.Until(deadline)
		switch {
		case t.isClosed:
			return grant{}, ErrClosed
		case ctx.Err() != nil:
			return grant{}, ctx.Err()
		case heldFor == 0 && t.queues[key][0] == waiter:
			t.tokens++
			t.held[key] = grant{key, t.tokens, lease, readClocks(), make(chan struct{})}
			return t.held[key], nil
		case pause <= 0:
			return grant{}, ErrTimeout
		case heldFor > 0 && heldFor < pause:
			pause = heldFor
		}
		changed := t.changed
		t.mu.Unlock()
		sleep(pause, changed, ctx.Done())
		t.mu.Lock()
	}
}

func (t *memoryTable) leave(key string, waiter uint64) {
	var others []uint64
	for _, other := range t.queues[key] {
		if other != waiter {
			others = append(others, other)
		}
	}
	t.queues[key] = others
	t.notify()
}

func (t *memoryTable) release(key string, token uint64) *pendingRelease {
	t.mu.Lock()
	defer t.mu.Unlock()
	release := &pendingRelease{done: make(chan struct{}), outcome: NotCurrent}
	close(release.done)
	if holder := t.held[key]; t.isClosed {
		release.outcome, release.err = 0, ErrClosed
	} else if holder.token == token && holder.remaining() > 0 {
		release.outcome = Released
		delete(t.held, key)
		t.notify()
	}
	return release
}

func (t *memoryTable) waitReady(context.Context) error {
	return t.release(probeKey, 0).err
}

func (t *memoryTable) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isClosed = true
	t.notify()
}

func (t *memoryTable) notify() {
	close(t.changed)
	t.changed = make(chan struct{})
}
