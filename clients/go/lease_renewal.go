package ticketing

// This file renews a ticket's lease, automatically or when the program calls Renew. It also watches the ticket's key,
// to notice a release by force. The ticket's alarm drives the automatic parts, through scheduleCheck in lease.go.
//
// The lost signal tells the work to stop. It comes one margin before the lease ends, and the default margin is a third
// of the lease. So with a lease of 30 s, the signal comes 20 s after the last renewal. The next renewal is due after a
// third of those 20 s, which leaves two thirds to find a new leader. Renewal stops at a maximum hold, which is the
// caller's or the identity's limit on the whole time that a lock is held.

import (
	"context"
	"errors"
	"time"
)

const (
	// renewalPause is the pause before an automatic renewal is retried, after an error that was not a refusal.
	renewalPause = 100 * time.Millisecond
	// ticketWatchDelay is the time for which a ticket is held before it watches its key. Most are released earlier, and
	// a watch cannot be cancelled on the server.
	ticketWatchDelay = time.Second
)

// A renewal is the server's promise that a grant is held for at least lasts, counted from sentAt.
type renewal struct {
	sentAt reading
	lasts  time.Duration
}

// afterRenewal returns the grant with the start of its lease moved, so that the lease ends when the renewal does. If
// the lease is 30 s and the renewal promises only 10 s, the start is put 20 s before the renewal was sent. A renewal
// never shortens a lease.
func (g grant) afterRenewal(r renewal) grant {
	if since := r.sentAt.add(r.lasts - g.lease); since.after(g.since) {
		g.since = since
	}
	return g
}

// renewalInterval returns the time from the start of a lease to its renewal. It leaves time for two more tries before
// the lost signal.
func (g grant) renewalInterval() time.Duration {
	return (g.lease - g.margin) / 3
}

// Renew extends the lease to its full duration, under the same token. It is tried, on the next leader if necessary,
// until ctx or the lease ends. If the server refuses, the lock is lost and Renew returns Err. After any other error the
// lease is as it was. Near a maximum hold Renew succeeds without adding the full lease: see Remaining.
func (t *holding) Renew(ctx context.Context) error { return t.renew(ctx, byProgram) }

// A renewer is the party that asked for a renewal. It only decides which advice is logged after a loss.
type renewer int

const (
	byLibrary renewer = iota
	byProgram
)

// renew sends one renewal and applies its result. A refusal ends the ticket. Any other error leaves the lease as it
// was.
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
	// The ticket may have ended while the renewal was in flight. It then stays ended, whatever the reply.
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
	// The server grants less than was asked only at the identity's maximum hold.
	t.renewed, t.isCapped = t.renewed.afterRenewal(renewed), renewed.lasts < lease
	t.wasRenewedByHand = t.wasRenewedByHand || by == byProgram
	return nil
}

// maxHoldLeft returns the time until the caller's maximum hold, which is negative once that has passed. The caller has
// mu.
func (t *holding) maxHoldLeft() time.Duration {
	if t.maxHold == 0 {
		return Forever
	}
	return t.maxHold - readClocks().since(t.heldSince)
}

// isAtMaxHold reports whether the lease reaches a maximum hold, so that renewals add nothing. The caller has mu.
func (t *holding) isAtMaxHold() bool {
	// Either the server has shortened a renewal (isCapped), or the lease lasts until the end of the caller's maximum
	// hold. This reads no clock, so the result cannot waver when the lease and the hold end at almost the same moment.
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
	// Only an exclusive lock watches its key. If each of many holders watched, every change would send the whole list
	// to all of them.
	t.isWatchPending = t.grant.limit == 1
	// Nothing is due before firstCheck. scheduleCheck would be exact, but it reads the clocks several times, which
	// slows down a short block.
	firstCheck := shorter(ticketWatchDelay, t.grant.renewalInterval()-now.since(t.grant.since))
	if maxHold > 0 {
		firstCheck = shorter(firstCheck, maxHold-t.grant.margin)
	}
	t.check.set(now, firstCheck)
}

// watchIfDue starts the ticket's watch if that is due, so a ticket that is released early needs no goroutine. It
// returns the time until the watch is due, or Forever if there is nothing to wait for. The caller has mu.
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

// stopRenewing stops automatic renewal and the watch. The ticket stays valid until its lost signal is due.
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

// firstTryLeft returns the time until the first try to renew counts as failed. The lost signal waits that long. The
// caller has mu.
//
// Handles: a process that was paused past the default margin, on a healthy cluster. That margin is meant for renewals
// that get no reply, so one is tried first. The try gets at most half of the time that was left at its start, so that
// the work can still stop if it fails. A process that wakes with 6 s left of its lease thus tries for 3 s. Without a
// pause the try ends before the margin begins, and does not delay the signal.
func (t *holding) firstTryLeft(deadlineIn time.Duration) time.Duration {
	if !t.canRenew() {
		return 0
	}
	spent := time.Duration(0)
	if t.triedAt != (reading{}) {
		spent = readClocks().since(t.triedAt)
	}
	// spent+deadlineIn is the time that was left when the try began. The try also ends after one renewal interval.
	return shorter(t.grant.renewalInterval(), (spent+deadlineIn)/2) - spent
}

// renewIfDue starts an automatic renewal if one is due. It returns the time until one is due, or Forever if there is
// nothing to wait for. A renewal schedules the next check itself when it ends. The caller has mu.
func (t *holding) renewIfDue() time.Duration {
	if t.isRenewing || !t.canRenew() {
		return Forever
	}
	// This is the renewal interval, less the part of the lease that has passed.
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

// watchKey notices a forced release before the next renewal would. A watch may be outdated, so a missing token only
// triggers a renewal, whose reply decides.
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
		// If too many tickets are watching, try again after one lease. Any other error ends the watch, which is
		// optional.
		if err != errNoRoomToWatch {
			return
		}
	}
}
