package ticketing

// This file acquires several keys as one set. Each key has its own ticket, with its own lease and renewals (lease.go).
// The set adds one lost signal for all of them, which is the channel that Done returns.

import (
	"context"
	"fmt"
	"runtime"
	"sort"
	"sync"
	"time"
)

// KeysMax is the maximum number of keys that LockAll takes.
const KeysMax = 16

// A TicketSet is several locks that are held together. It is lost when any of them is; the others are then no longer
// renewed. Its methods can be called from any goroutine.
type TicketSet struct {
	// Goroutines refer only to the holdingSet, so a set that the program has dropped can be garbage collected.
	*holdingSet
	// owned keeps the tickets alive for as long as the set is. A ticket that is collected without a release logs a
	// warning.
	owned []*Ticket
}

// A holdingSet is the state behind a TicketSet.
type holdingSet struct {
	contexts contexts
	// lost is closed when any ticket is lost. ended is closed then too, or when the set is released.
	lost  chan struct{}
	ended chan struct{}

	mu sync.Mutex
	// tickets does not change once LockAll has returned.
	tickets []*holding
	// loss is the first loss, with its key.
	loss error
}

// LockAll acquires all keys, or none. It takes them in order of their bytes under one deadline, so callers that name
// them in different orders cannot deadlock. It renews the earlier keys while it waits, and if one of those is lost
// meanwhile, it fails with the reason of the loss. MaxHold counts from each key's own grant, and WorkBudget from the last one.
//
// Like Acquire, LockAll needs options.Lease, and the set that it returns is renewed only with options.Renew. The caller
// must release the set.
func (c *Client) LockAll(ctx context.Context, keys []string, options Options) (*TicketSet, error) {
	keys, err := sortedKeys(keys, options)
	if err != nil {
		return nil, err
	}
	// Close ends this call, and must wait for the releases of the earlier keys.
	defer c.backend.delayClose()()
	set := &TicketSet{holdingSet: &holdingSet{lost: make(chan struct{}), ended: make(chan struct{})}}
	if err := set.acquire(ctx, c, keys, options); err != nil {
		// A release that fails is logged, and the lease ends the lock.
		_, _ = set.Release(ctx)
		return nil, err
	}
	return set, nil
}

// sortedKeys checks the keys and the options, and returns the distinct keys in the order in which they are acquired.
func sortedKeys(keys []string, options Options) ([]string, error) {
	var sorted []string
	seen := map[string]bool{}
	for _, key := range keys {
		if err := options.check(key); err != nil {
			return nil, err
		}
		if !seen[key] {
			seen[key] = true
			sorted = append(sorted, key)
		}
	}
	if len(sorted) < 1 || len(sorted) > KeysMax {
		return nil, fmt.Errorf("%w: 1 to %d different keys are needed, not %d", ErrInvalidInput, KeysMax, len(sorted))
	}
	sort.Strings(sorted)
	return sorted, nil
}

// acquire acquires the keys one after another, under one deadline. After an error, the caller releases those that are
// in the set.
func (s *TicketSet) acquire(ctx context.Context, client *Client, keys []string, options Options) error {
	r := options.request("")
	if len(keys) > 1 {
		// The earlier keys must be renewed during the wait for the later ones, and an older server cannot do that.
		r.needsLevel4 = true
	}
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	// The loss of an earlier key ends the wait for the next one.
	untilLost := s.Context(waiting)
	for index, key := range keys {
		r.key = key
		if !time.Now().Before(r.deadline) {
			// The wait is used up, but the other keys may be free.
			r.isTry, r.deadline = true, time.Now().Add(tryTimeout)
		}
		ticket, err := client.acquire(untilLost, r)
		if err == nil {
			// Even without Renew, a key is renewed while later keys are awaited.
			if options.Renew || index < len(keys)-1 {
				ticket.startRenewing(options.MaxHold)
			}
			s.owned = append(s.owned, ticket)
			s.add(ticket.holding)
		}
		if loss := s.signalled(); loss != nil {
			return loss
		}
		if err != nil {
			return err
		}
	}
	for _, ticket := range s.tickets {
		// The work begins only now, however long the earlier keys have been held.
		ticket.restartBudget()
		if !options.Renew {
			ticket.stopRenewing()
		}
	}
	// An earlier key may have used a third of its lease since its last renewal. If that leaves less than the work
	// budget, renew all keys once.
	if budget := options.WorkBudget; budget > 0 && s.Remaining() < budget {
		if s.renew(ctx, byLibrary) != nil || s.Remaining() < budget {
			return ErrInsufficientLease
		}
	}
	return nil
}

// add adds a ticket to the set, and starts a goroutine that passes the ticket's lost signal on to the set.
func (s *holdingSet) add(ticket *holding) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tickets = append(s.tickets, ticket)
	go func() {
		select {
		case <-ticket.Done():
			_ = s.signalled()
		case <-s.ended:
		}
	}()
}

// Tokens returns the fencing token of each key.
func (s *holdingSet) Tokens() map[string]uint64 {
	tokens := map[string]uint64{}
	for _, ticket := range s.tickets {
		tokens[ticket.Key()] = ticket.Token()
	}
	return tokens
}

// Slots returns the slot of each key that has one. See Ticket.Slot.
func (s *holdingSet) Slots() map[string]int {
	slots := map[string]int{}
	for _, ticket := range s.tickets {
		if slot, ok := ticket.Slot(); ok {
			slots[ticket.Key()] = slot
		}
	}
	return slots
}

// Remaining returns the time for which all locks are surely still held.
func (s *holdingSet) Remaining() time.Duration {
	left := Forever
	for _, ticket := range s.tickets {
		left = shorter(left, ticket.Remaining())
	}
	return left
}

// Done returns a channel that is closed when any lock is lost. It stays open if the set is released before.
func (s *holdingSet) Done() <-chan struct{} { return s.lost }

// Err checks each lock for a loss, as Ticket.Err does. The error names the first key that was lost, and matches its reason.
func (s *holdingSet) Err() error { return s.firstLoss((*holding).Err) }

// signalled is Err for the library's own checks. The two differ after a pause of the process: Err reports a loss at
// once if the lost signal is overdue. With the default work budget, signalled first lets one renewal be tried, as Done
// does.
func (s *holdingSet) signalled() error { return s.firstLoss((*holding).signalled) }

// firstLoss checks each ticket with lossOf, and returns the set's loss or nil. The first loss ends the set, and stops
// the renewal of all its tickets.
func (s *holdingSet) firstLoss(lossOf func(*holding) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ticket := range s.tickets {
		if loss := lossOf(ticket); loss != nil && !isClosed(s.ended) {
			s.loss = fmt.Errorf("%s: %w", ticket.Key(), loss)
			close(s.lost)
			s.end()
			for _, other := range s.tickets {
				other.stopRenewing()
			}
		}
	}
	return s.loss
}

// end closes ended and cancels the set's contexts, unless that was done already. The caller has mu.
func (s *holdingSet) end() {
	if isClosed(s.ended) {
		return
	}
	close(s.ended)
	s.contexts.cancel(s.loss)
}

// Context returns a context that is cancelled when any lock is lost, or the set is released. See Ticket.Context.
func (s *holdingSet) Context(parent context.Context) context.Context {
	return s.contexts.until(parent, s.ended, s.Err)
}

// Renew renews each lock, and stops at the first error. See Ticket.Renew.
func (s *holdingSet) Renew(ctx context.Context) error { return s.renew(ctx, byProgram) }

func (s *holdingSet) renew(ctx context.Context, by renewer) error {
	if loss := s.signalled(); loss != nil {
		return loss
	}
	for _, ticket := range s.tickets {
		if err := ticket.renew(ctx, by); err != nil {
			return fmt.Errorf("%s: %w", ticket.Key(), err)
		}
	}
	return nil
}

// Release releases all locks, as Ticket.Release does. The outcome is Released only if each was held until then. Further
// calls return the same outcome.
func (s *TicketSet) Release(ctx context.Context) (ReleaseOutcome, error) {
	defer runtime.KeepAlive(s)
	// Record a loss that was due before this moment, so that the release cannot hide it.
	_ = s.signalled()
	s.mu.Lock()
	s.end()
	s.mu.Unlock()
	releases := make([]*pendingRelease, len(s.tickets))
	for index, ticket := range s.tickets {
		releases[index], _ = ticket.releaseOnce()
	}
	awaitBriefly(ctx, releases...)
	// NotCurrent is worse than Over, which is worse than Released.
	worst := Released
	var failure error
	for _, release := range releases {
		if outcome, err := release.wait(ctx); err != nil {
			failure = err
		} else if outcome != Released && worst != NotCurrent {
			worst = outcome
		}
	}
	// A known loss matters more than a release that failed.
	if failure != nil && s.Err() == nil {
		return 0, failure
	}
	return worst, nil
}
