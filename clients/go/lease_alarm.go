package ticketing

// This file has the timer that wakes a ticket for its renewals, and for the signal that its lock is lost. A reading is
// a moment on the clocks that leases are counted on.
//
// Go's timers stop while the machine sleeps, but the lease keeps running on the server. So once a second, one sweep for
// the whole process reads the clocks of lease_clock.go, which count sleep on Linux, and corrects the timers that are
// due. A ticket itself then needs no timer event and no system call between its renewals.

import (
	"sync"
	"time"
)

// leaseCheckInterval is the time between two sweeps.
const leaseCheckInterval = time.Second

// An alarm is a timer on the clocks that leases are counted on.
type alarm struct{ timer *time.Timer }

// alarms has the due time of each alarm in the process that has not been stopped. isSweeping is true while a sweep is
// scheduled.
var alarms = struct {
	mu         sync.Mutex
	due        map[*alarm]reading
	isSweeping bool
}{due: map[*alarm]reading{}}

// newAlarm returns an alarm that calls ring after delay, in a goroutine of its own. It may ring early or more than
// once, so ring must check what is due.
func newAlarm(now reading, delay time.Duration, ring func()) *alarm {
	a := &alarm{time.AfterFunc(longestWait, ring)}
	a.set(now, delay)
	return a
}

// set makes the alarm ring at delay after now, in place of its earlier time.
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

// sweepAlarms resets the timer of each alarm that is overdue, or due before the next sweep. The sweeps stop when no
// alarm is left.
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
