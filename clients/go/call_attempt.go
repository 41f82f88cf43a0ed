package ticketing

import (
	"context"
	"errors"
	"time"
)

// repeatMargin is the time before the end of a frame's wait at which a longer wait sends its next attempt, which keeps
// its place in the queue.
const repeatMargin = 5 * time.Second

var (
	// errRefused is the outcome of a request that was not executed, and may be sent on another connection.
	errRefused = errors.New("refused")
	// errRefusedInQueue is the same, of one that a server which led had in its queue.
	errRefusedInQueue = errors.New("refused in the queue")
	// errRepeat is the outcome of a request that is safe to repeat, and should be repeated now.
	errRepeat = errors.New("repeat the request")
)

// An attempt is one acquire frame on one session. It counts as sent once it is in the output. From then on only an
// answer is definitive:
//
//   - At the end of its wait the call continues for one round trip, in which it takes a refusal and no grant.
//     After that its outcome is unknown.
//   - A grant that no caller waits for is left to its claim, or released if it has none. If no answer comes to
//     a call that is over, the connection is closed, which removes the request from the server's queue.
type attempt struct {
	request
	// claim is nil if the node takes none: see level1.go.
	claim  *claim
	sentAt reading
	// waitEndsAt is the time at which the server's wait is over.
	waitEndsAt time.Time
	// isPartial is true if the call's wait is longer than a frame can say.
	isPartial bool
	// result takes one value.
	result chan attemptResult
	// isLate is true once the wait is over: a grant that comes now is not used.
	isLate bool
	// overdue closes the connection if no answer comes.
	overdue *time.Timer
}

type attemptResult struct {
	grant grant
	err   error
}

// runAttempt sends one attempt, and reports whether that went under the claim. The server counts whole seconds, so its
// answer can come up to a second after the deadline.
func (s *session) runAttempt(ctx context.Context, r request, claim *claim) (granted grant, isClaimed bool, err error) {
	c := s.backend
	c.mu.Lock()
	if s.isEnded || c.isClosing {
		c.mu.Unlock()
		return grant{}, false, errRefused
	}
	c.lastOwner++
	owner := c.lastOwner
	attempt := s.sendAttempt(owner, r, claim)
	c.mu.Unlock()
	granted, err = s.awaitResult(ctx, owner, attempt)
	if err == ErrTimeout && attempt.isPartial {
		err = errRepeat
	}
	return granted, attempt.claim != nil, err
}

func (s *session) sendAttempt(owner uint64, r request, claim *claim) *attempt {
	now := time.Now()
	wait := uint8(0)
	if !r.isTry {
		wait = waitSeconds(r.deadline.Sub(now))
	}
	attempt := &attempt{
		request: r, sentAt: readClocks(), waitEndsAt: now.Add(time.Duration(wait) * time.Second),
		result: make(chan attemptResult, 1),
	}
	attempt.isPartial = !r.isTry && r.deadline.After(attempt.waitEndsAt)
	s.attempts[owner] = attempt
	if !s.sendUnclaimed(attempt, wait, owner) {
		attempt.claim = claim
		claim.attempts++
		claim.openAttempts++
		s.beforeAcquire()
		s.output = append(s.output, askForSlot(r.limit)...)
		s.output = appendClaimedAcquire(s.output, wait, owner, r, claim.id, claim.attempts)
	}
	s.wake()
	return attempt
}

func (s *session) awaitResult(ctx context.Context, owner uint64, attempt *attempt) (grant, error) {
	c := s.backend
	isRepeated := attempt.isPartial && attempt.claim != nil
	until := attempt.waitEndsAt
	if attempt.isTry {
		until = attempt.deadline
	} else if isRepeated {
		until = until.Add(-repeatMargin)
	}
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()
	select {
	case result := <-attempt.result:
		return s.acceptResult(owner, attempt, result)
	case <-ctx.Done():
		return grant{}, s.stopWaiting(owner, attempt, &causedError{ErrIndeterminate, ctx.Err()})
	case <-c.closing:
		return grant{}, s.stopWaiting(owner, attempt, ErrIndeterminate)
	case <-timer.C:
	}
	c.mu.Lock()
	attempt.isLate = true
	grace := shorter(s.roundTrip, roundTripMax)
	if isRepeated {
		attempt.report(errRepeat)
	}
	c.mu.Unlock()
	timer.Reset(grace)
	select {
	case result := <-attempt.result:
		// A grant here came in the moment before.
		return s.acceptResult(owner, attempt, result)
	case <-timer.C:
		return grant{}, s.stopWaiting(owner, attempt, ErrIndeterminate)
	}
}

// acceptResult returns an answer. If that is the order to send the next attempt, it leaves this one behind.
func (s *session) acceptResult(owner uint64, attempt *attempt, result attemptResult) (grant, error) {
	if result.err == errRepeat {
		s.backend.mu.Lock()
		defer s.backend.mu.Unlock()
		s.abandon(owner, attempt)
	}
	return result.grant, result.err
}

// stopWaiting ends a call whose answer its caller does not wait for.
func (s *session) stopWaiting(owner uint64, attempt *attempt, err error) error {
	c := s.backend
	c.mu.Lock()
	defer c.mu.Unlock()
	s.abandon(owner, attempt)
	select {
	case result := <-attempt.result:
		switch result.err {
		case nil:
			if attempt.claim == nil {
				c.giveBack(result.grant)
			}
		case errRefused, errRefusedInQueue, errRepeat:
		default:
			return result.err
		}
	default:
	}
	return err
}

// abandon notes that no caller waits for an answer. The connection is closed if that is overdue. Closing it earlier would
// end all other calls on it as unknown.
func (s *session) abandon(owner uint64, attempt *attempt) {
	attempt.isLate = true
	if s.attempts[owner] == attempt {
		timeout := lateAnswerTimeout + longer(time.Until(attempt.waitEndsAt), 0)
		attempt.overdue = time.AfterFunc(timeout, func() {
			s.backend.mu.Lock()
			defer s.backend.mu.Unlock()
			if s.attempts[owner] == attempt {
				s.end(endLost, "")
			}
		})
	}
}

// handleGrant takes an 'A', or a 'g' whose request waited so long.
func (s *session) handleGrant(token, owner uint64, key string, waited time.Duration) {
	attempt := s.attempts[owner]
	if attempt == nil || attempt.key != key {
		s.backend.giveBack(grant{key: key, token: token})
		return
	}
	s.removeAttempt(owner, attempt)
	granted := attempt.grant(token, attempt.sentAt)
	granted.claim = attempt.claim
	if err := s.singleServerError(); err != nil {
		attempt.markNotGranted()
		s.giveBackHere(granted)
		attempt.report(err)
		return
	}
	if attempt.isLate {
		// While its call continues, the claim's next attempt replaces this grant.
		if attempt.claim == nil || attempt.claim.isUnwanted {
			s.backend.giveBack(granted)
		}
		attempt.report(ErrIndeterminate)
		return
	}
	if attempt.claim != nil {
		granted.slot = s.attributes.slot(attempt.limit)
		granted.since = attempt.sentAt.add(shorter(waited, readClocks().since(attempt.sentAt)))
	} else {
		granted = s.unclaimedGrant(attempt, token)
	}
	// This is dropped if its caller was already told to send the next attempt.
	offer(attempt.result, attemptResult{grant: granted})
}

func (s *session) handleAcquireRefusal(owner uint64, key string, cause refusalCause) {
	if err := s.attributes.refusal(); err != nil {
		s.handleNotGranted(owner, key, err)
	} else if cause != causeRepeated {
		s.handleNotGranted(owner, key, refusal(cause))
	} else if attempt := s.takeAttempt(owner, key); attempt != nil {
		// The claim holds the key or waits for it, so it stays open.
		attempt.report(ErrIndeterminate)
	}
}

func (s *session) handleNotGranted(owner uint64, key string, err error) {
	if attempt := s.takeAttempt(owner, key); attempt != nil {
		attempt.markNotGranted()
		attempt.report(err)
	}
}

// takeAttempt removes the acquire that a refusal answers. Without one it ends the session, and returns nil.
func (s *session) takeAttempt(owner uint64, key string) *attempt {
	attempt := s.attempts[owner]
	if attempt == nil || attempt.key != key {
		s.end(endProtocol, "")
		return nil
	}
	s.removeAttempt(owner, attempt)
	return attempt
}

func (s *session) removeAttempt(owner uint64, attempt *attempt) {
	delete(s.attempts, owner)
	s.backend.notifyClose()
	if attempt.overdue != nil {
		attempt.overdue.Stop()
	}
}

// markNotGranted notes that this attempt was not granted, and never will be.
func (attempt *attempt) markNotGranted() {
	if attempt.claim != nil {
		attempt.claim.openAttempts--
	}
}

// report tells the caller, if it still waits.
func (attempt *attempt) report(err error) {
	offer(attempt.result, attemptResult{err: err})
}

// outcomeWithoutReply returns the outcome of an acquire that ends with its connection.
func (s *session) outcomeWithoutReply(attempt *attempt, reason endReason, text string) error {
	// The lock table answered a request that was sent later, so a leader had this one.
	wasQueued := s.answeredUpTo.after(attempt.sentAt)
	switch reason {
	case endRefused, endNotLeading:
		isOver := attempt.isLate && !attempt.isPartial
		switch {
		case isOver && wasQueued:
			return ErrTimeout
		case isOver:
			return s.backend.noLeaderError()
		case wasQueued:
			return errRefusedInQueue
		}
		return errRefused
	case endAuth:
		return ErrAuth
	case endUnknown:
		return &UnknownReasonError{Reason: text, Sent: true}
	}
	return ErrIndeterminate
}

// waitSeconds returns the wait for a frame: what is left, rounded up to seconds.
func waitSeconds(left time.Duration) uint8 {
	wait := longer(wholeSeconds(left), time.Second)
	return uint8(shorter(wait, waitSecondsMax*time.Second) / time.Second)
}
