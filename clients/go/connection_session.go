package ticketing

import (
	"net"
	"time"
)

const (
	// roundTripMax is the longest round trip for which a caller waits after its deadline.
	roundTripMax = 500 * time.Millisecond
	// lateAnswerTimeout is the time for which the answer to a request without a caller is awaited before the
	// connection is closed. It begins no earlier than the end of the server's wait.
	lateAnswerTimeout = 1500 * time.Millisecond
	// releaseAnswerTimeout is the time after which a connection is closed on which a release or a hello has no
	// answer. The host may be gone, or the process may have been stopped.
	releaseAnswerTimeout = 6500 * time.Millisecond
	// readyKey is the key in a release of token 0. Any would do: that token never holds a key.
	readyKey = "ready"
	// readBytes is the most that is read at once.
	readBytes = 16 * 1024
)

// An endReason is the reason why a connection ended.
type endReason int

const (
	// endLost: it was lost, or an answer did not come in time. What was sent may have been done.
	endLost endReason = iota
	// endReplaced: as endLost. It was found dead, or was idle beside one that was.
	endReplaced
	// endRefused: the server refused all that is unanswered. A release may have been done.
	endRefused
	// endNotLeading: as endRefused, by a node that never led on this connection. No release was done either.
	endNotLeading
	// endAuth: the server refused the auth token, and all that was sent behind it.
	endAuth
	endProtocol
	// endTLS: the TLS handshake failed in a way that a retry does not fix.
	endTLS
	// endUnknown: the server gave a reason that is not known here.
	endUnknown
)

// A session is one authenticated connection, which carries the calls of many callers. All of it is guarded by
// the client's lock.
//
// It sends a hello when it is first chosen for a request, and nothing else until the node has shown its level. A level-1
// follower refuses a hello together with the connection, so sending it earlier would make the client reconnect in a loop.
type session struct {
	backend   *connections
	index     int
	conn      net.Conn
	roundTrip time.Duration
	// output is what the writer has not taken yet; hasOutput wakes it.
	output    []byte
	hasOutput chan struct{}
	ended     chan struct{}
	isEnded   bool
	// hasServed is true once the lock table answered.
	hasServed  bool
	mayHaveLed bool
	// hasAnnounced is true once the node has named a leader.
	hasAnnounced bool
	attempts     map[uint64]*attempt
	releases     map[releaseID][]*sentQuery
	// answeredUpTo is the time at which the newest answered release or withdrawal was sent.
	answeredUpTo reading
	heartbeat
	// level1Probe is set while the probes of level1.go are sent.
	level1Probe *time.Timer

	// isLevel4 is true once the node has offered that level. Until then it gets only the frames of level 1.
	isLevel4   bool
	hasOffered bool
	isGreeted  bool
	queries    map[uint64]*sentQuery
	// attributes are those of the reply that is arriving, or being handled.
	attributes attributes
	// listing is the watch whose holders are arriving.
	listing *sentQuery
	// watches counts the unanswered watches, which the server counts too even if no one waits for them.
	watches int
	// renewedAt is the time at which a renewal was last answered.
	renewedAt time.Time
}

type releaseID struct {
	token uint64
	key   string
}

// startSession makes a session of a connection that is through its handshake. input is what was read behind it. The
// caller has the client's lock.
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

func (s *session) read(input []byte) {
	buffer := make([]byte, readBytes)
	for {
		s.backend.mu.Lock()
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

// handleReplies takes all complete replies, and returns the rest.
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
		if found.op != '+' {
			s.handleReply(found)
			s.attributes = ""
		} else if s.attributes += attributes("+" + found.body + "\n"); len(s.attributes) > attributesBytesMax {
			s.end(endProtocol, "")
		}
	}
	return input
}

func (s *session) handleReply(r reply) {
	if (r.op == 'e') != (s.listing != nil) {
		s.end(endProtocol, "")
		return
	}
	if r.op != 'E' {
		s.backend.credentialsAccepted(s.index)
	}
	switch r.op {
	case 'H':
		s.handleLevel(r.detail)
		return
	case 'A':
		s.handleGrant(r.number, r.second, r.body, 0)
	case 'g':
		s.handleGrant(r.number, r.second, r.body, time.Duration(r.detail)*time.Millisecond)
	case 'T':
		err := s.singleServerError()
		if err == nil {
			err = ErrTimeout
		}
		s.handleNotGranted(r.number, r.body, err)
	case 'B':
		s.handleNotGranted(r.number, r.body, ErrBusy)
	case 'b':
		if s.queries[r.number] != nil {
			s.handleQueryReply(r)
		} else {
			s.handleAcquireRefusal(r.number, r.body, refusalCause(r.detail))
		}
	case 'k', 'd', 'h', 'S', 'U':
		s.handleQueryReply(r)
	case 'e':
		s.handleHolder(Holder{Token: r.number, Label: r.body})
	case 'R', 'N':
		s.handleReleaseReply(r)
	case 'L':
		s.hasAnnounced = true
		s.backend.leaderAnnounced(s.index, r.body)
		s.mayHaveLed = s.mayHaveLed || !s.backend.routes.isOtherNode(s.index, r.body)
		return
	case 'M':
		s.backend.moved(s.index, r.body)
		s.endAsRefused()
		return
	case 'E':
		s.handleError(r.body)
		return
	}
	if !s.hasServed && !s.isEnded {
		s.hasServed = true
		s.backend.referredTo = ""
		s.backend.routes.markServed(s.index)
		s.backend.notify()
	}
}

func (s *session) greet() {
	if !s.isGreeted {
		s.isGreeted = true
		s.sendQuery(releaseQuery(helloKey, 0))
	}
}

// isNegotiated reports whether requests may be sent. Only a leader's level decides what is supported, and an empty follower
// offers level 1. So below level 4 the lock table must have answered: the hello if the node knows none, otherwise a probe.
func (s *session) isNegotiated() bool {
	return s.isLevel4 || s.hasServed && s.isGreeted
}

// handleLevel takes an 'H': the answer to a hello, or the news of a higher level.
func (s *session) handleLevel(level uint32) {
	if hello := s.takeRelease(reply{op: 'N', body: helloKey}); hello != nil {
		hello.report(nil)
	}
	if !s.hasOffered && level < 4 {
		// The probe that isNegotiated waits for.
		s.sendQuery(releaseQuery(readyKey, 0))
	}
	s.hasOffered, s.isLevel4 = true, s.isLevel4 || level >= 4
	s.backend.notify()
}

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
		// The link or this process stood still inside a frame. A new connection mends that.
		s.end(endLost, "")
	case isProtocolFault(reason):
		s.end(endProtocol, "")
	default:
		s.end(endUnknown, reason)
	}
}

func (s *session) endAsRefused() {
	// Only the nodes of a cluster say this, and such a node announces itself before it serves.
	if s.mayHaveLed {
		s.end(endRefused, "")
	} else {
		s.end(endNotLeading, "")
	}
}

// endAsLost ends a session whose connection is broken. The caller does not have the client's lock.
func (s *session) endAsLost() {
	s.backend.mu.Lock()
	defer s.backend.mu.Unlock()
	s.end(endLost, "")
}

// moveRequests notes that another node leads: the releases may be tried there as well. However often a token is
// released, that ends at most one grant. Queries can be repeated too. The acquires stay, as this node may have granted
// them; those that retry under a claim also send their next attempt.
//
// If a stale announcement leads back here, a new hello finds out whether this node is silent.
func (s *session) moveRequests() {
	s.isGreeted = false
	for _, attempt := range s.attempts {
		if attempt.retries && attempt.claim != nil {
			attempt.report(errRepeat)
		}
	}
	s.eachQuery(func(sent *sentQuery) { sent.report(errRepeat) })
}

// end closes the connection, and ends all requests on it. text is a server's reason that is not known here.
func (s *session) end(reason endReason, text string) {
	if s.isEnded {
		return
	}
	s.isEnded = true
	close(s.ended)
	s.cancelKeepAlive()
	isRefused := reason == endRefused || reason == endNotLeading || reason == endAuth
	if !isRefused && (len(s.attempts) > 0 || s.hasQuery(func(q *sentQuery) bool { return q.holder != "" })) {
		// After a plain close the kernel keeps sending. So after an outage, when their calls have ended, an acquire could be
		// granted, and a release by name could end a grant that the name has acquired again.
		reset(s.conn)
	} else {
		// A late release is useful. With TLS this can wait for the socket.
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
