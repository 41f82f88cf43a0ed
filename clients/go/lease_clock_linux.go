package ticketing

// This file reads, on Linux, the two clocks that leases are counted on (lease_clock.go). The boot clock continues while
// the machine sleeps, and no time daemon changes the speed of the raw one. Package time offers neither, so readClock
// makes the system call itself.

import (
	"syscall"
	"time"
	"unsafe"
)

// The numbers of the clocks in Linux.
const (
	clockMonotonicRaw = 4
	clockBoottime     = 7
)

func readClocks() reading {
	return reading{boot: readClock(clockBoottime), raw: readClock(clockMonotonicRaw)}
}

func readClock(clock uintptr) time.Duration {
	var at syscall.Timespec
	_, _, failed := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clock, uintptr(unsafe.Pointer(&at)), 0)
	if failed != 0 {
		// Some sandboxes refuse the call. They refuse it every time, so the fallback is never mixed with real readings.
		return time.Since(started)
	}
	return time.Duration(at.Nano())
}
