package ticketing

// This file detects a single server in a list of several addresses. Single servers share no locks, so two clients could
// each get the same key from a different one.
//
// The leader of a cluster announces itself before it serves. So a grant or a timeout on a connection without any
// announcement proves a single server. The default list is exempt, because its first address is also that of
// `ticketing serve`.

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

// singleServerError is called when this node has granted an attempt or timed it out. It returns an error if that reply
// proves a single server where a cluster is needed.
func (s *session) singleServerError() error {
	if s.hasAnnounced || !s.backend.needsCluster {
		return nil
	}
	return invalid("%s is a single server, which shares no locks with the other addresses: list only that one, or run a "+
		"cluster", s.backend.connectors[s.index].address)
}

// giveBackHere releases a grant that no caller will receive. Unlike giveBack, it uses this session only. On another
// single server, the same token might be another holder's. The caller holds the lock mu of the connections.
func (s *session) giveBackHere(g grant) {
	q := releaseQuery(g.key, g.token)
	if g.claim != nil {
		q = withdrawalQuery(g.claim, g.token)
	}
	sent, c := s.sendQuery(q), s.backend
	// Make close wait for the reply.
	c.calls++
	go func() {
		<-sent.done
		c.mu.Lock()
		defer c.mu.Unlock()
		c.callEnded()
	}()
}
