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

// afterRenewal returns the grant after a renewal, which never shortens a lease.
func (g grant) afterRenewal(r renewal) grant {
	if since := r.sentAt.add(r.lasts - g.lease); since.after(g.since) {
		g.since = since
	}
	return g
}

// renewalInterval leaves time for two more tries before the lost signal.
func (g grant) renewalInterval() time.Duration {
	return (g.lease - g.margin) / 3
}

// Renew extends the lease to its full duration, under the same token. It is tried, on the next leader if necessary,
// until ctx or the lease ends. If the server refuses, the lock is lost and Renew returns Err. After any other error the
// lease is as it was. Near a maximum hold Renew succeeds without adding the full lease: see Remaining.
func (t *holding) Renew(ctx context.Context) error { return t.renew(ctx, byProgram) }

// A renewer is who asked for a renewal.
type renewer int

const (
	byLibrary renewer = iota
	byProgram
)

func (t *holding) renew(ctx context.Context, by renewer) error {
	t.mu.Lock()
	// The server need not keep the lock beyond the maximum hold.
	lease := wholeSeconds(shorter(t.grant.lease, t.maxHoldLeft()))
	left := t.remaining()
	t.mu.Unlock()
	var renewed renewal
	var err error
	if left > 0 {
		renewed, err = t.client.backend.renew(ctx, t.grant, lease, time.Now().Add(left))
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
	t.renewed, t.isCapped = t.renewed.afterRenewal(renewed), renewed.lasts < lease
	t.wasRenewedByHand = t.wasRenewedByHand || by == byProgram
	return nil
}

// maxHoldLeft is negative after the caller's maximum hold. The caller has mu.
func (t *holding) maxHoldLeft() time.Duration {
	if t.maxHold == 0 {
		return Forever
	}
	return t.maxHold - readClocks().since(t.heldSince)
}

// isAtMaxHold reports whether the lease reaches a maximum hold, so that renewals add nothing. The caller has mu.
func (t *holding) isAtMaxHold() bool {
	// This reads no clock, so the result cannot waver when the lease and the hold end at almost the same moment.
	return t.isCapped || t.maxHold > 0 && t.renewed.since.since(t.heldSince)+t.grant.lease >= t.maxHold
}

// startRenewing starts automatic renewal. The maximum hold and the work budget count from now.
func (t *holding) startRenewing(maxHold time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := readClocks()
	t.maxHold, t.heldSince, t.workSince = maxHold, now, now
	if isClosed(t.ended) {
		return
	}
	t.renewals, t.stopRenewals = context.WithCancel(context.Background())
	// If each of many holders watched, each change would send all of them to all of them.
	t.isWatchPending = t.grant.limit == 1
	// Nothing is due before this. scheduleCheck would be exact, but its readings of the clocks slow down a short block.
	firstCheck := shorter(ticketWatchDelay, t.grant.renewalInterval()-now.since(t.grant.since))
	if maxHold > 0 {
		firstCheck = shorter(firstCheck, maxHold-t.grant.margin)
	}
	t.check.set(now, firstCheck)
}

// watchIfDue starts the ticket's watch, or returns the time until that is due. So a ticket that is released early needs no
// goroutine. The caller has mu.
func (t *holding) watchIfDue() time.Duration {
	if !t.isWatchPending {
		return Forever
	}
	if dueIn := ticketWatchDelay - readClocks().since(t.heldSince); dueIn > 0 {
		return dueIn
	}
	t.isWatchPending = false
	go t.watchKey(t.renewals)
	return Forever
}

func (t *holding) stopRenewing() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stopRenewals != nil {
		t.stopRenewals()
	}
}

// canRenew reports whether an automatic renewal could extend the lease. The caller has mu.
func (t *holding) canRenew() bool {
	return t.renewals != nil && t.renewals.Err() == nil && !t.isAtMaxHold()
}

// firstTryLeft returns the time until the first try to renew counts as failed. The caller has mu.
//
// Handles: a process that was paused past the default margin, on a healthy cluster. That margin is for renewals that go
// unanswered, so one is tried first. It gets at most half of the time that was left at its start, so that work which is cut
// off can still stop. Without a pause the try ends before the margin begins, and does not delay the signal.
func (t *holding) firstTryLeft(deadlineIn time.Duration) time.Duration {
	if !t.canRenew() {
		return 0
	}
	spent := time.Duration(0)
	if t.triedAt != (reading{}) {
		spent = readClocks().since(t.triedAt)
	}
	return shorter(t.grant.renewalInterval(), (spent+deadlineIn)/2) - spent
}

// renewIfDue starts an automatic renewal, or returns the time until one is due. The caller has mu.
func (t *holding) renewIfDue() time.Duration {
	if t.isRenewing || !t.canRenew() {
		return Forever
	}
	if dueIn := t.renewed.endsIn() - t.grant.lease + t.grant.renewalInterval(); dueIn > 0 {
		return dueIn
	}
	if t.isRenewing = true; t.triedAt == (reading{}) {
		t.triedAt = readClocks()
	}
	go func() {
		err := t.renew(t.renewals, byLibrary)
		if err == ErrClosed {
			t.stopRenewing()
		} else if err != nil {
			sleep(renewalPause, t.ended, nil)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.isRenewing = false; err == nil {
			t.triedAt = reading{}
		}
		t.scheduleCheck()
	}()
	return Forever
}

// watchKey learns of a forced release before the next renewal would. A watch may be outdated, so a missing token only
// triggers a renewal, whose answer decides.
func (t *holding) watchKey(ctx context.Context) {
	for ; ctx.Err() == nil; sleep(t.grant.lease, ctx.Done(), nil) {
		err := t.client.followHolders(ctx, poll{key: t.grant.key, isForTicket: true}, func(holders []Holder) {
			for _, holder := range holders {
				if holder.Token == t.grant.token {
					return
				}
			}
			// The ticket records a refusal, and automatic renewal retries after any other error.
			_ = t.renew(ctx, byLibrary)
		})
		if err != errNoRoomToWatch {
			return
		}
	}
}
