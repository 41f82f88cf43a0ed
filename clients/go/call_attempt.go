package ticketing

// This file follows one attempt, from its request to its reply. An attempt is one acquire request on one session. The
// call (call_acquire.go) decides whether another attempt follows. All attempts of a call share its claim, a random
// secret by which the leader can replace or withdraw whatever they were granted.
//
// Two goroutines meet here. The caller's goroutine sends the request and waits, in runAttempt. The session's reader
// passes the reply to one of the handle methods, which reports the result through a channel. runAttempt, awaitResult,
// acceptResult and stopWaiting take the lock mu of the connections. The other methods need it to be held.

import (
	"context"
	"errors"
	"time"
)

// repeatMargin is how long before the end of a request's wait the next attempt is sent. One request can wait 255 s, so
// a call with a longer wait makes an attempt every 255 - 5 = 250 s. Each takes over the previous one's place in the
// server's queue.
const repeatMargin = 5 * time.Second

var (
	// errRefused means that the request was not executed, so it can be sent on another connection.
	errRefused = errors.New("refused")
	// errRefusedInQueue means that the request had waited in a leader's queue, but was not granted. It can be sent
	// again.
	errRefusedInQueue = errors.New("refused in the queue")
	// errRepeat tells the caller to send its query again, or to make its next attempt, now. The earlier request may
	// have been executed.
	errRepeat = errors.New("repeat the request")
)

// An attempt is one acquire request on one session. It counts as sent once it is in the session's output. From then on,
// only the server's reply proves that it was not granted:
//
//   - When its wait expires, the caller waits one more round trip. In that time it accepts a timeout or a refusal, but
//     no grant. After that the outcome is indeterminate.
//   - A grant that no caller waits for is replaced or withdrawn through its claim, or released if it has no claim.
//   - If an abandoned attempt never gets a reply, the connection is closed, which removes the request from the server's
//     queue.
type attempt struct {
	request
	// claim is nil if the node is too old for claims: see level1.go.
	claim  *claim
	sentAt reading
	// waitEndsAt is the time at which the request's wait expires on the server.
	waitEndsAt time.Time
	// isPartial is true if the request covers only a part of the call's wait, which is longer than 255 s.
	isPartial bool
	// result has room for one value. The first result counts, and a later one is dropped.
	result chan attemptResult
	// isLate is true once the wait has expired or the attempt was abandoned. A grant that arrives then is not used.
	isLate bool
	// overdue is set when the attempt is abandoned. It closes the connection if no reply comes.
	overdue *time.Timer
}

type attemptResult struct {
	grant grant
	err   error
}

// runAttempt sends one attempt and waits for its result. isClaimed is true if the request carried the claim. The server
// counts whole seconds, so its reply can come up to a second after the call's deadline.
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
		// Only this request has timed out. The call still has time left.
		err = errRepeat
	}
	return granted, attempt.claim != nil, err
}

// sendAttempt adds the request to the session's output. owner is the id that the reply will carry.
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
	// An old node gets the request without the claim, from sendUnclaimed. Any other node gets it here.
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

// awaitResult waits for the attempt's result, until the wait expires, ctx ends or the client closes.
func (s *session) awaitResult(ctx context.Context, owner uint64, attempt *attempt) (grant, error) {
	c := s.backend
	// isRepeated is true if the next attempt takes over shortly before this one's wait expires. That needs a claim.
	isRepeated := attempt.isPartial && attempt.claim != nil
	until := attempt.waitEndsAt
	if attempt.isTry {
		// A try does not wait on the server, but its reply needs time to arrive.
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
	// The time is up. Allow one more round trip for a timeout or a refusal, which would make the outcome definitive.
	c.mu.Lock()
	attempt.isLate = true
	grace := shorter(s.roundTrip, roundTripMax)
	if isRepeated {
		// The call has time left, so it makes its next attempt without that wait.
		attempt.report(errRepeat)
	}
	c.mu.Unlock()
	timer.Reset(grace)
	select {
	case result := <-attempt.result:
		// If this is a grant, it arrived just before isLate was set.
		return s.acceptResult(owner, attempt, result)
	case <-timer.C:
		return grant{}, s.stopWaiting(owner, attempt, ErrIndeterminate)
	}
}

// acceptResult returns the result's grant and error. errRepeat can come while the request has no reply yet, so the
// attempt is then abandoned.
func (s *session) acceptResult(owner uint64, attempt *attempt, result attemptResult) (grant, error) {
	if result.err == errRepeat {
		s.backend.mu.Lock()
		defer s.backend.mu.Unlock()
		s.abandon(owner, attempt)
	}
	return result.grant, result.err
}

// stopWaiting abandons an attempt whose caller cannot wait any longer, and returns the error for the caller. That is
// err, unless a final error has arrived in the same moment.
func (s *session) stopWaiting(owner uint64, attempt *attempt, err error) error {
	c := s.backend
	c.mu.Lock()
	defer c.mu.Unlock()
	s.abandon(owner, attempt)
	select {
	case result := <-attempt.result:
		switch result.err {
		case nil:
			// A grant has just arrived. If it has a claim, the call's withdrawal or its next attempt ends it.
			if attempt.claim == nil {
				c.giveBack(result.grant)
			}
		case errRefused, errRefusedInQueue, errRepeat:
			// These ask for another attempt, but the caller has stopped waiting, so err stands.
		default:
			return result.err
		}
	default:
	}
	return err
}

// abandon notes that no caller waits for the attempt's reply. The request stays on the connection, which is closed only
// if the reply is overdue. Closing it earlier would make all other attempts on it indeterminate.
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

// handleGrant passes a grant to the caller, or gives it back if it cannot be used. waited is the time that the request
// waited on the server, or 0 if the server is too old to report that.
func (s *session) handleGrant(token, owner uint64, key string, waited time.Duration) {
	attempt := s.attempts[owner]
	if attempt == nil || attempt.key != key {
		// No attempt matches this grant, so it would block the key until its lease expires.
		s.backend.giveBack(grant{key: key, token: token})
		return
	}
	s.removeAttempt(owner, attempt)
	granted := attempt.grant(token, attempt.sentAt)
	granted.claim = attempt.claim
	// A single server among several addresses shares no locks with the others, so its grant must not be used.
	if err := s.singleServerError(); err != nil {
		attempt.markNotGranted()
		s.giveBackHere(granted)
		attempt.report(err)
		return
	}
	if attempt.isLate {
		// Give the grant back if it has no claim, or if its call has ended. A call that continues under its claim
		// replaces the grant with its next attempt, and a withdrawal would end that attempt too.
		if attempt.claim == nil || attempt.claim.isUnwanted {
			s.backend.giveBack(granted)
		}
		attempt.report(ErrIndeterminate)
		return
	}
	if attempt.claim != nil {
		granted.slot = s.attributes.slot(attempt.limit)
		// The lease began after the request's wait on the server, but it cannot have begun later than now.
		granted.since = attempt.sentAt.add(shorter(waited, readClocks().since(attempt.sentAt)))
	} else {
		granted = s.unclaimedGrant(attempt, token)
	}
	// The grant is dropped if the caller was already told to make the next attempt, which then replaces it.
	offer(attempt.result, attemptResult{grant: granted})
}

// handleAcquireRefusal handles the refusal of one attempt, for example by a busy server. If the reply's attributes name
// a cause, they give the more exact error.
func (s *session) handleAcquireRefusal(owner uint64, key string, cause refusalCause) {
	if err := s.attributes.refusal(); err != nil {
		s.handleNotGranted(owner, key, err)
	} else if cause != causeRepeated {
		s.handleNotGranted(owner, key, refusal(cause))
	} else if attempt := s.takeAttempt(owner, key); attempt != nil {
		// The server refused a repeat because the claim already holds the key or waits for it. So the attempt still
		// counts in openAttempts, and a call that fails withdraws its claim.
		attempt.report(ErrIndeterminate)
	}
}

// handleNotGranted handles a reply which proves that the attempt was not granted, and passes err to its caller.
func (s *session) handleNotGranted(owner uint64, key string, err error) {
	if attempt := s.takeAttempt(owner, key); attempt != nil {
		attempt.markNotGranted()
		attempt.report(err)
	}
}

// takeAttempt removes and returns the attempt that a timeout or a refusal belongs to. If there is none, the server has
// broken the protocol, so takeAttempt ends the session and returns nil.
func (s *session) takeAttempt(owner uint64, key string) *attempt {
	attempt := s.attempts[owner]
	if attempt == nil || attempt.key != key {
		s.end(endProtocol, "")
		return nil
	}
	s.removeAttempt(owner, attempt)
	return attempt
}

// removeAttempt removes an attempt whose reply has arrived. A closing client may be waiting for that.
func (s *session) removeAttempt(owner uint64, attempt *attempt) {
	delete(s.attempts, owner)
	s.backend.notifyClose()
	if attempt.overdue != nil {
		attempt.overdue.Stop()
	}
}

// markNotGranted notes that this attempt was not granted and never will be, so it needs no withdrawal.
func (attempt *attempt) markNotGranted() {
	if attempt.claim != nil {
		attempt.claim.openAttempts--
	}
}

// report passes err to the attempt's caller. It does nothing if an earlier result is still unread.
func (attempt *attempt) report(err error) {
	offer(attempt.result, attemptResult{err: err})
}

// outcomeWithoutReply returns the error of an attempt whose session ends before its reply has arrived. text is the
// server's reason, for endUnknown.
func (s *session) outcomeWithoutReply(attempt *attempt, reason endReason, text string) error {
	// answeredUpTo is when the newest answered release or withdrawal was sent. If that was after this attempt, the node
	// was leading and had queued the attempt.
	wasQueued := s.answeredUpTo.after(attempt.sentAt)
	switch reason {
	case endRefused, endNotLeading:
		// The node refused the session, so the attempt was not granted. If its call has time left, it moves to another
		// session. Otherwise (isOver) the call fails, and only a wait in a leader's queue justifies ErrTimeout, which
		// says that others held the lock.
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

// waitSeconds returns the wait for one request: the time that is left, rounded up to seconds, from 1 to 255.
func waitSeconds(left time.Duration) uint8 {
	wait := longer(wholeSeconds(left), time.Second)
	return uint8(shorter(wait, waitSecondsMax*time.Second) / time.Second)
}
