package ticketing

// This file adapts calls to a leader at protocol level 1, which has no renewal and no claims. A claim is the secret by
// which a newer leader recognizes the requests of one call. A leader that offers level 2 or 3 is treated the same.
//
// A grant at level 1 does not report how long it waited. Counted from the request, a lease of 30 s that was granted
// after 25 s would seem to have only 5 s left. So while an acquire waits, the session sends a probe each second: a
// release of token 0, which changes nothing. Servers reply in the order in which they decide. If a probe is answered
// before the grant, the lease began after that probe was sent, and is counted from then.

import (
	"encoding/binary"
	"time"
)

const level1ProbeInterval = time.Second

func appendAcquire(out []byte, wait, lease uint8, owner uint64, key string) []byte {
	out = append(out, 'A', wait, lease)
	out = binary.BigEndian.AppendUint64(out, owner)
	return append(append(out, key...), '\n')
}

// sendUnclaimed sends the attempt as a level-1 acquire, without its claim and its label, and starts the probes. If the
// node is at level 4, it does nothing and returns false.
func (s *session) sendUnclaimed(attempt *attempt, wait uint8, owner uint64) bool {
	if s.isLevel4 {
		return false
	}
	s.output = appendAcquire(s.output, wait, uint8(attempt.lease/time.Second), owner, attempt.key)
	if s.level1Probe == nil {
		s.level1Probe = time.AfterFunc(level1ProbeInterval, s.sendLevel1Probe)
	}
	return true
}

// sendLevel1Probe sends a probe and schedules the next one, for as long as an attempt without a claim waits.
func (s *session) sendLevel1Probe() {
	s.backend.mu.Lock()
	defer s.backend.mu.Unlock()
	s.level1Probe = nil
	for _, attempt := range s.attempts {
		if attempt.claim == nil {
			// A release that is in flight serves as a probe too.
			if len(s.releases) == 0 {
				s.sendQuery(releaseQuery(readyKey, 0))
			}
			s.level1Probe = time.AfterFunc(level1ProbeInterval, s.sendLevel1Probe)
			return
		}
	}
}

// unclaimedGrant returns the grant for an attempt without a claim. It is a plain lease, even if the call would have
// renewed it. The lease counts from the request or from the newest answered probe, whichever was sent later.
func (s *session) unclaimedGrant(attempt *attempt, token uint64) grant {
	granted := attempt.grant(token, attempt.sentAt)
	// Without a margin, the lock counts as lost only when its lease ends.
	granted.renews, granted.margin = false, 0
	// answeredUpTo is when the newest answered release was sent, whether it was a probe or not.
	if s.answeredUpTo.after(attempt.sentAt) {
		granted.since = s.answeredUpTo
	}
	return granted
}

// releaseUnclaimed releases by token alone. It sends nothing for a lost grant: a single server that has restarted may
// have given the same token to the next holder.
func (c *connections) releaseUnclaimed(g grant, isLost bool) (ReleaseOutcome, error) {
	if isLost {
		return NotCurrent, nil
	}
	return c.runRelease(releaseQuery(g.key, g.token))
}
