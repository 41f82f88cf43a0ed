package ticketing

// Handles: single servers in one list of addresses. They share no locks, so two clients could each get a key from a
// different one. The leader of a cluster announces itself before it serves, so a grant or a timeout on a connection without
// an announcement proves a single server. The default list is exempt, because its first address is that of
// `ticketing serve` too.

import (
	"sort"
	"strings"
)

// needsCluster reports whether these distinct addresses must be those of a cluster.
func needsCluster(addresses []string) bool {
	sorted := append([]string(nil), addresses...)
	sort.Strings(sorted)
	return len(sorted) > 1 && strings.Join(sorted, ",") != devAddresses
}

// singleServerError returns the error of an acquire that this node has granted or timed out, or nil if it may do so.
func (s *session) singleServerError() error {
	if s.hasAnnounced || !s.backend.needsCluster {
		return nil
	}
	return invalid("%s is a single server, which shares no locks with the other addresses: list only that one, or run a "+
		"cluster", s.backend.connectors[s.index].address)
}

// giveBackHere ends a grant on this connection and no other, where its token might be another holder's.
func (s *session) giveBackHere(g grant) {
	q := releaseQuery(g.key, g.token)
	if g.claim != nil {
		q = withdrawalQuery(g.claim, g.token)
	}
	sent, c := s.sendQuery(q), s.backend
	// Close waits for the answer.
	c.calls++
	go func() {
		<-sent.done
		c.mu.Lock()
		defer c.mu.Unlock()
		c.callEnded()
	}()
}
