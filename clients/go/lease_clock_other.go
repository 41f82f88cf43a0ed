//go:build !linux

package ticketing

import "time"

// readClocks returns the time on which leases are counted, on systems other than Linux. A reading has two parts
// (lease_clock.go) because Linux reads two clocks. Here Go's monotonic clock stands in for both.
func readClocks() reading {
	return reading{boot: time.Since(started), raw: time.Since(started)}
}
