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

// An acquireCall is one acquire frame on one session. It counts as sent once it is in the output. From then on only an
// answer is definitive:
//
//   - At the end of its wait the call continues for one round trip, in which it takes a refusal and no grant.
//     After that its outcome is unknown.
//   - A grant that no caller waits for is left to its claim, or released if it has none. If no answer comes to
//     a call that is over, the connection is closed, which removes the request from the server's queue.
type acquireCall struct {
	request
	// claim is nil if the node takes none: see level1.go.
	claim  *claim
	sentAt reading
	// due is the time at which the server's wait is over.
	due time.Time
	// isPartial is true if the call's wait is longer than a frame can say.
	isPartial bool
	// answer takes one value.
	answer chan acquireAnswer
	// isLate is true once the wait is over: a grant that comes now is not used.
	isLate bool
	// abandoned closes the connection if no answer comes.
	abandoned *time.Timer
}

type acquireAnswer struct {
	grant grant
	err   error
}

// acquire sends one attempt, and reports whether that went under the claim. The server counts whole seconds, so its
// answer can come up to a second after the deadline.
func (s *session) acquire(ctx context.Context, r request, claim *claim) (granted grant, isClaimed bool, err error) {
	c := s.client
	c.mu.Lock()
	if s.isEnded || c.isClosing {
		c.mu.Unlock()
		return grant{}, false, errRefused
	}
	c.owners++
	owner := c.owners
	call := s.sendAcquire(owner, r, claim)
	c.mu.Unlock()
	granted, err = s.await(ctx, owner, call)
	if err == ErrTimeout && call.isPartial {
		err = errRepeat
	}
	return granted, call.claim != nil, err
}

func (s *session) sendAcquire(owner uint64, r request, claim *claim) *acquireCall {
	now := time.Now()
	wait := uint8(0)
	if !r.isTry {
		wait = waitSeconds(r.deadline.Sub(now))
	}
	call := &acquireCall{
		request: r, sentAt: readClocks(), due: now.Add(time.Duration(wait) * time.Second), answer: make(chan acquireAnswer, 1),
	}
	call.isPartial = !r.isTry && r.deadline.After(call.due)
	s.acquires[owner] = call
	if !s.sendUnclaimed(call, wait, owner) {
		call.claim = claim
		claim.attempts++
		claim.open++
		s.beforeAcquire()
		s.output = append(s.output, askForSlot(r.limit)...)
		s.output = appendClaimedAcquire(s.output, wait, owner, r, claim.id, claim.attempts)
	}
	s.wake()
	return call
}

func (s *session) await(ctx context.Context, owner uint64, call *acquireCall) (grant, error) {
	c := s.client
	isRepeated := call.isPartial && call.claim != nil
	until := call.due
	if call.isTry {
		until = call.deadline
	} else if isRepeated {
		until = until.Add(-repeatMargin)
	}
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()
	select {
	case answer := <-call.answer:
		return s.settled(owner, call, answer)
	case <-ctx.Done():
		return grant{}, s.giveUp(owner, call, &causedError{ErrIndeterminate, ctx.Err()})
	case <-c.closing:
		return grant{}, s.giveUp(owner, call, ErrIndeterminate)
	case <-timer.C:
	}
	c.mu.Lock()
	call.isLate = true
	grace := shorter(s.roundTrip, roundTripMax)
	if isRepeated {
		call.end(errRepeat)
	}
	c.mu.Unlock()
	timer.Reset(grace)
	select {
	case answer := <-call.answer:
		// A grant here came in the moment before.
		return s.settled(owner, call, answer)
	case <-timer.C:
		return grant{}, s.giveUp(owner, call, ErrIndeterminate)
	}
}

// settled returns an answer. If that is the order to send the next attempt, it leaves this one behind.
func (s *session) settled(owner uint64, call *acquireCall, answer acquireAnswer) (grant, error) {
	if answer.err == errRepeat {
		s.client.mu.Lock()
		defer s.client.mu.Unlock()
		s.leave(owner, call)
	}
	return answer.grant, answer.err
}

// giveUp ends a call whose answer its caller does not wait for.
func (s *session) giveUp(owner uint64, call *acquireCall, err error) error {
	c := s.client
	c.mu.Lock()
	defer c.mu.Unlock()
	s.leave(owner, call)
	select {
	case answer := <-call.answer:
		switch answer.err {
		case nil:
			if call.claim == nil {
				c.giveBack(answer.grant)
			}
		case errRefused, errRefusedInQueue, errRepeat:
		default:
			return answer.err
		}
	default:
	}
	return err
}

// leave notes that no caller waits for an answer. The connection is closed if that is overdue. Closing it earlier would
// end all other calls on it as unknown.
func (s *session) leave(owner uint64, call *acquireCall) {
	call.isLate = true
	if s.acquires[owner] == call {
		timeout := lateAnswerTimeout + longer(time.Until(call.due), 0)
		call.abandoned = time.AfterFunc(timeout, func() {
			s.client.mu.Lock()
			defer s.client.mu.Unlock()
			if s.acquires[owner] == call {
				s.end(endLost, "")
			}
		})
	}
}

// granted takes an 'A', or a 'g' whose request waited so long.
func (s *session) granted(token, owner uint64, key string, waited time.Duration) {
	call := s.acquires[owner]
	if call == nil || call.key != key {
		s.client.giveBack(grant{key: key, token: token})
		return
	}
	s.forget(owner, call)
	granted := call.grant(token, call.sentAt)
	granted.claim = call.claim
	if err := s.singleServerError(); err != nil {
		call.settle()
		s.giveBackHere(granted)
		call.end(err)
		return
	}
	if call.isLate {
		// While its call continues, the claim's next attempt replaces this grant.
		if call.claim == nil || call.claim.isAbandoned {
			s.client.giveBack(granted)
		}
		call.end(ErrIndeterminate)
		return
	}
	if call.claim != nil {
		granted.slot = s.attributes.slot(call.limit)
		granted.since = call.sentAt.add(shorter(waited, readClocks().since(call.sentAt)))
	} else {
		granted = s.unclaimedGrant(call, token)
	}
	// This is dropped if its caller was already told to send the next attempt.
	offer(call.answer, acquireAnswer{grant: granted})
}

func (s *session) acquireRefused(owner uint64, key string, cause refusalCause) {
	if err := s.attributes.refusal(); err != nil {
		s.notAcquired(owner, key, err)
	} else if cause != causeRepeated {
		s.notAcquired(owner, key, refusal(cause))
	} else if call := s.takeAcquire(owner, key); call != nil {
		// The claim holds the key or waits for it, so it stays open.
		call.end(ErrIndeterminate)
	}
}

func (s *session) notAcquired(owner uint64, key string, err error) {
	if call := s.takeAcquire(owner, key); call != nil {
		call.settle()
		call.end(err)
	}
}

// takeAcquire removes the acquire that a refusal answers. Without one it ends the session, and returns nil.
func (s *session) takeAcquire(owner uint64, key string) *acquireCall {
	call := s.acquires[owner]
	if call == nil || call.key != key {
		s.end(endProtocol, "")
		return nil
	}
	s.forget(owner, call)
	return call
}

func (s *session) forget(owner uint64, call *acquireCall) {
	delete(s.acquires, owner)
	s.client.notifyClose()
	if call.abandoned != nil {
		call.abandoned.Stop()
	}
}

// settle notes that this attempt was not granted, and never will be.
func (call *acquireCall) settle() {
	if call.claim != nil {
		call.claim.open--
	}
}

// end tells the caller, if it still waits.
func (call *acquireCall) end(err error) {
	offer(call.answer, acquireAnswer{err: err})
}

// lastAnswer returns the outcome of an acquire that ends with its connection.
func (s *session) lastAnswer(call *acquireCall, reason endReason, text string) error {
	// The lock table answered a request that was sent later, so a leader had this one.
	wasQueued := s.answered.after(call.sentAt)
	switch reason {
	case endRefused, endNotLeading:
		isOver := call.isLate && !call.isPartial
		switch {
		case isOver && wasQueued:
			return ErrTimeout
		case isOver:
			return s.client.noLeader()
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
