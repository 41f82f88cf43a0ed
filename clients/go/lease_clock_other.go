//go:build !linux

package ticketing

import "time"

// readClocks uses Go's monotonic clock for both parts of a reading (lease_clock.go), on systems other than Linux.
func readClocks() reading {
	return reading{boot: time.Since(started), raw: time.Since(started)}
}
