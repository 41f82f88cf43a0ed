package ticketing

import (
	"context"
	"errors"
	"net"
	"time"
)

const (
	// roundTripMax is the longest round trip for which a caller waits after its deadline.
	roundTripMax = 500 * time.Millisecond
	// lateAnswerTimeout is the time for which the answer to a request without a caller is awaited before the
	// connection is closed. It begins no earlier than the end of the server's wait.
	lateAnswerTimeout = 1500 * time.Millisecond
	// releaseAnswerTimeout is the time after which a connection is closed on which a release, or a probe, has no
	// answer. The host may be gone, or the process may have been stopped.
	releaseAnswerTimeout = 6500 * time.Millisecond
	// probeInterval is the time between two releases on a connection on which acquires wait.
	probeInterval = time.Second
	// probeKey is the key in probes. Any would do: token 0 never holds a key.
	probeKey = "probe"
	// readBytes is the most that is read at once.
	readBytes = 16 * 1024
)

// An endReason is the reason why a connection ended.
type endReason int

const (
	// endLost: it was lost, or an answer did not come in time. What was sent may have been done.
	endLost endReason = iota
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

// errRefused is the outcome of an acquire that may be asked for again, on another connection.
var errRefused = errors.New("refused")

// errRefusedInQueue is the same, of one that a server which led had in its queue.
var errRefusedInQueue = errors.New("refused in the queue")

// A session is one authenticated connection, which carries the calls of many callers. All of it is guarded by
// the client's lock.
//
// An acquire counts as sent once its frame is in the output. From then on only an answer is definitive:
//
//   - At the end of its wait the call goes on for one round trip, in which it takes a refusal and no grant.
//     After that its outcome is unknown.
//   - A grant that no caller waits for is released in the background. If no answer comes to a call that is
//     over, the connection is closed, which removes the request from the server's queue.
//
// A lease counts from the latest moment that is surely before the grant. Servers answer in the order in which
// they decide. So if a release is answered before the grant, it was also sent before the grant. While an acquire
// waits, a release of token 0 is sent each second, which changes nothing.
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
	acquires   map[uint64]*acquireCall
	releases   map[releaseID][]*releaseCall
	// answered is the time at which the newest answered release was sent.
	answered    reading
	hasAnswered bool
	probe       *time.Timer
}

type acquireCall struct {
	key    string
	lease  time.Duration
	sentAt reading
	// due is the time at which the server's wait is over.
	due time.Time
	// answer takes one value.
	answer chan acquireAnswer
	// isLate is true once the wait is over: a grant that comes now is given back.
	isLate     bool
	isAnswered bool
	// abandoned closes the connection if no answer comes.
	abandoned *time.Timer
}

type acquireAnswer struct {
	grant grant
	err   error
}

type releaseID struct {
	token uint64
	key   string
}

type releaseCall struct {
	sentAt reading
	// answer takes one value; nil for a probe.
	answer     chan releaseAnswer
	isAnswered bool
	// unanswered closes the connection.
	unanswered *time.Timer
}

// A releaseAnswer is what became of a release on one connection.
type releaseAnswer int

const (
	releaseDone releaseAnswer = iota
	releaseNotCurrent
	// releaseRefused: it was not done, and may be tried elsewhere.
	releaseRefused
	// releaseUnanswered: it may have been done, and may be tried elsewhere.
	releaseUnanswered
)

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
		releases:  map[releaseID][]*releaseCall{},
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
	select {
	case s.hasOutput <- struct{}{}:
	default:
	}
}

func (s *session) read(input []byte) {
	buffer := make([]byte, readBytes)
	for {
		s.client.mu.Lock()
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
		s.take(found)
	}
	return input
}

func (s *session) take(r reply) {
	switch r.op {
	case 'A':
		s.granted(r.number, r.owner, r.body)
	case 'T':
		s.notAcquired(r.number, r.body, ErrTimeout)
	case 'B':
		s.notAcquired(r.number, r.body, ErrBusy)
	case 'R':
		s.released(r.number, r.body, releaseDone)
	case 'N':
		s.released(r.number, r.body, releaseNotCurrent)
	case 'L':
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

func (s *session) granted(token, owner uint64, key string) {
	call := s.acquires[owner]
	if call == nil || call.key != key {
		s.client.releaseInBackground(key, token)
		return
	}
	s.forget(owner, call)
	if call.isLate {
		s.client.releaseInBackground(key, token)
		call.end(ErrIndeterminate)
		return
	}
	since := call.sentAt
	if s.hasAnswered && s.answered.after(since) {
		since = s.answered
	}
	call.answer <- acquireAnswer{grant: grant{key: key, token: token, lease: call.lease, since: since}}
}

func (s *session) notAcquired(owner uint64, key string, err error) {
	call := s.acquires[owner]
	if call == nil || call.key != key {
		s.end(endProtocol, "")
		return
	}
	s.forget(owner, call)
	call.end(err)
}

func (s *session) forget(owner uint64, call *acquireCall) {
	delete(s.acquires, owner)
	s.client.notifyClose()
	call.isAnswered = true
	if call.abandoned != nil {
		call.abandoned.Stop()
	}
}

// end tells the caller, if it still waits.
func (call *acquireCall) end(err error) {
	select {
	case call.answer <- acquireAnswer{err: err}:
	default:
	}
}

func (s *session) released(token uint64, key string, answer releaseAnswer) {
	id := releaseID{token, key}
	calls := s.releases[id]
	if len(calls) == 0 {
		s.end(endProtocol, "")
		return
	}
	call := calls[0]
	call.isAnswered = true
	call.unanswered.Stop()
	if len(calls) == 1 {
		delete(s.releases, id)
	} else {
		s.releases[id] = calls[1:]
	}
	if !s.hasAnswered || call.sentAt.after(s.answered) {
		s.answered, s.hasAnswered = call.sentAt, true
	}
	s.roundTrip = readClocks().since(call.sentAt)
	call.end(answer)
}

// end tells the caller, if there is one that still waits.
func (call *releaseCall) end(answer releaseAnswer) {
	select {
	case call.answer <- answer:
	default:
	}
}

// acquire asks for a lock. The wait is 0 for one immediate try. The server counts whole seconds, so its answer
// can come up to a second after the deadline.
func (s *session) acquire(
	ctx context.Context, key string, isTry bool, lease time.Duration, deadline time.Time,
) (grant, error) {
	c := s.client
	c.mu.Lock()
	if s.isEnded || c.isClosing {
		c.mu.Unlock()
		return grant{}, errRefused
	}
	now := time.Now()
	wait := uint8(0)
	if !isTry {
		wait = waitSeconds(deadline.Sub(now))
	}
	due := now.Add(time.Duration(wait) * time.Second)
	if !isTry && due.After(deadline) {
		deadline = due
	}
	c.owners++
	owner := c.owners
	call := &acquireCall{key: key, lease: lease, sentAt: readClocks(), due: due, answer: make(chan acquireAnswer, 1)}
	s.acquires[owner] = call
	s.output = appendAcquire(s.output, wait, uint8(lease/time.Second), owner, key)
	s.wake()
	if s.probe == nil {
		s.probe = time.AfterFunc(probeInterval, s.sendProbe)
	}
	c.mu.Unlock()

	timer := time.NewTimer(deadline.Sub(now))
	defer timer.Stop()
	select {
	case answer := <-call.answer:
		return answer.grant, answer.err
	case <-ctx.Done():
		return grant{}, s.giveUp(owner, call, &causedError{ErrIndeterminate, ctx.Err()})
	case <-c.closing:
		return grant{}, s.giveUp(owner, call, ErrIndeterminate)
	case <-timer.C:
	}
	c.mu.Lock()
	call.isLate = true
	grace := s.roundTrip
	c.mu.Unlock()
	if grace > roundTripMax {
		grace = roundTripMax
	}
	timer.Reset(grace)
	select {
	case answer := <-call.answer:
		// One that came in the moment before.
		return answer.grant, answer.err
	case <-timer.C:
		return grant{}, s.giveUp(owner, call, ErrIndeterminate)
	}
}

// giveUp ends a call whose answer its caller does not wait for. The connection is closed if that is overdue.
// Closing it earlier would end all other calls on it as unknown.
func (s *session) giveUp(owner uint64, call *acquireCall, err error) error {
	c := s.client
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case answer := <-call.answer:
		if answer.err == nil {
			c.releaseInBackground(answer.grant.key, answer.grant.token)
			return err
		}
		if answer.err == errRefused || answer.err == errRefusedInQueue {
			return err
		}
		return answer.err
	default:
	}
	call.isLate = true
	if s.acquires[owner] == call {
		timeout := lateAnswerTimeout
		if left := time.Until(call.due); left > 0 {
			timeout += left
		}
		call.abandoned = s.loseAfter(timeout, &call.isAnswered)
	}
	return err
}

// lose ends a session whose connection is broken. The caller does not have the client's lock.
func (s *session) lose() {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	s.end(endLost, "")
}

// loseAfter does the same after a while, unless the answer came by then.
func (s *session) loseAfter(timeout time.Duration, isAnswered *bool) *time.Timer {
	return time.AfterFunc(timeout, func() {
		s.client.mu.Lock()
		defer s.client.mu.Unlock()
		if !*isAnswered {
			s.end(endLost, "")
		}
	})
}

// release releases a grant. It returns before the answer if ctx ends.
func (s *session) release(ctx context.Context, key string, token uint64) (releaseAnswer, error) {
	s.client.mu.Lock()
	if s.isEnded {
		s.client.mu.Unlock()
		return releaseRefused, nil
	}
	answer := make(chan releaseAnswer, 1)
	s.sendRelease(key, token, answer)
	s.client.mu.Unlock()
	select {
	case answer := <-answer:
		return answer, nil
	case <-ctx.Done():
		return releaseUnanswered, ctx.Err()
	}
}

func (s *session) sendRelease(key string, token uint64, answer chan releaseAnswer) {
	id := releaseID{token, key}
	call := &releaseCall{sentAt: readClocks(), answer: answer}
	call.unanswered = s.loseAfter(releaseAnswerTimeout, &call.isAnswered)
	s.releases[id] = append(s.releases[id], call)
	s.output = appendRelease(s.output, token, key)
	s.wake()
}

func (s *session) sendProbe() {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	s.probe = nil
	if s.isEnded || len(s.acquires) == 0 {
		return
	}
	if len(s.releases) == 0 {
		s.sendRelease(probeKey, 0, nil)
	}
	s.probe = time.AfterFunc(probeInterval, s.sendProbe)
}

// superseded notes that another node leads: the releases may be tried there as well. However often a token is
// released, that ends at most one grant. The acquires stay, as this node may have granted them.
func (s *session) superseded() {
	for _, calls := range s.releases {
		for _, call := range calls {
			call.end(releaseUnanswered)
		}
	}
}

// end closes the connection, and ends all requests on it. text is a server's reason that is not known here.
func (s *session) end(reason endReason, text string) {
	if s.isEnded {
		return
	}
	s.isEnded = true
	close(s.ended)
	// With TLS this can wait for the socket.
	go s.conn.Close()
	if s.probe != nil {
		s.probe.Stop()
	}
	s.client.disconnected(s.index, reason, text)
	for _, call := range s.acquires {
		if call.abandoned != nil {
			call.abandoned.Stop()
		}
		call.end(s.lastAnswer(call, reason, text))
	}
	answer := releaseUnanswered
	if reason == endNotLeading || reason == endAuth {
		answer = releaseRefused
	}
	for _, calls := range s.releases {
		for _, call := range calls {
			call.unanswered.Stop()
			call.end(answer)
		}
	}
	s.acquires, s.releases = nil, nil
}

// lastAnswer returns the outcome of an acquire that ends with its connection.
func (s *session) lastAnswer(call *acquireCall, reason endReason, text string) error {
	// The lock table answered a request that was sent later, so a leader had this one.
	wasQueued := s.hasAnswered && s.answered.after(call.sentAt)
	switch reason {
	case endRefused, endNotLeading:
		switch {
		case call.isLate && wasQueued:
			return ErrTimeout
		case call.isLate:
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
	seconds := (left + time.Second - 1) / time.Second
	switch {
	case seconds < 1:
		return 1
	case seconds > waitSecondsMax:
		return waitSecondsMax
	}
	return uint8(seconds)
}
