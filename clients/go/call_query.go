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

// A query is a request that is safe to repeat on any node: a renewal, a release, a withdrawal, a watch or a step.
type query struct {
	need
	key string
	// token is that of a release by token alone, whose answer has no owner.
	token uint64
	// claim is that of a withdrawal, or of a release by token and claim.
	claim *claim
	// replyOp is the op of its answer, unless that is a 'b' or an 'N'.
	replyOp byte
	frame   func(out []byte, owner uint64) []byte
	// holder is that of a release by name.
	holder     string
	attributes attributes
	// timeout is the time after which a connection that has not answered it is closed.
	timeout time.Duration
	// isTicketWatch is true for a watch that must stay within ticketWatchesMax.
	isTicketWatch bool
	// needsContact makes it fail with errNoContact if it is overdue, or no leader has had it for contactTimeout.
	needsContact bool
}

func releaseQuery(key string, token uint64) query {
	return query{
		need: need{outlastsClose: true, awaitsCredentials: token != 0}, key: key, token: token, replyOp: 'R',
		timeout: releaseAnswerTimeout,
		frame:   func(out []byte, _ uint64) []byte { return appendRelease(out, token, key) },
	}
}

func withdrawalQuery(claim *claim, token uint64) query {
	return query{
		need: need{isLevel4: true, hasClaim: true, outlastsClose: true, awaitsCredentials: true},
		key:  claim.key, replyOp: 'd', timeout: releaseAnswerTimeout,
		frame: func(out []byte, owner uint64) []byte { return appendWithdraw(out, owner, token, claim.id, claim.key) },
		claim: claim,
	}
}

func stepQuery(s step) query {
	outlastsClose := s.kind == stepFinish || s.kind == stepRetry || s.kind == stepLookUp
	q := query{
		need: need{isLevel4: true, hasClaim: s.claim != nil, outlastsClose: outlastsClose, awaitsCredentials: true},
		key:  s.key, replyOp: 'S', timeout: releaseAnswerTimeout, attributes: s.attributes,
		frame: func(out []byte, owner uint64) []byte { return appendStep(out, owner, s) },
	}
	if s.kind.isOfRun() {
		q.replyOp = 'U'
	}
	return q
}

// A sentQuery is a question that was sent on one session.
type sentQuery struct {
	query
	queryResult
	// done takes one value: nil once the answer is complete.
	done       chan error
	isAnswered bool
	overdue    *time.Timer
}

type queryResult struct {
	reply
	sentAt  reading
	holders []Holder
	// replyAttributes has the attributes of the reply.
	replyAttributes attributes
	// wasSent is true if a try without an answer may have been executed.
	wasSent bool
}

// runQuery sends a question to whichever node leads, until it is answered or the deadline has passed.
func (c *connections) runQuery(ctx context.Context, deadline time.Time, q query) (queryResult, error) {
	defer c.use()()
	// Close waits for releases and withdrawals, and ends the others.
	closing := c.closing
	if q.outlastsClose {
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
			return queryResult{wasSent: wasSent}, err
		}
		c.mu.Lock()
		sent := session.sendQuery(q)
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
			result := sent.queryResult
			if result.op == 'b' && result.replyAttributes.refusal() != nil {
				return queryResult{}, result.replyAttributes.refusal()
			}
			result.wasSent = wasSent
			return result, nil
		}
		wasSent = wasSent || err != errRefused
		if err != errRepeat && err != errRefused {
			return queryResult{wasSent: wasSent}, err
		}
		c.mu.Lock()
		hadLeader = session.hasServed || readClocks().since(sent.sentAt) > contactTimeout
		c.mu.Unlock()
	}
}

func (s *session) sendQuery(q query) *sentQuery {
	sent := &sentQuery{query: q, done: make(chan error, 1)}
	switch {
	case s.isEnded:
		sent.report(errRefused)
		return sent
	case q.isTicketWatch && s.watches >= ticketWatchesMax:
		sent.report(errNoRoomToWatch)
		return sent
	case q.replyOp == 'h':
		s.watches++
		s.startHeartbeat()
	}
	s.backend.lastOwner++
	if id := (releaseID{q.token, q.key}); q.replyOp == 'R' {
		s.releases[id] = append(s.releases[id], sent)
	} else {
		s.queries[s.backend.lastOwner] = sent
	}
	sent.sentAt = readClocks()
	sent.overdue = time.AfterFunc(q.timeout, func() { s.handleOverdue(sent) })
	s.output = append(s.output, q.attributes...)
	s.output = q.frame(s.output, s.backend.lastOwner)
	s.wake()
	return sent
}

func (s *session) eachQuery(do func(*sentQuery)) {
	for _, sent := range s.queries {
		do(sent)
	}
	for _, queries := range s.releases {
		for _, sent := range queries {
			do(sent)
		}
	}
}

func (s *session) hasQuery(matches func(*sentQuery) bool) bool {
	for _, sent := range s.queries {
		if matches(sent) {
			return true
		}
	}
	return false
}

// handleOverdue closes a connection on which a query is overdue: its host may be gone, or its process stopped.
func (s *session) handleOverdue(sent *sentQuery) {
	s.backend.mu.Lock()
	defer s.backend.mu.Unlock()
	if sent.isAnswered || s.isEnded {
		return
	}
	if sent.replyOp == 'k' {
		// A node that answers other renewals is only slow. A new connection would put this one behind them all.
		if left := sent.timeout - time.Since(s.renewedAt); left > 0 {
			sent.overdue.Reset(left)
			return
		}
		s.backend.routes.hurry()
	}
	if sent.needsContact {
		sent.report(errNoContact)
	}
	s.end(endLost, "")
}

// handleReleaseReply takes an 'R' or an 'N'.
func (s *session) handleReleaseReply(r reply) {
	if sent := s.takeRelease(r); sent != nil {
		s.completeQuery(sent)
	} else {
		s.end(endProtocol, "")
	}
}

// takeRelease removes the release that a reply answers. It returns nil if there is none.
func (s *session) takeRelease(r reply) *sentQuery {
	id := releaseID{r.number, r.body}
	queries := s.releases[id]
	if len(queries) == 0 {
		return nil
	}
	if s.releases[id] = queries[1:]; len(queries) == 1 {
		delete(s.releases, id)
	}
	sent := queries[0]
	sent.reply, sent.isAnswered = r, true
	sent.overdue.Stop()
	s.roundTrip = readClocks().since(sent.sentAt)
	return sent
}

func (s *session) handleQueryReply(r reply) {
	sent := s.queries[r.number]
	key := r.body
	if r.op == 'U' {
		key, _, _ = strings.Cut(key, " ")
	}
	if sent == nil || sent.key != key || r.op != sent.replyOp && r.op != 'b' || r.op == 'h' && r.detail > holdersMax {
		s.end(endProtocol, "")
		return
	}
	sent.reply, sent.replyAttributes = r, s.attributes
	if r.op == 'h' && r.detail > 0 {
		s.listing = sent
	} else {
		s.completeQuery(sent)
	}
}

func (s *session) handleHolder(holder Holder) {
	sent := s.listing
	if sent.holders = append(sent.holders, holder); len(sent.holders) == int(sent.detail) {
		s.listing = nil
		s.completeQuery(sent)
	}
}

func (s *session) completeQuery(sent *sentQuery) {
	if sent.replyOp != 'R' {
		delete(s.queries, sent.number)
	}
	sent.isAnswered = true
	sent.overdue.Stop()
	switch sent.replyOp {
	case 'R', 'd':
		if s.roundTrip = readClocks().since(sent.sentAt); sent.sentAt.after(s.answeredUpTo) {
			s.answeredUpTo = sent.sentAt
		}
	case 'h':
		s.watches--
	case 'k':
		s.renewedAt = time.Now()
	}
	sent.report(nil)
}

// report tells the caller, if it still waits.
func (q *sentQuery) report(err error) {
	offer(q.done, err)
}

func (c *connections) release(g grant, isLost bool) (ReleaseOutcome, error) {
	if g.claim == nil {
		return c.releaseUnclaimed(g, isLost)
	}
	// The claim tells this grant from a later one with the same token, as after the restart of a single server.
	outcome, err := c.runRelease(withdrawalQuery(g.claim, g.token))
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
	lookUp := stepQuery(step{kind: stepLookUp, grant: grant{key: key}, name: holder})
	found, err := c.runQuery(context.Background(), time.Now().Add(releaseTimeout), lookUp)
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
	outcome, err := c.runRelease(query{
		need: need{isLevel4: true, outlastsClose: true, awaitsCredentials: true}, key: key, holder: holder, replyOp: 'd',
		timeout: releaseAnswerTimeout,
		frame:   func(out []byte, owner uint64) []byte { return appendReleaseName(out, owner, token, key, holder) },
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
		if s != nil && s.hasQuery(func(q *sentQuery) bool { return q.key == key && q.holder == holder }) {
			s.end(endLost, "")
		}
	}
}

func (c *connections) step(ctx context.Context, deadline time.Time, s step) (stepAnswer, error) {
	defer c.delayClose()()
	result, err := c.runQuery(ctx, deadline, stepQuery(s))
	if err == nil && result.op == 'b' {
		if refusalCause(result.detail) == causeEnded {
			return stepAnswer{}, errEnded
		}
		// A busy server has not looked at what an earlier try did.
		err = refusal(refusalCause(result.detail))
		result.wasSent = result.wasSent && isPassing(err)
	}
	if err != nil && result.wasSent && s.kind != stepNameRun {
		return stepAnswer{}, unknownOutcome(err)
	} else if err != nil {
		return stepAnswer{}, err
	}
	done := stepAnswer{attributes: result.replyAttributes, isVolatile: byte(result.detail) == 0 && s.kind != stepNameRun}
	done.StickyGrant = StickyGrant{result.second, Forever, result.replyAttributes.slot(s.limit)}
	_, done.label, _ = strings.Cut(result.body, " ")
	done.isRecorded = result.detail>>8 == 1
	if result.leftMs != math.MaxUint64 {
		done.Remaining = grant{lease: time.Duration(result.leftMs) * time.Millisecond, since: result.sentAt}.remaining()
	}
	return done, nil
}

// runRelease sends a release or a withdrawal, for up to releaseTimeout.
func (c *connections) runRelease(q query) (ReleaseOutcome, error) {
	result, err := c.runQuery(context.Background(), time.Now().Add(releaseTimeout), q)
	switch {
	case err != nil && result.wasSent:
		err = &causedError{ErrIndeterminate, err}
	case err != nil:
	case result.op == 'b':
		return 0, c.releaseFailed(q.key, refusal(refusalCause(result.detail)))
	case result.op == 'R' || result.op == 'd' && result.detail == 1:
		return Released, nil
	case result.wasSent:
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
	_, err := c.runQuery(ctx, deadlineOf(ctx), releaseQuery(readyKey, 0))
	if err == context.DeadlineExceeded {
		return &causedError{ErrNoLeader, err}
	}
	return err
}

func (c *connections) renew(ctx context.Context, g grant, lease time.Duration, deadline time.Time) (renewal, error) {
	if g.claim == nil {
		return renewal{}, ErrUnsupported
	}
	result, err := c.runQuery(ctx, deadline, query{
		need: need{isLevel4: true, outlastsClose: g.isJob, awaitsCredentials: true}, key: g.key, replyOp: 'k',
		timeout: g.renewalInterval(),
		frame: func(out []byte, owner uint64) []byte {
			return appendRenew(out, uint8(lease/time.Second), owner, g.token, g.claim.id, g.key)
		},
	})
	switch {
	case err != nil:
		return renewal{}, err
	case result.op == 'k':
		return renewal{result.sentAt, time.Duration(result.detail) * time.Millisecond}, nil
	case refusalCause(result.detail) == causeForbidden:
		return renewal{}, &causedError{ErrRenewalRefused, ErrForbidden}
	}
	return renewal{}, ErrRenewalRefused
}

func (c *connections) holders(ctx context.Context, p poll) (listing, error) {
	wait := watchWait
	if p.version == 0 {
		wait = 0
	}
	result, err := c.runQuery(ctx, p.deadline, query{
		need: need{isLevel4: true, awaitsCredentials: p.isWatch}, key: p.key, replyOp: 'h',
		timeout: wait + releaseAnswerTimeout, isTicketWatch: p.isForTicket, needsContact: p.isWatch && !p.isForTicket,
		frame: func(out []byte, owner uint64) []byte {
			return appendWatch(out, uint8(wait/time.Second), owner, p.version, p.key)
		},
	})
	if err == nil && result.op == 'b' {
		err = refusal(refusalCause(result.detail))
	}
	return listing{result.second, result.holders}, err
}
