package ticketing

import (
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestConnectionsAreChosenAsInTheOtherLibraries(t *testing.T) {
	examples, err := os.ReadFile("../route-examples.txt")
	if err != nil {
		t.Fatal(err)
	}
	var r routes
	now, follows := begin, false
	for _, line := range strings.Split(string(examples), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		for _, step := range strings.Split(line, ", ") {
			words := strings.Fields(step)
			number, _ := strconv.Atoi(words[1])
			switch words[0] {
			case "lists", "follows":
				r, _ = connectedRoutes(words[1:]...)
				now, follows = begin, words[0] == "follows"
			case "says":
				r.compareAnnouncement(number, words[2], now)
				if follows {
					r.follow(words[2])
				}
				r.leaderAnnounced(number, words[2], now)
			case "serves":
				r.markServed(number)
			case "refuses":
				r.disconnected(number, true, now)
			case "opens":
				r.connected(number, &session{index: number}, now)
			case "after":
				now = now.Add(time.Duration(number) * time.Millisecond)
			default:
				got := "-"
				if chosen, _ := r.choose(now); chosen != nil {
					got = strconv.Itoa(chosen.index)
				}
				if step != "chooses "+got {
					t.Errorf("got %s at %q in %q", got, step, line)
				}
			}
		}
	}
}
