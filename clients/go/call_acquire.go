package ticketing

// This file runs one acquire call against real servers. The call draws a claim, which is a random secret, and makes
// attempts under it (call_attempt.go) until one is granted or a failure is final. An attempt is open if it was sent and
// no reply has refused it. If the call fails with an open attempt, it withdraws the claim: it asks the leader to end
// whatever the claim holds or waits for.

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand"
	"time"
)

// A claim is the random secret that all attempts of one call share. The lock mu of the connections guards its state.
//
// Handles: a grant whose reply was lost. A later attempt replaces such a grant, and a call that ends without a ticket
// withdraws it. So the grant of an earlier attempt is never used, and never released by its token.
type claim struct {
	id  claimID
	key string
	// attempts counts the attempts that were sent. Each carries its number, so the leader knows which is the latest.
	attempts uint32
	// openAttempts counts the attempts that may hold the key or wait for it: all except those that a server refused.
	openAttempts int
	// isUnwanted is true once the call has ended without a ticket. A grant that arrives then is given back.
	isUnwanted bool
	// isWithdrawing is true while a withdrawal is in progress, so that no second one starts.
	isWithdrawing bool
	// mayUseBacklog is true if a release or withdrawal that gets no reply continues in the backlog, which repeats it in
	// the background (call_backlog.go).
	mayUseBacklog bool
	// wasBacklogged is true once a release or withdrawal has been added to the backlog.
	wasBacklogged bool
}

// acquire runs one call. If it returns an error, any grant that the call may have got is ended in the background. The
// exception is a grant from an old server, at protocol level 1, whose reply was lost: that has no claim, and stays
// until its lease expires.
func (c *connections) acquire(ctx context.Context, r request) (grant, error) {
	// The backlog is for calls with Retry, except those for a sticky lock (r.holder) or for Once (r.isJob).
	claim := &claim{key: r.key, mayUseBacklog: r.retries && r.holder == "" && !r.isJob}
	if _, err := rand.Read(claim.id[:]); err != nil {
		return grant{}, fmt.Errorf("no random bytes for a claim: %w", err)
	}
	defer c.delayClose()()
	defer c.use()()
	granted, err := c.makeAttempts(ctx, r, claim)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil && ctx.Err() != nil:
		// The grant arrived as the call was cancelled. It is held until it has been given back, so the error is not
		// definitive.
		c.giveBack(granted)
		return grant{}, &causedError{ErrIndeterminate, ctx.Err()}
	case err == nil && c.isClosing:
		c.giveBack(granted)
		return grant{}, &causedError{ErrIndeterminate, ErrClosed}
	case err == nil:
		return granted, nil
	}
	c.withdraw(claim)
	return grant{}, err
}

// makeAttempts makes attempts until one is granted, an error is final, or the call's deadline has passed. If a node
// refuses the session while the call has time left, the call makes another attempt, even without Retry. After a lost
// connection or a busy server, only a call with Retry continues.
func (c *connections) makeAttempts(ctx context.Context, r request, claim *claim) (grant, error) {
	// wasQueued is true once an attempt has waited in a leader's queue. isLost is true if an attempt without the claim
	// may have been granted. No later reply tells what became of such an attempt.
	wasQueued, isLost := false, false
	// failed turns the last error into the call's error, which must also be true of the earlier attempts.
	failed := func(err error) (grant, error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		// These errors hold for the open attempts too. A timeout from the leader proves that the claim does not hold
		// the key, and a forbidden or invalid call fails in each of its attempts. If a sticky lock's name already holds
		// the key, the call continues by name, and the claim is withdrawn.
		isFinal := err == ErrTimeout || err == ErrForbidden || err == errHeldByName || errors.Is(err, ErrInvalidInput)
		// The outcome is unknown if an attempt may still hold the key. An error that promises that nothing is held
		// (IsDefinitive) would then be false.
		isUnknown := isLost || claim.openAttempts > 0 && !isFinal
		if isUnknown && IsDefinitive(err) {
			return grant{}, unknownOutcome(err)
		}
		if wasQueued && isUnserved(err) {
			// No leader is available now, but the wait in a leader's queue showed that others held the lock.
			return grant{}, ErrTimeout
		}
		return grant{}, err
	}
	// A try is a call with a Wait of 0. Even with Retry, it waits neither for a busy server nor for new credentials.
	waitsAndRetries := r.retries && !r.isTry
	for refusals := 0; ; {
		session, err := c.route(ctx, r.deadline, need{isLevel4: r.needsLevel4, awaitsCredentials: waitsAndRetries})
		if err != nil {
			return failed(err)
		}
		granted, isClaimed, err := session.runAttempt(ctx, r, claim)
		switch {
		case err == nil:
			return granted, nil
		case err == errRefused || err == errRepeat:
			// Either the attempt was not executed, because its session was refused or had already ended (errRefused).
			// Or another node now leads, or the call's wait is longer than one request's (errRepeat).
			continue
		case err == errRefusedInQueue:
			// The attempt had waited in a leader's queue, and was dropped without a grant. Make another attempt if
			// there is time left. Otherwise the call has timed out.
			wasQueued, err = true, ErrTimeout
		case waitsAndRetries && err == ErrAuth:
			// The auth token may have been changed on the servers, with the new one still to be read from its file.
			// route waits for that, unless the credentials have never worked.
		case r.retries && err == ErrIndeterminate:
			// The attempt may have been granted. Under a claim, the next attempt replaces that grant.
			isLost = isLost || !isClaimed
		case waitsAndRetries && isPassing(err):
			// The server is busy, so back off.
			refusals++
			sleep(shorter(pause(refusals, mathrand.Float64()), time.Until(r.deadline)), ctx.Done(), c.closing)
		default:
			return failed(err)
		}
		if !time.Now().Before(r.deadline) {
			return failed(err)
		}
	}
}

// unknownOutcome returns the error of a call in which an earlier request may have been executed. The result must not
// match an error which promises that nothing is held. So it keeps only the text of last, unless last is a cancellation
// or ErrClosed.
func unknownOutcome(last error) error {
	if last == context.Canceled || last == context.DeadlineExceeded || last == ErrClosed {
		return &causedError{ErrIndeterminate, last}
	}
	return &causedError{ErrIndeterminate, errors.New("a request was lost, and then: " + last.Error())}
}

// discard gives back a grant, for a caller that does not hold mu.
func (c *connections) discard(g grant) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.giveBack(g)
}

// giveBack releases, in the background, a grant that no caller will receive. The caller holds mu.
func (c *connections) giveBack(g grant) {
	if g.claim != nil {
		c.withdraw(g.claim)
	} else {
		c.releaseInBackground(releaseQuery(g.key, g.token), func() {})
	}
}

// withdraw marks a claim as unwanted. If the claim has an open attempt, withdraw asks the leader, in the background, to
// end whatever the claim holds or waits for. The caller holds mu.
func (c *connections) withdraw(claim *claim) {
	claim.isUnwanted = true
	if claim.openAttempts == 0 || claim.isWithdrawing {
		return
	}
	claim.isWithdrawing = true
	c.releaseInBackground(withdrawalQuery(claim, 0), func() { claim.isWithdrawing = false })
}

// releaseInBackground runs a release or a withdrawal in a goroutine, for which close waits. The caller holds mu, and
// ended is called with mu held.
func (c *connections) releaseInBackground(q query, ended func()) {
	c.calls++
	go func() {
		// runRelease logs a failure.
		_, _ = c.runRelease(q)
		c.mu.Lock()
		defer c.mu.Unlock()
		ended()
		c.callEnded()
	}()
}
