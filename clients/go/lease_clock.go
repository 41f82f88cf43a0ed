package ticketing

import "time"

// started is the origin of the readings where the system does not offer both clocks.
var started = time.Now()

// A reading is a moment on the clocks that leases are counted on.
//
// The clock behind time.Now stops while a machine sleeps, and time daemons change its speed. So two clocks
// are read where the system has them, one that goes on during sleep and one whose speed is not changed. The
// one on which more time has passed counts: an error can only make a lease look shorter.
type reading struct{ boot, raw time.Duration }

// since returns the time from earlier to r.
func (r reading) since(earlier reading) time.Duration {
	return longer(r.boot-earlier.boot, r.raw-earlier.raw)
}

func (r reading) add(duration time.Duration) reading {
	return reading{r.boot + duration, r.raw + duration}
}

// after tells whether r is later. Later readings in one process are never less.
func (r reading) after(other reading) bool {
	return r.boot > other.boot || r.boot == other.boot && r.raw > other.raw
}
