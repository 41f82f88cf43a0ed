package ticketing

import (
	"math/rand"
	"testing"
	"time"
)

var begin = time.Now()

func connectedRoutes(addresses ...string) (routes, []*session) {
	r := newRoutes(addresses)
	var sessions []*session
	for index := range addresses {
		sessions = append(sessions, &session{index: index})
		r.connected(index, sessions[index], begin)
	}
	return r, sessions
}

func TestASingleServerIsAskedAtOnce(t *testing.T) {
	r, sessions := connectedRoutes("a")
	if got, _ := r.choose(begin); got != sessions[0] {
		t.Errorf("got %v", got)
	}
}

func TestTheNewestAnnouncementCounts(t *testing.T) {
	r, sessions := connectedRoutes("a", "b", "c")
	if got, until := r.choose(begin); got != nil || until != begin.Add(announcementTimeout) {
		t.Errorf("got %v, %v", got, until)
	}
	for _, leader := range []int{1, 2} {
		r.leaderAnnounced(leader-1, r.nodes[leader].address, begin)
		if got, _ := r.choose(begin); got != sessions[leader] {
			t.Errorf("got %v", got)
		}
	}
	r.disconnected(2, false, begin)
	if got, _ := r.choose(begin); got != sessions[1] {
		t.Errorf("got %v", got)
	}
}

func TestTheLeaderIsFoundWhateverWasAnnouncedBefore(t *testing.T) {
	for seed := int64(0); seed < 500; seed++ {
		chance := rand.New(rand.NewSource(seed))
		addresses := []string{"a", "b", "c", "x"}
		r, sessions := connectedRoutes(addresses[:3]...)
		leader := chance.Intn(3)
		for events := chance.Intn(12); events > 0; events-- {
			node := chance.Intn(3)
			switch chance.Intn(3) {
			case 0:
				r.leaderAnnounced(node, addresses[chance.Intn(4)], begin)
			case 1:
				r.disconnected(node, chance.Intn(2) == 0, begin)
			case 2:
				r.connected(node, sessions[node], begin)
			}
		}
		for node := range sessions {
			r.connected(node, sessions[node], begin)
		}
		now, refusals := begin, 0
		for {
			got, until := r.choose(now)
			if got == sessions[leader] {
				break
			}
			if got == nil {
				now = until
			} else {
				// It does not lead, and says that it knows no leader.
				refusals++
				r.isCluster = true
				r.disconnected(got.index, true, now)
				r.connected(got.index, got, now)
			}
			if refusals > 12 || now.After(begin.Add(12*leaderTimeout)) || now.IsZero() {
				t.Fatalf("seed %d: %d refusals, %v", seed, refusals, now)
			}
		}
	}
}

func TestFollowedAddressesAreBoundedAndADeadOneMakesRoom(t *testing.T) {
	r, _ := connectedRoutes("a")
	for index := 1; index <= followedMax; index++ {
		address := string(rune('a' + index))
		if r.follow(address) != index || r.follow(address) != none {
			t.Fatalf("%s is not followed exactly once", address)
		}
	}
	r.leaderAnnounced(0, "b", begin)
	if r.follow("z") != none || r.stopFollowing(0) || r.stopFollowing(1) || !r.stopFollowing(2) || r.follow("z") != 2 {
		t.Errorf("got %v", r.nodes)
	}
}
