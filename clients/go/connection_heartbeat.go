package ticketing

// This file detects dead peers on a session, in two independent ways. Its timers take the lock mu of the connections,
// and all other methods need it to be held.
//
// While an attempt, which is one acquire request, or a watch waits on the server, the session ticks every 500 ms:
//
//   - A ping shows the server that the client is alive, and has no reply. Without pings, each queued acquire of a
//     frozen client would be granted, and block its key for a lease.
//   - A probe shows the client that the connection is alive, which matters when a firewall has forgotten it without a
//     reset. After 3 s of silence the session repeats its hello, the request for the node's protocol level. A server at
//     level 4 replies at once, without a commit and whatever the identity's rights. After 5 s more, the connection is
//     replaced. At level 1, the release of token 0 that level1.go sends each second does this job.
//   - A false alarm would fail the calls that do not retry. So any received byte counts as a reply, and an overloaded
//     server keeps its connection. Silence is counted in ticks, so a pause of this process counts as only one.
//
// An idle session is checked when it becomes outdated, which means that it still names a leader that another node has
// stopped naming. That applies only if the old or the new leader's address is not configured (see routes):
//
//   - Its machine may have rebooted, and the dead connection would never announce that its node now leads. So the
//     session writes one keep-alive, which such a machine answers with a reset. It waits one tick first, because a
//     former leader may be closing the connection, and a reset could discard its refusals.
//   - The keep-alive may never be acknowledged. The kernel then stops its own probes, and keeps the dead connection for
//     minutes, by which time its node may lead again. So a session that is still outdated, silent and idle 5 s later is
//     replaced. That is safe: it has no request to lose, and a healthy node would have announced the new leader.

import "time"

const (
	// tickInterval is the time between two ticks, and so between two pings. The server drops a session's waiters after
	// 3 s of silence.
	tickInterval = 500 * time.Millisecond
	// probeAfterTicks is the number of quiet ticks before a probe, which takes the place of a ping: 3 s. Every probe
	// costs the leader a write.
	probeAfterTicks = 6
	// firstProbeAfterTicks replaces probeAfterTicks when the ticks start. The connection may have died while it was
	// idle, so the first probe comes after 1 s.
	firstProbeAfterTicks = 2
	// answerTicks is the number of ticks that the reply to a probe may take: 5 s, as long as a release is tried.
	answerTicks = 10
)

// A heartbeat is the part of a session's state that this file uses.
type heartbeat struct {
	// isTicking is true while a tick is scheduled. isPinging is true while the ticks send pings, which only attempts
	// need.
	isTicking, isPinging bool
	// quietTicks counts the ticks since the last byte arrived.
	quietTicks int
	// keepAliveTimer runs the next step in the check of an outdated session.
	keepAliveTimer *time.Timer
	// isSilent is true if no byte has arrived since the session became outdated.
	isSilent bool
}

// scheduleKeepAlive starts the check of a session that has become outdated. It writes a keep-alive after one tick, if
// the session is idle then.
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

// replaceIfSilent is the second step of that check. It ends the session if no byte arrives within ticksLeft ticks, and
// the session is then still idle and outdated.
func (s *session) replaceIfSilent(ticksLeft int) {
	switch {
	case !s.isSilent:
	case ticksLeft > 0:
		s.afterKeepAliveTick(func() { s.replaceIfSilent(ticksLeft - 1) })
	case s.isIdle() && s.backend.routes.nodes[s.index].isOutdated:
		// Unlike foundDead, replace only this connection. Another one has announced the new leader, so the network
		// works. And if the old leader's machine also ran the name server, a connection that is closed now could not be
		// dialled again.
		s.end(endReplaced, "")
	}
}

// afterKeepAliveTick runs step after one tick, with the lock held, unless the session has ended or a new check has
// begun.
func (s *session) afterKeepAliveTick(step func()) {
	var timer *time.Timer
	timer = time.AfterFunc(tickInterval, func() {
		s.backend.mu.Lock()
		defer s.backend.mu.Unlock()
		// Stop cannot cancel a timer that has fired and is waiting for the lock, so check that this is the current one.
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

// beforeAcquire starts the heartbeat for an attempt. It sends the first ping ahead of the request, because the server
// drops the waiters of a silent session only if that session has pinged.
func (s *session) beforeAcquire() {
	if !s.isPinging {
		s.isPinging = true
		s.output = append(s.output, pingFrame...)
	}
	s.startHeartbeat()
}

// startHeartbeat starts the ticks, unless they are running. It is called for a request whose reply may take long.
func (s *session) startHeartbeat() {
	if !s.isTicking {
		// Start the count at 4 of 6, so that the first probe comes after 2 ticks.
		s.isTicking, s.quietTicks = true, probeAfterTicks-firstProbeAfterTicks
		time.AfterFunc(tickInterval, s.tick)
	}
}

// tick sends a ping or a probe, or gives the connection up. It schedules the next tick for as long as an attempt or a
// watch waits.
func (s *session) tick() {
	s.backend.mu.Lock()
	defer s.backend.mu.Unlock()
	s.isPinging = s.isLevel4 && len(s.attempts) > 0
	if s.isTicking = !s.isEnded && len(s.attempts)+s.watches > 0; !s.isTicking {
		return
	}
	switch s.quietTicks++; {
	case s.quietTicks >= probeAfterTicks+answerTicks:
		// The probe was sent when the count was 6, and has had its 10 ticks.
		s.backend.foundDead(s)
		return
	case s.quietTicks == probeAfterTicks:
		// The probe is a hello, which is encoded as a release of token 0. The session need not remember that it awaits
		// the reply, because it accepts an offer of a level at any time.
		s.output = appendRelease(s.output, 0, helloKey)
		s.wake()
	case s.isPinging:
		s.output = append(s.output, pingFrame...)
		s.wake()
	}
	time.AfterFunc(tickInterval, s.tick)
}

// foundDead replaces a connection whose probe got no reply.
func (c *connections) foundDead(dead *session) {
	// The logger may block, or call the client, so it must not run under mu.
	go c.log.Warn("ticketing: no reply to a probe for 5 s, reconnecting", "address", c.connectors[dead.index].address)
	dead.end(endReplaced, "")
	if c.routes.leaderSession() != nil {
		return
	}
	// No connection has brought news of another leader, so a firewall that forgot this one has probably forgotten all.
	// Replace the idle ones too, because finding them dead one by one would take seconds for each.
	for index := range c.routes.nodes {
		if s := c.routes.nodes[index].session; s != nil && s.isIdle() {
			s.end(endReplaced, "")
		}
	}
}
