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

const probeInterval = time.Second

func appendAcquire(out []byte, wait, lease uint8, owner uint64, key string) []byte {
	out = append(out, 'A', wait, lease)
	out = binary.BigEndian.AppendUint64(out, owner)
	return append(append(out, key...), '\n')
}

// sendUnclaimed sends an acquire without its claim and its label, if the node needs that.
func (s *session) sendUnclaimed(call *acquireCall, wait uint8, owner uint64) bool {
	if s.isLevel4 {
		return false
	}
	s.output = appendAcquire(s.output, wait, uint8(call.lease/time.Second), owner, call.key)
	if s.probe == nil {
		s.probe = time.AfterFunc(probeInterval, s.sendProbe)
	}
	return true
}

func (s *session) sendProbe() {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	s.probe = nil
	for _, call := range s.acquires {
		if call.claim == nil {
			if len(s.releases) == 0 {
				s.send(releaseQuestion(readyKey, 0))
			}
			s.probe = time.AfterFunc(probeInterval, s.sendProbe)
			return
		}
	}
}

// unclaimedGrant returns the grant for an acquire without a claim. It is a plain lease, even if the call would have
// liked to renew it.
func (s *session) unclaimedGrant(call *acquireCall, token uint64) grant {
	granted := call.grant(token, call.sentAt)
	granted.renews, granted.margin = false, 0
	if s.answered.after(call.sentAt) {
		granted.since = s.answered
	}
	return granted
}

// releaseUnclaimed releases by token alone. It sends nothing for a lost grant: a single server that has restarted may
// have given the same token to the next holder.
func (c *connections) releaseUnclaimed(g grant, isLost bool) (ReleaseOutcome, error) {
	if isLost {
		return NotCurrent, nil
	}
	return c.end(releaseQuestion(g.key, g.token))
}
