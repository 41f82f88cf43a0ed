package ticketing

// This file has the session: one authenticated connection, with its requests that have no reply yet. Callers append
// requests to the output, and a writer goroutine sends them. A reader goroutine decodes the replies, and passes them to
// the attempts (call_attempt.go) and the queries (call_query.go). When the session ends, each unanswered request learns
// whether it may have been executed.
//
// A hello is the request that asks a node for its protocol level. Only the leader serves the other requests, from its
// lock table. Any other node refuses the whole session instead. An attempt is one acquire request, and a query is a
// request that is safe to repeat, such as a renewal. The owner id in a request is repeated in its reply.

import (
	"net"
	"time"
)

const (
	// roundTripMax limits the extra round trip for which a caller waits after its deadline.
	roundTripMax = 500 * time.Millisecond
	// lateAnswerTimeout is the time that the reply to an abandoned attempt may take before the connection is closed. It
	// begins no earlier than the end of the server's wait.
	lateAnswerTimeout = 1500 * time.Millisecond
	// releaseAnswerTimeout is the time that the reply to a release, a step or a hello may take before the connection is
	// closed. The host may be gone, or the process may have been stopped.
	releaseAnswerTimeout = 6500 * time.Millisecond
	// readyKey is the key in a release of token 0. Any would do: that token never holds a key.
	readyKey = "ready"
	// readBytes is the size of the read buffer.
	readBytes = 16 * 1024
)

// An endReason is the reason why a connection ended.
type endReason int

const (
	// endLost means that the connection broke, or that a reply was overdue. Any request may have been executed.
	endLost endReason = iota
	// endReplaced is like endLost, for a connection that the heartbeat found dead or suspects to be dead.
	endReplaced
	// endRefused means that the server refused the session. No unanswered attempt was granted, but a query may have
	// been executed.
	endRefused
	// endNotLeading is a refusal by a node that never led during this session, so no query was executed either.
	endNotLeading
	// endAuth means that the server refused the auth token, and with it all unanswered requests.
	endAuth
	// endProtocol means that one side broke the protocol.
	endProtocol
	// endTLS means that the TLS handshake failed in a way that a retry does not fix.
	endTLS
	// endUnknown means that the server gave a reason that this client does not know.
	endUnknown
)

// A session is one authenticated connection, which carries the requests of many callers. backend.mu guards all of it,
// and its methods need that lock to be held unless they take it themselves.
//
// A session sends its hello when it is first chosen for a request, and nothing else until the node has shown its level.
// A level-1 follower refuses a hello together with the connection, so an earlier hello would make the client reconnect
// in a loop.
type session struct {
	backend *connections
	// index is the node's position in routes.nodes.
	index int
	conn  net.Conn
	// roundTrip is the latest measurement: of the handshake at first, and then of a hello, a release or a withdrawal.
	roundTrip time.Duration
	// output has the requests that the writer has not taken yet. hasOutput wakes the writer.
	output    []byte
	hasOutput chan struct{}
	ended     chan struct{}
	isEnded   bool
	// hasServed is true once the node's lock table has replied on this session.
	hasServed bool
	// mayHaveLed is true once the node has announced a leader that may be the node itself.
	mayHaveLed bool
	// hasAnnounced is true once the node has named a leader.
	hasAnnounced bool
	// attempts has the unanswered acquire requests by their owner id.
	attempts map[uint64]*attempt
	// releases has the unanswered releases by token alone, oldest first. Their replies carry no owner id.
	releases map[releaseID][]*sentQuery
	// answeredUpTo is the time at which the newest answered release or withdrawal was sent. The server replies in the
	// order in which it decides, so an attempt that is still unanswered had not been granted by then.
	answeredUpTo reading
	heartbeat
	// level1Probe is the timer for the release of token 0 that is sent each second while an acquire waits at level 1
	// (level1.go), or nil.
	level1Probe *time.Timer

	// isLevel4 is true once the node has offered that level. Until then it gets only the frames of level 1.
	isLevel4 bool
	// hasOffered is true once the node has offered any level.
	hasOffered bool
	// isGreeted is true once a hello has been sent. moveRequests clears it, so that the next request sends another.
	isGreeted bool
	// queries has all other unanswered queries by their owner id.
	queries map[uint64]*sentQuery
	// attributes are those of the reply that is arriving, or being handled.
	attributes attributes
	// listing is the poll whose reply is arriving, or nil. A poll asks for a key's holders, and each holder comes in a
	// frame of its own.
	listing *sentQuery
	// watches counts the unanswered polls. It includes abandoned ones, because the server's limit counts them too.
	watches int
	// renewedAt is the time at which a renewal was last answered.
	renewedAt time.Time
}

type releaseID struct {
	token uint64
	key   string
}

// startSession makes a session of a connection that has finished its handshake. input has the bytes that arrived after
// the challenge. The caller holds mu.
func (c *connections) startSession(index int, conn net.Conn, roundTrip time.Duration, input []byte) *session {
	s := &session{
		backend:   c,
		index:     index,
		conn:      conn,
		roundTrip: roundTrip,
		hasOutput: make(chan struct{}, 1),
		ended:     make(chan struct{}),
		attempts:  map[uint64]*attempt{},
		releases:  map[releaseID][]*sentQuery{},
		queries:   map[uint64]*sentQuery{},
	}
	go s.write()
	go s.read(input)
	return s
}

// write is the writer goroutine. It sends all requests that have gathered in the output with one write.
func (s *session) write() {
	for {
		select {
		case <-s.hasOutput:
		case <-s.ended:
			return
		}
		s.backend.mu.Lock()
		output := s.output
		s.output = nil
		s.backend.mu.Unlock()
		if _, err := s.conn.Write(output); err != nil {
			s.endAsLost()
			return
		}
	}
}

// wake tells the writer of new output.
func (s *session) wake() {
	offer(s.hasOutput, struct{}{})
}

// read is the reader goroutine. input has the bytes that were read before it started.
func (s *session) read(input []byte) {
	buffer := make([]byte, readBytes)
	for {
		s.backend.mu.Lock()
		// For the heartbeat, any byte shows that the connection is alive.
		s.quietTicks, s.isSilent = 0, false
		input = s.handleReplies(input)
		isEnded := s.isEnded
		s.backend.mu.Unlock()
		if isEnded {
			return
		}
		count, err := s.conn.Read(buffer)
		input = append(input, buffer[:count]...)
		if err != nil && count == 0 {
			s.endAsLost()
			return
		}
	}
}

// handleReplies handles all complete replies in input, and returns the bytes that are left.
func (s *session) handleReplies(input []byte) []byte {
	for !s.isEnded {
		found, consumed, err := decode(input)
		input = input[consumed:]
		if err != nil {
			s.end(endProtocol, "")
		}
		if err != nil || found.op == 0 {
			break
		}
		// Each attribute is a frame of its own. They are collected for the reply that follows them.
		if found.op != '+' {
			s.handleReply(found)
			s.attributes = ""
		} else if s.attributes += attributes("+" + found.body + "\n"); len(s.attributes) > attributesBytesMax {
			s.end(endProtocol, "")
		}
	}
	return input
}

// handleReply passes one reply to its handler. connection_wire.go lists the ops. In a grant, r.number is the token,
// r.second the owner id, and r.detail the milliseconds that the request waited.
func (s *session) handleReply(r reply) {
	// The holders of a poll must follow its reply directly, and may appear nowhere else.
	if (r.op == 'e') != (s.listing != nil) {
		s.end(endProtocol, "")
		return
	}
	// A wrong auth token gets only an error, so any other frame shows that the credentials were accepted.
	if r.op != 'E' {
		s.backend.credentialsAccepted(s.index)
	}
	switch r.op {
	case 'H': // an offer of a protocol level
		s.handleLevel(r.detail)
		return
	case 'A': // a grant at level 1
		s.handleGrant(r.number, r.second, r.body, 0)
	case 'g': // a grant
		s.handleGrant(r.number, r.second, r.body, time.Duration(r.detail)*time.Millisecond)
	case 'T': // a timeout
		// A single server among several addresses is a mistake in the settings, which is reported instead.
		err := s.singleServerError()
		if err == nil {
			err = ErrTimeout
		}
		s.handleNotGranted(r.number, r.body, err)
	case 'B': // a busy server at level 1
		s.handleNotGranted(r.number, r.body, ErrBusy)
	case 'b': // a refusal
		// Attempts and queries are refused with the same frame, so the owner id decides.
		if s.queries[r.number] != nil {
			s.handleQueryReply(r)
		} else {
			s.handleAcquireRefusal(r.number, r.body, refusalCause(r.detail))
		}
	case 'k', 'd', 'h', 'S', 'U': // a renewal, a withdrawal or release by name, a poll, a sticky grant, a run's step
		s.handleQueryReply(r)
	case 'e': // one holder
		s.handleHolder(Holder{Token: r.number, Label: r.body})
	case 'R', 'N': // "released", "not current"
		s.handleReleaseReply(r)
	case 'L': // an announcement of the leader
		s.hasAnnounced = true
		s.backend.leaderAnnounced(s.index, r.body)
		s.mayHaveLed = s.mayHaveLed || !s.backend.routes.isOtherNode(s.index, r.body)
		return
	case 'M': // a refusal of the session, with the leader's address
		s.backend.moved(s.index, r.body)
		s.endAsRefused()
		return
	case 'E': // an error
		s.handleError(r.body)
		return
	}
	// The cases that did not return are replies from the lock table, so this node serves.
	if !s.hasServed && !s.isEnded {
		s.hasServed = true
		s.backend.referredTo = ""
		s.backend.routes.markServed(s.index)
		s.backend.notify()
	}
}

// greet sends the hello, unless that was done already.
func (s *session) greet() {
	if !s.isGreeted {
		s.isGreeted = true
		s.sendQuery(releaseQuery(helloKey, 0))
	}
}

// isNegotiated reports whether requests may be sent. Only a leader's level decides what is supported, and a follower
// without data offers level 1. So a level below 4 counts only once the lock table has replied: to the hello itself if
// the server is too old to know hellos, and otherwise to the release of token 0 that handleLevel sends.
func (s *session) isNegotiated() bool {
	return s.isLevel4 || s.hasServed && s.isGreeted
}

// handleLevel handles a node's offer of a protocol level. That is the reply to a hello, or a notice that the level has
// risen.
func (s *session) handleLevel(level uint32) {
	// A hello is sent as a release, so it waits among the releases.
	if hello := s.takeRelease(reply{op: 'N', body: helloKey}); hello != nil {
		hello.report(nil)
	}
	if !s.hasOffered && level < 4 {
		// The first offer is low, and may come from a follower. Only a leader answers this release, which is what
		// isNegotiated waits for.
		s.sendQuery(releaseQuery(readyKey, 0))
	}
	s.hasOffered, s.isLevel4 = true, s.isLevel4 || level >= 4
	s.backend.notify()
}

// handleError handles an error frame, which always ends the session.
func (s *session) handleError(reason string) {
	switch {
	case reason == "no_leader":
		s.backend.routes.isCluster, s.backend.referredTo = true, ""
		s.endAsRefused()
	case reason == "not_active":
		s.end(endRefused, "")
	case reason == "auth_failed":
		s.end(endAuth, "")
	case reason == "bad_request":
		// The link or this process stalled in the middle of a frame. A new connection fixes that.
		s.end(endLost, "")
	case isProtocolFault(reason):
		s.end(endProtocol, "")
	default:
		s.end(endUnknown, reason)
	}
}

// endAsRefused ends the session of a node which has replied that it does not lead.
func (s *session) endAsRefused() {
	// Only the nodes of a cluster reply so, and such a node announces itself before it serves. If it never did, it has
	// executed nothing on this session.
	if s.mayHaveLed {
		s.end(endRefused, "")
	} else {
		s.end(endNotLeading, "")
	}
}

// endAsLost ends a session whose socket has failed. It takes the lock.
func (s *session) endAsLost() {
	s.backend.mu.Lock()
	defer s.backend.mu.Unlock()
	s.end(endLost, "")
}

// moveRequests tells the callers to repeat their requests, because another node now leads. The session stays open.
//
// All queries move. That is safe for a release too: however often a token is released, at most one grant ends. The
// attempts stay here, because this node may have granted them. A call that retries under a claim also makes its next
// attempt, which would replace such a grant.
func (s *session) moveRequests() {
	// An old announcement may make the routes choose this session again. It then sends a new hello, whose timeout
	// closes the connection if the node has fallen silent.
	s.isGreeted = false
	for _, attempt := range s.attempts {
		if attempt.retries && attempt.claim != nil {
			attempt.report(errRepeat)
		}
	}
	s.eachQuery(func(sent *sentQuery) { sent.report(errRepeat) })
}

// end closes the connection, and reports an outcome to each unanswered request. text is the server's reason, for
// endUnknown.
func (s *session) end(reason endReason, text string) {
	if s.isEnded {
		return
	}
	s.isEnded = true
	close(s.ended)
	s.cancelKeepAlive()
	isRefused := reason == endRefused || reason == endNotLeading || reason == endAuth
	// Reset the connection if it has an acquire or a release by name (q.holder) that the server could still execute.
	if !isRefused && (len(s.attempts) > 0 || s.hasQuery(func(q *sentQuery) bool { return q.holder != "" })) {
		// After a plain close the kernel keeps sending. So after an outage, when their calls have long ended, an
		// acquire could be granted, and a release by name could end a grant that the name has acquired again.
		reset(s.conn)
	} else {
		// A release that arrives late still frees its key, so let the kernel send it. With TLS, Close can block on the
		// socket, which must not happen under the lock.
		go s.conn.Close()
	}
	s.backend.disconnected(s.index, reason, text)
	for _, attempt := range s.attempts {
		if attempt.overdue != nil {
			attempt.overdue.Stop()
		}
		if isRefused {
			attempt.markNotGranted()
		}
		attempt.report(s.outcomeWithoutReply(attempt, reason, text))
	}
	// Every query is repeated. errRefused also tells its caller that this try was not executed.
	outcome := errRepeat
	if reason == endNotLeading || reason == endAuth {
		outcome = errRefused
	}
	s.eachQuery(func(sent *sentQuery) {
		sent.overdue.Stop()
		sent.report(outcome)
	})
	s.attempts, s.releases, s.queries = nil, nil, nil
}
