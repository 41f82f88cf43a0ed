package ticketing

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand"
	"time"
)

// A claim ties the attempts of one call together. The lock mu of the connections guards it.
//
// It handles a grant whose reply was lost. A higher attempt replaces such a grant, and a call that ends without a ticket
// withdraws it. So the grant of an older attempt is never used, and never released by its token.
type claim struct {
	id       claimID
	key      string
	attempts uint32
	// openAttempts counts the attempts that may hold the key or wait for it: all but those that a server refused.
	openAttempts int
	// isUnwanted is true once the call has ended without a ticket.
	isUnwanted    bool
	isWithdrawing bool
	// mayUseBacklog is true if a release or withdrawal that gets no answer continues in the backlog.
	mayUseBacklog bool
	wasBacklogged bool
}

func (c *connections) acquire(ctx context.Context, r request) (grant, error) {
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

// makeAttempts sends an acquire until a node does not refuse it and, if it retries, until it has an answer that is final.
func (c *connections) makeAttempts(ctx context.Context, r request, claim *claim) (grant, error) {
	// isLost is true if a request without the claim may have been granted. No later answer tells what became of it.
	wasQueued, isLost := false, false
	failed := func(err error) (grant, error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		// A 'T' shows that the claim does not hold the key, and a forbidden or invalid call fails with each of its attempts.
		// If the name holds the key, the call continues by name, and the claim is withdrawn.
		isFinal := err == ErrTimeout || err == ErrForbidden || err == errHeldByName || errors.Is(err, ErrInvalidInput)
		isUnknown := isLost || claim.openAttempts > 0 && !isFinal
		if isUnknown && IsDefinitive(err) {
			return grant{}, unknownOutcome(err)
		}
		if wasQueued && isUnserved(err) {
			return grant{}, ErrTimeout
		}
		return grant{}, err
	}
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
			continue
		case err == errRefusedInQueue:
			wasQueued, err = true, ErrTimeout
		case waitsAndRetries && err == ErrAuth:
		case r.retries && err == ErrIndeterminate:
			isLost = isLost || !isClaimed
		case waitsAndRetries && isPassing(err):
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

// unknownOutcome turns the error of a call's last attempt into that of the call. It must not match an error which
// promises that nothing is held.
func unknownOutcome(last error) error {
	if last == context.Canceled || last == context.DeadlineExceeded || last == ErrClosed {
		return &causedError{ErrIndeterminate, last}
	}
	return &causedError{ErrIndeterminate, errors.New("a request was lost, and then: " + last.Error())}
}

func (c *connections) discard(g grant) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.giveBack(g)
}

// giveBack is discard for a caller that has the lock mu.
func (c *connections) giveBack(g grant) {
	if g.claim != nil {
		c.withdraw(g.claim)
	} else {
		c.releaseInBackground(releaseQuery(g.key, g.token), func() {})
	}
}

// withdraw abandons a claim, and ends in the background whatever it may hold or wait for. The caller has the lock mu.
func (c *connections) withdraw(claim *claim) {
	claim.isUnwanted = true
	if claim.openAttempts == 0 || claim.isWithdrawing {
		return
	}
	claim.isWithdrawing = true
	c.releaseInBackground(withdrawalQuery(claim, 0), func() { claim.isWithdrawing = false })
}

// releaseInBackground needs the lock mu, and calls ended under it.
func (c *connections) releaseInBackground(q query, ended func()) {
	c.calls++
	go func() {
		// A failure is logged.
		_, _ = c.runRelease(q)
		c.mu.Lock()
		defer c.mu.Unlock()
		ended()
		c.callEnded()
	}()
}
