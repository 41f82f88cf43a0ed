package ticketing

import "time"

const (
	// tickInterval is the time between two ticks, and so between two pings. The server drops a session's waiters after
	// 3 s of silence.
	tickInterval = 500 * time.Millisecond
	// probeAfterTicks is the number of quiet ticks before a probe, which takes the place of a ping: 3 s. Every probe
	// costs the leader a write.
	probeAfterTicks = 6
	// firstProbeAfterTicks is the same for the first request after an idle time, during which the connection may have
	// died.
	firstProbeAfterTicks = 2
	// answerTicks is the number of ticks for which the answer is awaited: 5 s, as long as a release is tried.
	answerTicks = 10
)

// A heartbeat gives the signs of life in both directions of a session on which an acquire or a watch waits. It handles:
//
//   - A frozen client, whose acquires would each block their key for a lease. It pings, so the server can drop them.
//   - A connection that died without a reset, as when a firewall has forgotten it. Pings have no reply, so a quiet
//     connection repeats its hello as a probe. A server at level 4 answers that at once, without a commit and
//     whatever the identity's rights. At level 1 the probes of level1.go do this job.
//   - A false alarm, which would fail the calls that do not retry. Any received byte counts as an answer, so a server
//     with a backlog keeps its connection. The silence is counted in ticks, so a pause of this process counts as one.
//   - An outdated connection whose machine was reset. It would never announce that its node now leads, so it gets one
//     keep-alive, which that machine answers with a reset. Not at once: a former leader may be closing the connection,
//     and a reset could discard its refusals.
//   - A keep-alive that is never acknowledged. The kernel then stops its own probes, and keeps the dead connection for
//     minutes, until its node may lead again. So a connection that is still outdated, silent and idle 5 s later is
//     replaced. That is safe: it has no call to lose, and a healthy node would have announced the new leader.
type heartbeat struct {
	isTicking, isPinging bool
	quietTicks           int
	keepAliveTimer       *time.Timer
	// isSilent is true if no byte has arrived since the session became outdated.
	isSilent bool
}

// scheduleKeepAlive writes a keep-alive after one tick, if the session is idle then.
func (s *session) scheduleKeepAlive() {
	s.cancelKeepAlive()
	s.isSilent = true
	s.afterKeepAliveTick(func() {
		if s.isIdle() {
			s.output = append(s.output, keepAlive...)
			s.wake()
			s.replaceIfSilent(answerTicks)
		}
	})
}

func (s *session) replaceIfSilent(ticksLeft int) {
	switch {
	case !s.isSilent:
	case ticksLeft > 0:
		s.afterKeepAliveTick(func() { s.replaceIfSilent(ticksLeft - 1) })
	case s.isIdle() && s.backend.routes.nodes[s.index].isOutdated:
		// Only this one: the others work, and a name server may have failed with the leader.
		s.end(endReplaced, "")
	}
}

// afterKeepAliveTick runs step under the client's lock after one tick.
func (s *session) afterKeepAliveTick(step func()) {
	var timer *time.Timer
	timer = time.AfterFunc(tickInterval, func() {
		s.backend.mu.Lock()
		defer s.backend.mu.Unlock()
		// Stop comes too late for a timer that already waits for the lock.
		if !s.isEnded && s.keepAliveTimer == timer {
			step()
		}
	})
	s.keepAliveTimer = timer
}

func (s *session) cancelKeepAlive() {
	if s.keepAliveTimer != nil {
		s.keepAliveTimer.Stop()
	}
}

func (s *session) isIdle() bool {
	return len(s.attempts)+len(s.queries)+len(s.releases) == 0
}

// beforeAcquire pings unless that is being done anyway, and starts the heartbeat.
func (s *session) beforeAcquire() {
	if !s.isPinging {
		s.isPinging = true
		s.output = append(s.output, pingFrame...)
	}
	s.startHeartbeat()
}

// startHeartbeat notes a request whose reply may take long.
func (s *session) startHeartbeat() {
	if !s.isTicking {
		s.isTicking, s.quietTicks = true, probeAfterTicks-firstProbeAfterTicks
		time.AfterFunc(tickInterval, s.tick)
	}
}

func (s *session) tick() {
	s.backend.mu.Lock()
	defer s.backend.mu.Unlock()
	s.isPinging = s.isLevel4 && len(s.attempts) > 0
	if s.isTicking = !s.isEnded && len(s.attempts)+s.watches > 0; !s.isTicking {
		return
	}
	switch s.quietTicks++; {
	case s.quietTicks >= probeAfterTicks+answerTicks:
		s.backend.foundDead(s)
		return
	case s.quietTicks == probeAfterTicks:
		// Its 'H' needs no bookkeeping: a server may push one anyway.
		s.output = appendRelease(s.output, 0, helloKey)
		s.wake()
	case s.isPinging:
		s.output = append(s.output, pingFrame...)
		s.wake()
	}
	time.AfterFunc(tickInterval, s.tick)
}

// foundDead replaces a connection whose probe got no answer.
func (c *connections) foundDead(dead *session) {
	// The logger may block, or call the client.
	go c.log.Warn("ticketing: no reply to a probe for 5 s, reconnecting", "address", c.connectors[dead.index].address)
	dead.end(endReplaced, "")
	if c.routes.leaderSession() != nil {
		return
	}
	// A firewall that forgot one connection has probably forgotten all, as none has brought news of a leader. Finding
	// them dead one by one would take seconds for each.
	for index := range c.routes.nodes {
		if s := c.routes.nodes[index].session; s != nil && s.isIdle() {
			s.end(endReplaced, "")
		}
	}
}
