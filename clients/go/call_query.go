package ticketing

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// ticketWatchesMax is the number of unanswered watches on a session at which tickets start no more. It leaves most of
// the server's 1,024 for the user's own.
const ticketWatchesMax = 256

var errNoRoomToWatch = errors.New("too many tickets watch their keys")

// A question is a level-2 request that is safe to repeat on any node: a renewal, a withdrawal or a watch.
type question struct {
	key string
	// answerOp is the op of its answer, unless that is a 'b'.
	answerOp byte
	frame    func(out []byte, owner uint64) []byte
	// patience is the time after which a connection that has not answered it is closed.
	patience time.Duration
	// isTicketWatch is true for a watch that must stay within ticketWatchesMax.
	isTicketWatch bool
}

// A query is a question that was sent on one session.
type query struct {
	question
	queryAnswer
	// done takes one value: nil once the answer is complete.
	done    chan error
	overdue *time.Timer
}

type queryAnswer struct {
	reply
	sentAt  reading
	holders []Holder
}

// ask sends a question to whichever node leads, until it is answered or the deadline has passed.
func (c *connections) ask(ctx context.Context, deadline time.Time, q question) (queryAnswer, error) {
	// Close waits for withdrawals, and ends the others.
	isNewCall, closing := q.answerOp != 'd', c.closing
	if !isNewCall {
		closing = nil
	}
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	for {
		session, err := c.route(ctx, deadline, isNewCall, 2)
		if !isNewCall && errors.Is(err, ErrProtocol) && time.Now().Before(deadline) {
			// The malformed frame that ended a call must not end its withdrawal too. The next connection may work.
			sleep(pauseFirst, c.running.Done(), nil)
			continue
		}
		if err != nil {
			return queryAnswer{}, err
		}
		sent := session.sendQuery(q)
		select {
		case err = <-sent.done:
		case <-ctx.Done():
			err = ctx.Err()
		case <-closing:
			err = ErrClosed
		case <-timer.C:
			err = fmt.Errorf("%w: no answer came in time", ErrNoLeader)
		}
		if err == nil {
			return sent.queryAnswer, nil
		}
		if err != errRepeat {
			return queryAnswer{}, err
		}
	}
}

func (s *session) sendQuery(q question) *query {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	sent := &query{question: q, done: make(chan error, 1)}
	switch {
	case s.isEnded:
		sent.end(errRepeat)
		return sent
	case q.isTicketWatch && s.watches >= ticketWatchesMax:
		sent.end(errNoRoomToWatch)
		return sent
	case q.answerOp == 'h':
		s.watches++
	}
	s.client.owners++
	owner := s.client.owners
	s.queries[owner] = sent
	sent.sentAt = readClocks()
	sent.overdue = time.AfterFunc(q.patience, func() { s.suspect(owner) })
	s.output = q.frame(s.output, owner)
	s.wake()
	return sent
}

// suspect closes a connection on which a query is overdue: its host may be gone, or its process stopped.
func (s *session) suspect(owner uint64) {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	query := s.queries[owner]
	if query == nil {
		return
	}
	if query.answerOp == 'k' {
		// A node that answers other renewals is only slow. A new connection would put this one behind them all.
		if left := query.patience - time.Since(s.renewedAt); left > 0 {
			query.overdue.Reset(left)
			return
		}
		s.client.routes.hurry()
	}
	s.end(endLost, "")
}

func (s *session) queryAnswered(r reply) {
	query := s.queries[r.number]
	if query == nil || query.key != r.body || r.op != query.answerOp && r.op != 'b' || r.op == 'h' && r.detail > holdersMax {
		s.end(endProtocol, "")
		return
	}
	query.reply = r
	if r.op == 'h' && r.detail > 0 {
		s.listing = query
	} else {
		s.complete(query)
	}
}

func (s *session) holderListed(holder Holder) {
	query := s.listing
	if query.holders = append(query.holders, holder); len(query.holders) == int(query.detail) {
		s.listing = nil
		s.complete(query)
	}
}

func (s *session) complete(query *query) {
	delete(s.queries, query.number)
	query.overdue.Stop()
	switch query.answerOp {
	case 'h':
		s.watches--
	case 'k':
		s.renewedAt = time.Now()
	}
	query.end(nil)
}

// end tells the caller, if it still waits.
func (q *query) end(err error) {
	select {
	case q.done <- err:
	default:
	}
}

func (c *connections) renew(ctx context.Context, g grant, lease time.Duration, deadline time.Time) (renewal, error) {
	if g.claim == nil {
		return renewal{}, ErrUnsupported
	}
	answer, err := c.ask(ctx, deadline, question{
		key: g.key, answerOp: 'k', patience: g.lease / 3,
		frame: func(out []byte, owner uint64) []byte {
			return appendRenew(out, uint8(lease/time.Second), owner, g.token, g.claim.id, g.key)
		},
	})
	switch {
	case err != nil:
		return renewal{}, err
	case answer.op == 'k':
		return renewal{answer.sentAt, time.Duration(answer.detail) * time.Millisecond}, nil
	case refusalCause(answer.detail) == causeForbidden:
		return renewal{}, &causedError{ErrRenewalRefused, ErrForbidden}
	}
	return renewal{}, ErrRenewalRefused
}

func (c *connections) holders(ctx context.Context, p poll) (listing, error) {
	wait := watchWait
	if p.version == 0 {
		wait = 0
	}
	answer, err := c.ask(ctx, p.deadline, question{
		key: p.key, answerOp: 'h', patience: wait + releaseAnswerTimeout, isTicketWatch: p.isForTicket,
		frame: func(out []byte, owner uint64) []byte {
			return appendWatch(out, uint8(wait/time.Second), owner, p.version, p.key)
		},
	})
	if err == nil && answer.op == 'b' {
		err = refusal(refusalCause(answer.detail))
	}
	return listing{answer.second, answer.holders}, err
}
