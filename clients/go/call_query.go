package ticketing

// This file sends queries. A query is a request that is safe to repeat on any connection: a renewal, a release, a
// withdrawal, a poll of a watch, or a step of a sticky lock or a run. The file has three parts:
//
//   - runQuery sends a query to the leader, and sends it again whenever its session ends or the leader changes.
//   - The session's methods match replies to the queries that were sent. They run with the lock mu of the connections
//     held, except for handleOverdue, which takes it.
//   - The rest of the file has the backend's calls, such as release and renew. They build queries and interpret the
//     replies.
//
// A claim is the random secret of one acquire call, by which a later request names that call's grant. Frames are
// identified by their op, a letter. connection_wire.go lists them.

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"
)

// ticketWatchesMax is the number of unanswered watches on a session at which tickets start no more. The server allows
// 1,024, so this leaves most for the user's own watches.
const ticketWatchesMax = 256

var (
	errNoRoomToWatch = errors.New("too many tickets watch their keys")
	errNoContact     = errors.New("no leader has the watch")
)

// A query describes a request that is safe to repeat on any node.
type query struct {
	// need has the conditions for finding a session: whether the query needs protocol level 4, is still sent while the
	// client closes (outlastsClose), and waits for new credentials if the old ones fail (awaitsCredentials).
	need
	key string
	// token is set for a release by token alone. Its reply has no owner id, so it is matched by token and key.
	token uint64
	// claim is set for a withdrawal, and for a release by token and claim.
	claim *claim
	// replyOp is the op of the expected reply. A refusal may come instead, or "not current" for a release by token
	// alone.
	replyOp byte
	// frame appends the request to out. owner is the id that the reply will carry.
	frame func(out []byte, owner uint64) []byte
	// holder is the name in a release by name.
	holder     string
	attributes attributes
	// timeout is the time after which a connection that has not replied is closed.
	timeout time.Duration
	// isTicketWatch is true for a ticket's watch of its own key, which must stay within ticketWatchesMax.
	isTicketWatch bool
	// needsContact is true for a user's watch. The query then fails with errNoContact if its reply is overdue, or if no
	// leader has had it for contactTimeout.
	needsContact bool
}

// releaseQuery returns a release by token alone. Token 0 releases nothing, so it serves to check a node, and such a
// check does not wait for new credentials.
func releaseQuery(key string, token uint64) query {
	return query{
		need: need{outlastsClose: true, awaitsCredentials: token != 0}, key: key, token: token, replyOp: 'R',
		timeout: releaseAnswerTimeout,
		frame:   func(out []byte, _ uint64) []byte { return appendRelease(out, token, key) },
	}
}

// withdrawalQuery returns a request that ends the claim's grant with this token. With token 0 it ends whatever the
// claim holds or waits for.
func withdrawalQuery(claim *claim, token uint64) query {
	return query{
		need: need{isLevel4: true, hasClaim: true, outlastsClose: true, awaitsCredentials: true},
		key:  claim.key, replyOp: 'd', timeout: releaseAnswerTimeout,
		frame: func(out []byte, owner uint64) []byte { return appendWithdraw(out, owner, token, claim.id, claim.key) },
		claim: claim,
	}
}

// stepQuery returns the request for a step of a sticky lock or a run.
func stepQuery(s step) query {
	// A closing client still sends the steps that end a run (stepFinish and stepRetry), and the look-up that begins a
	// release by name.
	outlastsClose := s.kind == stepFinish || s.kind == stepRetry || s.kind == stepLookUp
	q := query{
		need: need{isLevel4: true, hasClaim: s.claim != nil, outlastsClose: outlastsClose, awaitsCredentials: true},
		key:  s.key, replyOp: 'S', timeout: releaseAnswerTimeout, attributes: s.attributes,
		frame: func(out []byte, owner uint64) []byte { return appendStep(out, owner, s) },
	}
	// The reply is a sticky grant ('S'), or the result of a run's step ('U').
	if s.kind.isOfRun() {
		q.replyOp = 'U'
	}
	return q
}

// A sentQuery is a query that was sent on one session. Each repeat of the query is a new sentQuery.
type sentQuery struct {
	query
	queryResult
	// done has room for one value: nil once queryResult is complete, or the reason to stop waiting for this session.
	done       chan error
	isAnswered bool
	// overdue calls handleOverdue after the query's timeout.
	overdue *time.Timer
}

// A queryResult is the reply to a query, with what is needed to interpret it.
type queryResult struct {
	reply
	sentAt reading
	// holders are those that a poll has listed.
	holders         []Holder
	replyAttributes attributes
	// wasSent is true if the query was also sent in a try that got no reply, and that may have been executed.
	wasSent bool
}

// runQuery sends a query to whichever node leads, until it gets a reply or the deadline passes. After an error, only
// wasSent is set in the result.
//
// Each try finds a session, sends the query, and waits. Two errors lead to another try: errRefused, which means that
// this one was not executed, and errRepeat, which means that it may have been.
func (c *connections) runQuery(ctx context.Context, deadline time.Time, q query) (queryResult, error) {
	defer c.use()()
	// Close interrupts a query, unless the query outlasts it, as a release does. A nil channel is never ready.
	closing := c.closing
	if q.outlastsClose {
		closing = nil
	}
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	for wasSent, hadLeader := false, true; ; {
		if q.needsContact && hadLeader {
			// A user's watch gets contactTimeout to find a leader. That time restarts only if the last try reached a
			// leader (hadLeader), so refusals by followers cannot extend it.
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
				// A refusal whose attributes name a cause is definitive, whatever the query.
				return queryResult{}, result.replyAttributes.refusal()
			}
			result.wasSent = wasSent
			return result, nil
		}
		// Only errRefused proves that this try was not executed.
		wasSent = wasSent || err != errRefused
		if err != errRepeat && err != errRefused {
			return queryResult{wasSent: wasSent}, err
		}
		c.mu.Lock()
		// A node that kept the query this long without refusing it counts as a leader too.
		hadLeader = session.hasServed || readClocks().since(sent.sentAt) > contactTimeout
		c.mu.Unlock()
	}
}

// sendQuery adds a query to the session's output. If the query cannot be sent, its channel done gets the error at once.
func (s *session) sendQuery(q query) *sentQuery {
	sent := &sentQuery{query: q, done: make(chan error, 1)}
	switch {
	case s.isEnded:
		sent.report(errRefused)
		return sent
	case q.isTicketWatch && s.watches >= ticketWatchesMax:
		sent.report(errNoRoomToWatch)
		return sent
	case q.replyOp == 'h': // a poll
		// A poll waits on the server, so a dead connection would go unnoticed without the heartbeat.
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

// eachQuery calls do for each query that has no reply yet, including the releases by token alone.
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

// hasQuery reports whether an unanswered query matches. It ignores the releases by token alone.
func (s *session) hasQuery(matches func(*sentQuery) bool) bool {
	for _, sent := range s.queries {
		if matches(sent) {
			return true
		}
	}
	return false
}

// handleOverdue closes a connection on which a query has had no reply for its timeout. The node's host may be gone, or
// its process stopped. The session's queries then move to another session.
func (s *session) handleOverdue(sent *sentQuery) {
	s.backend.mu.Lock()
	defer s.backend.mu.Unlock()
	if sent.isAnswered || s.isEnded {
		return
	}
	if sent.replyOp == 'k' {
		// This is a renewal. A node that answers other renewals is only slow, and on a new connection this one would
		// queue behind them all.
		if left := sent.timeout - time.Since(s.renewedAt); left > 0 {
			sent.overdue.Reset(left)
			return
		}
		// The lease is running out, so try the other nodes without waiting for them to announce a leader.
		s.backend.routes.hurry()
	}
	if sent.needsContact {
		sent.report(errNoContact)
	}
	s.end(endLost, "")
}

// handleReleaseReply handles the reply to a release by token alone, which is "released" or "not current".
func (s *session) handleReleaseReply(r reply) {
	if sent := s.takeRelease(r); sent != nil {
		s.completeQuery(sent)
	} else {
		s.end(endProtocol, "")
	}
}

// takeRelease removes the oldest release with the reply's token and key, and stores the reply in it. It returns nil if
// there is none.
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

// handleQueryReply handles the reply to any other query, which it finds by the owner id. A reply that does not fit its
// query ends the session.
func (s *session) handleQueryReply(r reply) {
	sent := s.queries[r.number]
	key := r.body
	if r.op == 'U' {
		// In the reply to a step of a run, the record's label may follow the key.
		key, _, _ = strings.Cut(key, " ")
	}
	// A reply fits if it has the query's key, and is the expected reply or a refusal ('b'). The reply to a poll ('h')
	// must also announce at most holdersMax holders.
	if sent == nil || sent.key != key || r.op != sent.replyOp && r.op != 'b' || r.op == 'h' && r.detail > holdersMax {
		s.end(endProtocol, "")
		return
	}
	sent.reply, sent.replyAttributes = r, s.attributes
	if r.op == 'h' && r.detail > 0 {
		// The reply to a poll has only the number of holders. Each holder follows in a frame of its own.
		s.listing = sent
	} else {
		s.completeQuery(sent)
	}
}

// handleHolder adds a holder to the poll whose reply is arriving. The last holder completes the poll.
func (s *session) handleHolder(holder Holder) {
	sent := s.listing
	if sent.holders = append(sent.holders, holder); len(sent.holders) == int(sent.detail) {
		s.listing = nil
		s.completeQuery(sent)
	}
}

// completeQuery updates the session for a query whose reply is complete, and wakes the query's caller.
func (s *session) completeQuery(sent *sentQuery) {
	// takeRelease has already removed a release by token alone.
	if sent.replyOp != 'R' {
		delete(s.queries, sent.number)
	}
	sent.isAnswered = true
	sent.overdue.Stop()
	switch sent.replyOp {
	case 'R', 'd': // a release or a withdrawal
		// A release or a withdrawal does not wait in a key's queue, so it measures the round trip.
		if s.roundTrip = readClocks().since(sent.sentAt); sent.sentAt.after(s.answeredUpTo) {
			s.answeredUpTo = sent.sentAt
		}
	case 'h': // a poll
		s.watches--
	case 'k': // a renewal
		s.renewedAt = time.Now()
	}
	sent.report(nil)
}

// report wakes the query's caller with err. It does nothing if an earlier result is still unread.
func (q *sentQuery) report(err error) {
	offer(q.done, err)
}

// release ends a ticket's grant. isLost is true if its lease may have ended already.
func (c *connections) release(g grant, isLost bool) (ReleaseOutcome, error) {
	if g.claim == nil {
		return c.releaseUnclaimed(g, isLost)
	}
	// The claim distinguishes this grant from a later one with the same token, as after the restart of a single server.
	outcome, err := c.runRelease(withdrawalQuery(g.claim, g.token))
	if err == ErrForbidden {
		// A forbidden release by token alone gets "not current" from the server, so report the same here.
		return NotCurrent, nil
	}
	if outcome == NotCurrent && !isLost && c.wasBacklogged(g.claim) {
		// The caller has repeated a release that failed. The backlog may have completed the first one, so the caller
		// must not conclude that it had lost the lock.
		return Over, nil
	}
	return outcome, err
}

// releaseName releases the sticky grant of the name holder, if it has this token. Token 0 matches any grant.
//
// It looks the grant's token up first. A release without a token would end whichever grant the name has when the
// request arrives, which can be long after its connection was closed.
func (c *connections) releaseName(ctx context.Context, key, holder string, token uint64) (ReleaseOutcome, error) {
	lookUp := stepQuery(step{kind: stepLookUp, grant: grant{key: key}, name: holder})
	found, err := c.runQuery(context.Background(), time.Now().Add(releaseTimeout), lookUp)
	// The reply is either the name's sticky grant ('S'), with its token in found.second, or a refusal with a cause.
	switch cause := refusalCause(found.detail); {
	case err != nil:
		// A look-up releases nothing, so the error is definitive even if the request was sent.
		return 0, c.releaseFailed(key, err)
	case token == 0 && ctx.Err() != nil:
		// The caller has stopped waiting, and may have released and acquired elsewhere since. So the look-up may have
		// found a later grant.
		return 0, ctx.Err()
	case found.op == 'S' && (token == 0 || token == found.second):
		// The name holds the key, with the token that the caller meant.
		token = found.second
	case found.op == 'S' || cause == causeEnded:
		// The name holds the key with another token, or not at all.
		return NotCurrent, nil
	case cause == causeHeldByName:
		// The name holds the key under another identity.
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

// step sends one step of a sticky lock or a run, and decodes the reply. It fails with errEnded if the step's grant is
// not current.
func (c *connections) step(ctx context.Context, deadline time.Time, s step) (stepAnswer, error) {
	defer c.delayClose()()
	result, err := c.runQuery(ctx, deadline, stepQuery(s))
	if err == nil && result.op == 'b' {
		if refusalCause(result.detail) == causeEnded {
			return stepAnswer{}, errEnded
		}
		// A server that is busy for the moment (isPassing) has not checked what an earlier try did, so the outcome
		// stays unknown. Any other refusal is definitive.
		err = refusal(refusalCause(result.detail))
		result.wasSent = result.wasSent && isPassing(err)
	}
	// If a try may have been executed, the outcome is unknown. The exception is stepNameRun, which only asks for the id
	// of a scheduled run, and changes nothing.
	if err != nil && result.wasSent && s.kind != stepNameRun {
		return stepAnswer{}, unknownOutcome(err)
	} else if err != nil {
		return stepAnswer{}, err
	}
	// result.detail has the flags of the reply. Its low byte is 1 if the server's state survives a restart. For a run,
	// the next byte is 1 if there is a record. For a sticky lock, result.second is the token.
	done := stepAnswer{attributes: result.replyAttributes, isVolatile: byte(result.detail) == 0 && s.kind != stepNameRun}
	done.StickyGrant = StickyGrant{result.second, Forever, result.replyAttributes.slot(s.limit)}
	_, done.label, _ = strings.Cut(result.body, " ")
	done.isRecorded = result.detail>>8 == 1
	// The highest number means a lease without end. Any other lease counts from before the step was sent.
	if result.leftMs != math.MaxUint64 {
		done.Remaining = grant{lease: time.Duration(result.leftMs) * time.Millisecond, since: result.sentAt}.remaining()
	}
	return done, nil
}

// runRelease runs a release or a withdrawal for up to releaseTimeout. If no reply comes, it passes the query to the
// backlog where that is allowed, which keeps repeating it in the background (call_backlog.go). It logs every failure.
func (c *connections) runRelease(q query) (ReleaseOutcome, error) {
	result, err := c.runQuery(context.Background(), time.Now().Add(releaseTimeout), q)
	switch {
	case err != nil && result.wasSent:
		// No reply came, and the request may have been executed. This case and the next continue below the switch.
		err = &causedError{ErrIndeterminate, err}
	case err != nil:
	case result.op == 'b': // a refusal
		return 0, c.releaseFailed(q.key, refusal(refusalCause(result.detail)))
	case result.op == 'R' || result.op == 'd' && result.detail == 1: // this request ended the grant
		return Released, nil
	case result.wasSent:
		// The grant had ended, but an earlier try of this release may be what ended it.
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

// waitReady returns nil once a leader has replied.
func (c *connections) waitReady(ctx context.Context) error {
	// Only a leader answers a release, and token 0 changes nothing.
	_, err := c.runQuery(ctx, deadlineOf(ctx), releaseQuery(readyKey, 0))
	if err == context.DeadlineExceeded {
		return &causedError{ErrNoLeader, err}
	}
	return err
}

// renew asks the leader to make the grant last for lease from now. It tries until the deadline.
func (c *connections) renew(ctx context.Context, g grant, lease time.Duration, deadline time.Time) (renewal, error) {
	if g.claim == nil {
		// Only a server that is too old for renewal grants without a claim.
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

// holders sends one poll of a key's holders. The server replies when their version differs from the poll's, or after
// watchWait. Version 0 gets a reply at once.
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
	// result.second is the version of the holders.
	return listing{result.second, result.holders}, err
}
