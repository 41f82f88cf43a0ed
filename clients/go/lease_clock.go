package ticketing

// This file defines the time in which leases are counted. readClocks returns the current reading, and has one version
// for Linux and one for other systems.

import "time"

// started is the origin of the readings where the system does not offer both clocks.
var started = time.Now()

// A reading is a moment on the clocks that leases are counted on.
//
// The clock behind time.Now stops while a machine sleeps, and time daemons change its speed. So two clocks are read
// where the system has them: boot continues during sleep, and the speed of raw is never adjusted. The one on which more
// time has passed counts, so an error can only make a lease look shorter.
type reading struct{ boot, raw time.Duration }

// since returns the time from earlier to r.
func (r reading) since(earlier reading) time.Duration {
	return longer(r.boot-earlier.boot, r.raw-earlier.raw)
}

func (r reading) add(duration time.Duration) reading {
	return reading{r.boot + duration, r.raw + duration}
}

// after reports whether r is later than other. Neither clock ever goes back within one process.
func (r reading) after(other reading) bool {
	return r.boot > other.boot || r.boot == other.boot && r.raw > other.raw
}
