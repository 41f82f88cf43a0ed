//go:build !linux

package ticketing

import "time"

func readClocks() reading {
	return reading{boot: time.Since(started), raw: time.Since(started)}
}
