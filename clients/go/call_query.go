package ticketing

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"
)

// ticketWatchesMax is the number of unanswered watches on a session at which tickets start no more. It leaves most of
// the server's 1,024 for the user's own.
const ticketWatchesMax = 256

var (
	errNoRoomToWatch = errors.New("too many tickets watch their keys")
	errNoContact     = errors.New("no leader has the watch")
)

// A question is a request that is safe to repeat on any node: a renewal, a release, a withdrawal, a watch or a step.
type question struct {
	need
	key string
	// token is that of a release by token alone, whose answer has no owner.
	token uint64
	// claim is that of a withdrawal, or of a release by token and claim.
	claim *claim
	// answerOp is the op of its answer, unless that is a 'b' or an 'N'.
	answerOp byte
	frame    func(out []byte, owner uint64) []byte
	// holder is that of a release by name.
	holder     string
	attributes attributes
	// patience is the time after which a connection that has not answered it is closed.
	patience time.Duration
	// isTicketWatch is true for a watch that must stay within ticketWatchesMax.
	isTicketWatch bool
	// needsContact makes it fail with errNoContact if it is overdue, or no leader has had it for contactTimeout.
	needsContact bool
}

func releaseQuestion(key string, token uint64) question {
	return question{
		need: need{isEnding: true, isLasting: token != 0}, key: key, token: token, answerOp: 'R',
		patience: releaseAnswerTimeout,
		frame:    func(out []byte, _ uint64) []byte { return appendRelease(out, token, key) },
	}
}

func withdrawalQuestion(claim *claim, token uint64) question {
	return question{
		need: need{isLevel4: true, hasClaim: true, isEnding: true, isLasting: true}, key: claim.key, answerOp: 'd',
		patience: releaseAnswerTimeout,
		frame:    func(out []byte, owner uint64) []byte { return appendWithdraw(out, owner, token, claim.id, claim.key) },
		claim:    claim,
	}
}

func stepQuestion(s step) question {
	isEnding := s.kind == stepFinish || s.kind == stepRetry || s.kind == stepLookUp
	q := question{
		need: need{isLevel4: true, hasClaim: s.claim != nil, isEnding: isEnding, isLasting: true}, key: s.key,
		answerOp: 'S', patience: releaseAnswerTimeout, attributes: s.attributes,
		frame: func(out []byte, owner uint64) []byte { return appendStep(out, owner, s) },
	}
	if s.kind.isOfRun() {
		q.answerOp = 'U'
	}
	return q
}

// A query is a question that was sent on one session.
type query struct {
	question
	queryAnswer
	// done takes one value: nil once the answer is complete.
	done       chan error
	isAnswered bool
	overdue    *time.Timer
}

type queryAnswer struct {
	reply
	sentAt  reading
	holders []Holder
	// replied has the attributes of the reply.
	replied attributes
	// wasSent is true if a try without an answer may have been executed.
	wasSent bool
}

// ask sends a question to whichever node leads, until it is answered or the deadline has passed.
func (c *connections) ask(ctx context.Context, deadline time.Time, q question) (queryAnswer, error) {
	defer c.use()()
	// Close waits for releases and withdrawals, and ends the others.
	closing := c.closing
	if q.isEnding {
		closing = nil
	}
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	for wasSent, hadLeader := false, true; ; {
		if q.needsContact && hadLeader {
			deadline = time.Now().Add(contactTimeout)
		}
		session, err := c.route(ctx, deadline, q.need)
		if q.needsContact && !time.Now().Before(deadline) {
			err = errNoContact
		}
		if err != nil {
			return queryAnswer{wasSent: wasSent}, err
		}
		c.mu.Lock()
		sent := session.send(q)
		c.mu.Unlock()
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
			answer := sent.queryAnswer
			if answer.op == 'b' && answer.replied.refusal() != nil {
				return queryAnswer{}, answer.replied.refusal()
			}
			answer.wasSent = wasSent
			return answer, nil
		}
		wasSent = wasSent || err != errRefused
		if err != errRepeat && err != errRefused {
			return queryAnswer{wasSent: wasSent}, err
		}
		c.mu.Lock()
		hadLeader = session.hasServed || readClocks().since(sent.sentAt) > contactTimeout
		c.mu.Unlock()
	}
}

func (s *session) send(q question) *query {
	sent := &query{question: q, done: make(chan error, 1)}
	switch {
	case s.isEnded:
		sent.end(errRefused)
		return sent
	case q.isTicketWatch && s.watches >= ticketWatchesMax:
		sent.end(errNoRoomToWatch)
		return sent
	case q.answerOp == 'h':
		s.watches++
		s.startHeartbeat()
	}
	s.client.owners++
	if id := (releaseID{q.token, q.key}); q.answerOp == 'R' {
		s.releases[id] = append(s.releases[id], sent)
	} else {
		s.queries[s.client.owners] = sent
	}
	sent.sentAt = readClocks()
	sent.overdue = time.AfterFunc(q.patience, func() { s.suspect(sent) })
	s.output = append(s.output, q.attributes...)
	s.output = q.frame(s.output, s.client.owners)
	s.wake()
	return sent
}

func (s *session) eachQuery(do func(*query)) {
	for _, query := range s.queries {
		do(query)
	}
	for _, queries := range s.releases {
		for _, query := range queries {
			do(query)
		}
	}
}

func (s *session) hasQuery(matches func(*query) bool) bool {
	for _, query := range s.queries {
		if matches(query) {
			return true
		}
	}
	return false
}

// suspect closes a connection on which a query is overdue: its host may be gone, or its process stopped.
func (s *session) suspect(query *query) {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	if query.isAnswered || s.isEnded {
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
	if query.needsContact {
		query.end(errNoContact)
	}
	s.end(endLost, "")
}

// released takes an 'R' or an 'N'.
func (s *session) released(r reply) {
	if query := s.takeRelease(r); query != nil {
		s.complete(query)
	} else {
		s.end(endProtocol, "")
	}
}

// takeRelease removes the release that a reply answers. It returns nil if there is none.
func (s *session) takeRelease(r reply) *query {
	id := releaseID{r.number, r.body}
	queries := s.releases[id]
	if len(queries) == 0 {
		return nil
	}
	if s.releases[id] = queries[1:]; len(queries) == 1 {
		delete(s.releases, id)
	}
	query := queries[0]
	query.reply, query.isAnswered = r, true
	query.overdue.Stop()
	s.roundTrip = readClocks().since(query.sentAt)
	return query
}

func (s *session) queryAnswered(r reply) {
	query := s.queries[r.number]
	key := r.body
	if r.op == 'U' {
		key, _, _ = strings.Cut(key, " ")
	}
	if query == nil || query.key != key || r.op != query.answerOp && r.op != 'b' || r.op == 'h' && r.detail > holdersMax {
		s.end(endProtocol, "")
		return
	}
	query.reply, query.replied = r, s.attributes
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
	if query.answerOp != 'R' {
		delete(s.queries, query.number)
	}
	query.isAnswered = true
	query.overdue.Stop()
	switch query.answerOp {
	case 'R', 'd':
		if s.roundTrip = readClocks().since(query.sentAt); query.sentAt.after(s.answered) {
			s.answered = query.sentAt
		}
	case 'h':
		s.watches--
	case 'k':
		s.renewedAt = time.Now()
	}
	query.end(nil)
}

// end tells the caller, if it still waits.
func (q *query) end(err error) {
	offer(q.done, err)
}

func (c *connections) release(g grant, isLost bool) (ReleaseOutcome, error) {
	if g.claim == nil {
		return c.releaseUnclaimed(g, isLost)
	}
	// The claim tells this grant from a later one with the same token, as after the restart of a single server.
	outcome, err := c.end(withdrawalQuestion(g.claim, g.token))
	if err == ErrForbidden {
		// As for a release by token alone.
		return NotCurrent, nil
	}
	if outcome == NotCurrent && !isLost && c.wasBacklogged(g.claim) {
		// The caller has repeated a release that failed, and must not conclude that it had lost the lock.
		return Over, nil
	}
	return outcome, err
}

// releaseName looks the token up first. An 'x' without one would end whichever grant the name has when it arrives, which
// can be long after its connection was closed.
func (c *connections) releaseName(ctx context.Context, key, holder string, token uint64) (ReleaseOutcome, error) {
	lookUp := stepQuestion(step{kind: stepLookUp, grant: grant{key: key}, name: holder})
	found, err := c.ask(context.Background(), time.Now().Add(releaseTimeout), lookUp)
	switch cause := refusalCause(found.detail); {
	case err != nil:
		// A look-up releases nothing, so the error is definitive even if the request was sent.
		return 0, c.releaseFailed(key, err)
	case token == 0 && ctx.Err() != nil:
		// The caller has left, and may have released and acquired elsewhere since. So this may be a later grant.
		return 0, ctx.Err()
	case found.op == 'S' && (token == 0 || token == found.second):
		token = found.second
	case found.op == 'S' || cause == causeEnded:
		return NotCurrent, nil
	case cause == causeHeldByName:
		return 0, errHeldByName
	default:
		return 0, c.releaseFailed(key, refusal(cause))
	}
	outcome, err := c.end(question{
		need: need{isLevel4: true, isEnding: true, isLasting: true}, key: key, holder: holder, answerOp: 'd',
		patience: releaseAnswerTimeout,
		frame:    func(out []byte, owner uint64) []byte { return appendReleaseName(out, owner, token, key, holder) },
	})
	if err != nil {
		c.discardNameRelease(key, holder)
	}
	return outcome, err
}

// discardNameRelease resets the connections on which a failed release by name is unanswered.
//
// Handles: a release that the kernel delivers after an outage. If the name has acquired again by then, it has the same
// token, and would lose its lock unnoticed.
func (c *connections) discardNameRelease(key, holder string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for index := range c.routes.nodes {
		s := c.routes.nodes[index].session
		if s != nil && s.hasQuery(func(q *query) bool { return q.key == key && q.holder == holder }) {
			s.end(endLost, "")
		}
	}
}

func (c *connections) step(ctx context.Context, deadline time.Time, s step) (stepAnswer, error) {
	defer c.delayClose()()
	answer, err := c.ask(ctx, deadline, stepQuestion(s))
	if err == nil && answer.op == 'b' {
		if refusalCause(answer.detail) == causeEnded {
			return stepAnswer{}, errEnded
		}
		// A busy server has not looked at what an earlier try did.
		err = refusal(refusalCause(answer.detail))
		answer.wasSent = answer.wasSent && isPassing(err)
	}
	if err != nil && answer.wasSent && s.kind != stepNameRun {
		return stepAnswer{}, unknownOutcome(err)
	} else if err != nil {
		return stepAnswer{}, err
	}
	done := stepAnswer{attributes: answer.replied, isVolatile: byte(answer.detail) == 0 && s.kind != stepNameRun}
	done.StickyGrant = StickyGrant{answer.second, Forever, answer.replied.slot(s.limit)}
	_, done.label, _ = strings.Cut(answer.body, " ")
	done.isRecorded = answer.detail>>8 == 1
	if answer.leftMs != math.MaxUint64 {
		done.Remaining = grant{lease: time.Duration(answer.leftMs) * time.Millisecond, since: answer.sentAt}.remaining()
	}
	return done, nil
}

// end sends a release or a withdrawal, for up to releaseTimeout.
func (c *connections) end(q question) (ReleaseOutcome, error) {
	answer, err := c.ask(context.Background(), time.Now().Add(releaseTimeout), q)
	switch {
	case err != nil && answer.wasSent:
		err = &causedError{ErrIndeterminate, err}
	case err != nil:
	case answer.op == 'b':
		return 0, c.releaseFailed(q.key, refusal(refusalCause(answer.detail)))
	case answer.op == 'R' || answer.op == 'd' && answer.detail == 1:
		return Released, nil
	case answer.wasSent:
		return Over, nil
	default:
		return NotCurrent, nil
	}
	if c.addToBacklog(q) {
		c.config.Logger.Warn("ticketing: a release failed; retrying while the client is open", "key", q.key, "error", err)
		return 0, err
	}
	return 0, c.releaseFailed(q.key, err)
}

// releaseFailed logs err and returns it.
func (c *connections) releaseFailed(key string, err error) error {
	c.config.Logger.Warn("ticketing: a release failed; the lease will end the lock", "key", key, "error", err)
	return err
}

func (c *connections) waitReady(ctx context.Context) error {
	// Only a leader answers a release, and token 0 changes nothing.
	_, err := c.ask(ctx, deadlineOf(ctx), releaseQuestion(readyKey, 0))
	if err == context.DeadlineExceeded {
		return &causedError{ErrNoLeader, err}
	}
	return err
}

func (c *connections) renew(ctx context.Context, g grant, lease time.Duration, deadline time.Time) (renewal, error) {
	if g.claim == nil {
		return renewal{}, ErrUnsupported
	}
	answer, err := c.ask(ctx, deadline, question{
		need: need{isLevel4: true, isEnding: g.isJob, isLasting: true}, key: g.key, answerOp: 'k', patience: g.renewalInterval(),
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
		need: need{isLevel4: true, isLasting: p.isLasting}, key: p.key, answerOp: 'h', patience: wait + releaseAnswerTimeout,
		isTicketWatch: p.isForTicket, needsContact: p.isLasting && !p.isForTicket,
		frame: func(out []byte, owner uint64) []byte {
			return appendWatch(out, uint8(wait/time.Second), owner, p.version, p.key)
		},
	})
	if err == nil && answer.op == 'b' {
		err = refusal(refusalCause(answer.detail))
	}
	return listing{answer.second, answer.holders}, err
}
