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
	client    *connections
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
	acquires     map[uint64]*acquireCall
	releases     map[releaseID][]*query
	// answered is the time at which the newest answered release or withdrawal was sent.
	answered reading
	heartbeat
	// probe is set while the probes of level1.go are sent.
	probe *time.Timer

	// isLevel4 is true once the node has offered that level. Until then it gets only the frames of level 1.
	isLevel4   bool
	hasOffered bool
	isGreeted  bool
	queries    map[uint64]*query
	// attributes are those of the reply that is arriving, or being handled.
	attributes attributes
	// listing is the watch whose holders are arriving.
	listing *query
	// watches counts the unanswered watches, which the server counts too even if no one waits for them.
	watches int
	// renewedAt is the time at which a renewal was last answered.
	renewedAt time.Time
}

type releaseID struct {
	token uint64
	key   string
}

// start makes a session of a connection that is through its handshake. input is what was read behind it. The
// caller has the client's lock.
func (c *connections) start(index int, conn net.Conn, roundTrip time.Duration, input []byte) *session {
	s := &session{
		client:    c,
		index:     index,
		conn:      conn,
		roundTrip: roundTrip,
		hasOutput: make(chan struct{}, 1),
		ended:     make(chan struct{}),
		acquires:  map[uint64]*acquireCall{},
		releases:  map[releaseID][]*query{},
		queries:   map[uint64]*query{},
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
		s.client.mu.Lock()
		output := s.output
		s.output = nil
		s.client.mu.Unlock()
		if _, err := s.conn.Write(output); err != nil {
			s.lose()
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
		s.client.mu.Lock()
		s.quietTicks, s.isSilent = 0, false
		input = s.takeReplies(input)
		isEnded := s.isEnded
		s.client.mu.Unlock()
		if isEnded {
			return
		}
		count, err := s.conn.Read(buffer)
		input = append(input, buffer[:count]...)
		if err != nil && count == 0 {
			s.lose()
			return
		}
	}
}

// takeReplies takes all complete replies, and returns the rest.
func (s *session) takeReplies(input []byte) []byte {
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
			s.take(found)
			s.attributes = ""
		} else if s.attributes += attributes("+" + found.body + "\n"); len(s.attributes) > attributesBytesMax {
			s.end(endProtocol, "")
		}
	}
	return input
}

func (s *session) take(r reply) {
	if (r.op == 'e') != (s.listing != nil) {
		s.end(endProtocol, "")
		return
	}
	if r.op != 'E' {
		s.client.accepted(s.index)
	}
	switch r.op {
	case 'H':
		s.offered(r.detail)
		return
	case 'A':
		s.granted(r.number, r.second, r.body, 0)
	case 'g':
		s.granted(r.number, r.second, r.body, time.Duration(r.detail)*time.Millisecond)
	case 'T':
		err := s.singleServerError()
		if err == nil {
			err = ErrTimeout
		}
		s.notAcquired(r.number, r.body, err)
	case 'B':
		s.notAcquired(r.number, r.body, ErrBusy)
	case 'b':
		if s.queries[r.number] != nil {
			s.queryAnswered(r)
		} else {
			s.acquireRefused(r.number, r.body, refusalCause(r.detail))
		}
	case 'k', 'd', 'h', 'S', 'U':
		s.queryAnswered(r)
	case 'e':
		s.holderListed(Holder{Token: r.number, Label: r.body})
	case 'R', 'N':
		s.released(r)
	case 'L':
		s.hasAnnounced = true
		s.client.leaderAnnounced(s.index, r.body)
		s.mayHaveLed = s.mayHaveLed || !s.client.routes.isOtherNode(s.index, r.body)
		return
	case 'M':
		s.client.moved(s.index, r.body)
		s.refused()
		return
	case 'E':
		s.takeError(r.body)
		return
	}
	if !s.hasServed && !s.isEnded {
		s.hasServed = true
		s.client.referredTo = ""
		s.client.routes.hasServed(s.index)
		s.client.notify()
	}
}

func (s *session) greet() {
	if !s.isGreeted {
		s.isGreeted = true
		s.send(releaseQuestion(helloKey, 0))
	}
}

// isNegotiated reports whether requests may be sent. Only a leader's level decides what is supported, and an empty follower
// offers level 1. So below level 4 the lock table must have answered: the hello if the node knows none, otherwise a probe.
func (s *session) isNegotiated() bool {
	return s.isLevel4 || s.hasServed && s.isGreeted
}

// offered takes an 'H': the answer to a hello, or the news of a higher level.
func (s *session) offered(level uint32) {
	if hello := s.takeRelease(reply{op: 'N', body: helloKey}); hello != nil {
		hello.end(nil)
	}
	if !s.hasOffered && level < 4 {
		// The probe that isNegotiated waits for.
		s.send(releaseQuestion(readyKey, 0))
	}
	s.hasOffered, s.isLevel4 = true, s.isLevel4 || level >= 4
	s.client.notify()
}

func (s *session) takeError(reason string) {
	switch {
	case reason == "no_leader":
		s.client.routes.isCluster, s.client.referredTo = true, ""
		s.refused()
	case reason == "not_active":
		s.end(endRefused, "")
	case reason == "auth_failed":
		s.end(endAuth, "")
	case reason == "bad_request":
		// The link or this process stood still inside a frame. A new connection mends that.
		s.end(endLost, "")
	case isFault(reason):
		s.end(endProtocol, "")
	default:
		s.end(endUnknown, reason)
	}
}

func (s *session) refused() {
	// Only the nodes of a cluster say this, and such a node announces itself before it serves.
	if s.mayHaveLed {
		s.end(endRefused, "")
	} else {
		s.end(endNotLeading, "")
	}
}

// lose ends a session whose connection is broken. The caller does not have the client's lock.
func (s *session) lose() {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	s.end(endLost, "")
}

// superseded notes that another node leads: the releases may be tried there as well. However often a token is
// released, that ends at most one grant. Queries can be repeated too. The acquires stay, as this node may have granted
// them; those that retry under a claim also send their next attempt.
//
// If a stale announcement leads back here, a new hello finds out whether this node is silent.
func (s *session) superseded() {
	s.isGreeted = false
	for _, call := range s.acquires {
		if call.retries && call.claim != nil {
			call.end(errRepeat)
		}
	}
	s.eachQuery(func(query *query) { query.end(errRepeat) })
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
	if !isRefused && (len(s.acquires) > 0 || s.hasQuery(func(q *query) bool { return q.holder != "" })) {
		// After a plain close the kernel keeps sending. So after an outage, when their calls have ended, an acquire could be
		// granted, and a release by name could end a grant that the name has acquired again.
		reset(s.conn)
	} else {
		// A late release is useful. With TLS this can wait for the socket.
		go s.conn.Close()
	}
	s.client.disconnected(s.index, reason, text)
	for _, call := range s.acquires {
		if call.abandoned != nil {
			call.abandoned.Stop()
		}
		if isRefused {
			call.settle()
		}
		call.end(s.lastAnswer(call, reason, text))
	}
	outcome := errRepeat
	if reason == endNotLeading || reason == endAuth {
		outcome = errRefused
	}
	s.eachQuery(func(query *query) {
		query.overdue.Stop()
		query.end(outcome)
	})
	s.acquires, s.releases, s.queries = nil, nil, nil
}
