package ticketing

// This file adapts calls to a leader at protocol level 1, which has no claims and no renewal. A leader that offers
// level 2 or 3 is treated the same.
//
// Its grant does not report how long it waited, so the lease counts from the latest moment that is surely before the
// grant. Servers answer in the order in which they decide. So if a release is answered before the grant, it was also sent
// before the grant. While an acquire waits, a probe is sent each second: a release of token 0, which changes nothing.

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

// sendUnclaimed sends an acquire without its claim and its label, if the node needs that.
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

func (s *session) sendLevel1Probe() {
	s.backend.mu.Lock()
	defer s.backend.mu.Unlock()
	s.level1Probe = nil
	for _, attempt := range s.attempts {
		if attempt.claim == nil {
			if len(s.releases) == 0 {
				s.sendQuery(releaseQuery(readyKey, 0))
			}
			s.level1Probe = time.AfterFunc(level1ProbeInterval, s.sendLevel1Probe)
			return
		}
	}
}

// unclaimedGrant returns the grant for an acquire without a claim. It is a plain lease, even if the call would have
// liked to renew it.
func (s *session) unclaimedGrant(attempt *attempt, token uint64) grant {
	granted := attempt.grant(token, attempt.sentAt)
	granted.renews, granted.margin = false, 0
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
