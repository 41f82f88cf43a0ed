package ticketing

import (
	"context"
	"errors"
	"time"
)

const (
	// renewalPause is the time before an automatic renewal that failed without a refusal is tried again.
	renewalPause = 100 * time.Millisecond
	// ticketWatchDelay is the time for which a ticket is held before it watches its key. Most are released earlier, and
	// a watch cannot be cancelled on the server.
	ticketWatchDelay = time.Second
)

// A renewal is the server's promise that a grant lasts at least so long after sentAt.
type renewal struct {
	sentAt reading
	lasts  time.Duration
}

// Renew extends the lease to its full duration, under the same token. It is tried, on the next leader if necessary,
// until ctx or the lease ends. If the server refuses, the lock is lost and Renew returns Err. After any other error the
// lease is as it was. At the identity's maximum hold Renew succeeds without adding the full lease: see Remaining.
func (t *Ticket) Renew(ctx context.Context) error {
	left := t.Remaining()
	var renewed renewal
	var err error
	if left > 0 {
		renewed, err = t.backend.renew(ctx, t.grant, time.Now().Add(left))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	// A ticket that has ended stays so, whatever the answer.
	if t.remaining() > 0 && errors.Is(err, ErrRenewalRefused) {
		t.end(err)
	}
	switch {
	case t.loss != nil:
		return t.loss
	case isClosed(t.ended):
		return ErrReleased
	case err != nil:
		return err
	}
	if since := renewed.sentAt.add(renewed.lasts - t.grant.lease); since.after(t.since) {
		t.since = since
	}
	t.isCapped = renewed.lasts < t.grant.lease
	return nil
}

// isAtMaxHold reports whether automatic renewal is over. The caller has mu.
func (t *Ticket) isAtMaxHold() bool {
	return t.isCapped || t.maxHold > 0 && readClocks().since(t.heldSince) >= t.maxHold
}

// startRenewing starts automatic renewal, or gives it another maximum hold, which counts from now.
func (t *Ticket) startRenewing(maxHold time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.maxHold, t.heldSince = maxHold, readClocks()
	if t.stopRenewals != nil || isClosed(t.ended) {
		return
	}
	var ctx context.Context
	ctx, t.stopRenewals = context.WithCancel(context.Background())
	go t.keepRenewed(ctx)
	// If each of many holders watched, each change would send all of them to all of them.
	if t.grant.isExclusive {
		go t.watchKey(ctx)
	}
}

func (t *Ticket) stopRenewing() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stopRenewals != nil {
		t.stopRenewals()
	}
}

// keepRenewed renews whenever a third of the lease has passed, until ctx ends or the maximum hold is reached.
func (t *Ticket) keepRenewed(ctx context.Context) {
	for ctx.Err() == nil {
		t.mu.Lock()
		dueIn, isOver := t.remaining()-t.grant.lease*2/3, t.isAtMaxHold()
		t.mu.Unlock()
		if isOver {
			return
		}
		if dueIn > 0 {
			sleep(shorter(dueIn, leaseCheckInterval), ctx.Done(), t.grant.expired)
		} else if err := t.Renew(ctx); err == ErrClosed {
			return
		} else if err != nil {
			sleep(renewalPause, ctx.Done(), nil)
		}
	}
}

// watchKey learns of a forced release before the next renewal would. A watch may be outdated, so a missing token only
// triggers a renewal, whose answer decides.
func (t *Ticket) watchKey(ctx context.Context) {
	for delay := ticketWatchDelay; ; delay = t.grant.lease {
		if sleep(delay, ctx.Done(), nil); t.Remaining() == 0 {
			return
		}
		err := followHolders(ctx, t.backend, poll{key: t.grant.key, isForTicket: true}, func(holders []Holder) {
			for _, holder := range holders {
				if holder.Token == t.grant.token {
					return
				}
			}
			// The ticket records a refusal, and keepRenewed retries after any other error.
			_ = t.Renew(ctx)
		})
		if err != errNoRoomToWatch {
			return
		}
	}
}
