package ticketing

// This file detects durations that lack their unit. Go reads a bare number as nanoseconds, so "Remember: 86400"
// compiles. Rounded up to one second, it would let a job run twice. A wait is not checked, because it may be what is
// left of a deadline.

import "time"

const (
	// durationMin is the shortest duration that is accepted.
	durationMin = time.Millisecond
	// longDurationMin replaces durationMin for options that may last 366 days. 366 days are 31,622,400 seconds, and
	// that bare number is read as about 32 ms.
	longDurationMin = stickyLeaseMax/time.Second + 1
)

func lacksUnit(value, minimum time.Duration) bool { return value > 0 && value < minimum }

func unitError(option string, value time.Duration) error {
	return invalid("%s is %v, because a bare number is nanoseconds: write %d * time.Second", option, value, int64(value))
}
