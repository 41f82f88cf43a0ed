//go:build !linux

package ticketing

import "time"

var started = time.Now()

func readClocks() reading {
	return reading{boot: time.Since(started), raw: time.Since(started)}
}
