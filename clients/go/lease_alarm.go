package ticketing

import (
	"sync"
	"time"
)

// leaseCheckInterval is the time between two readings of the clocks that leases are counted on.
const leaseCheckInterval = time.Second

// An alarm is a timer on the clocks that leases are counted on.
//
// It handles a machine that sleeps, which stops timers. One sweep for the whole process reads the clocks and fires the
// timers that are overdue, so a ticket needs no timer event and no system call between its renewals.
type alarm struct{ timer *time.Timer }

var alarms = struct {
	mu         sync.Mutex
	due        map[*alarm]reading
	isSweeping bool
}{due: map[*alarm]reading{}}

// newAlarm calls ring in a goroutine of its own, and again after each set. It may ring early or once more.
func newAlarm(now reading, delay time.Duration, ring func()) *alarm {
	a := &alarm{time.AfterFunc(longestWait, ring)}
	a.set(now, delay)
	return a
}

func (a *alarm) set(now reading, delay time.Duration) {
	alarms.mu.Lock()
	defer alarms.mu.Unlock()
	alarms.due[a] = now.add(delay)
	a.timer.Reset(delay)
	if !alarms.isSweeping {
		alarms.isSweeping = true
		time.AfterFunc(leaseCheckInterval, sweepAlarms)
	}
}

func (a *alarm) stop() {
	alarms.mu.Lock()
	defer alarms.mu.Unlock()
	delete(alarms.due, a)
	a.timer.Stop()
}

func sweepAlarms() {
	now := readClocks()
	alarms.mu.Lock()
	defer alarms.mu.Unlock()
	for a, due := range alarms.due {
		if left := -now.since(due); left < leaseCheckInterval {
			a.timer.Reset(left)
		}
	}
	if alarms.isSweeping = len(alarms.due) > 0; alarms.isSweeping {
		time.AfterFunc(leaseCheckInterval, sweepAlarms)
	}
}
