package ticketing

// This file is the middle of a dial (connection_dial.go). A host name may resolve to several IP addresses, called
// targets. They are tried side by side, and the first authenticated connection wins.

import (
	"context"
	"errors"
	"net"
	"time"
)

const (
	// targetsMax is the maximum number of targets that one dial tries.
	targetsMax = 64
	// targetDelay is the time after which the next target is tried too. With many targets the delay is shorter, so that
	// all start in the first half of connectTimeout.
	targetDelay = 250 * time.Millisecond
)

// A dialResult is an authenticated connection, or the reason why there is none.
type dialResult struct {
	conn      net.Conn
	roundTrip time.Duration
	// input is what arrived after the challenge.
	input []byte

	err    error
	reason endReason
	// text describes the failure, such as a server's reason that this client does not know.
	text string
}

// race calls dialTarget for one target after another without waiting for the results, as in RFC 8305, and returns the
// first connection. A failure starts the next target at once. dialTarget must return when its context ends.
//
// Handles: a first target that never replies, and would use up the time of every dial. Unlike in the RFC and in
// net.Dialer, a target wins only after the handshake, because a frozen server or a proxy without a backend still
// accepts connections.
func race(
	ctx context.Context, targets []net.IPAddr, dialTarget func(context.Context, net.IPAddr) dialResult,
) dialResult {
	if len(targets) == 0 {
		return dialResult{err: errors.New("the host has no address")}
	}
	if targets = alternateFamilies(targets); len(targets) > targetsMax {
		targets = targets[:targetsMax]
	}
	delay := shorter(targetDelay, connectTimeout/2/time.Duration(len(targets)))
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	results, running := make(chan dialResult), 0
	// Stop the targets that have lost, and close the connection of any that succeeded meanwhile.
	defer func() {
		cancel()
		for ; running > 0; running-- {
			if late := <-results; late.err == nil {
				late.conn.Close()
			}
		}
	}()
	var failure dialResult
	for len(targets) > 0 || running > 0 {
		var next <-chan time.Time
		if len(targets) > 0 {
			go func(target net.IPAddr) { results <- dialTarget(ctx, target) }(targets[0])
			targets, running, next = targets[1:], running+1, time.After(delay)
		}
		select {
		case <-next:
		case result := <-results:
			running--
			if result.err == nil {
				return result
			}
			// If all targets fail, prefer the error of one that replied, because a reply explains more than silence.
			if failure.err == nil || result.reason != endLost {
				failure = result
			}
		}
	}
	return failure
}

// alternateFamilies interleaves IPv6 and IPv4 targets, so that a family that does not work costs a single targetDelay.
// It keeps the resolver's order within each family.
func alternateFamilies(targets []net.IPAddr) []net.IPAddr {
	var preferred, others, ordered []net.IPAddr
	for _, target := range targets {
		if (target.IP.To4() == nil) == (targets[0].IP.To4() == nil) {
			preferred = append(preferred, target)
		} else {
			others = append(others, target)
		}
	}
	for _, target := range preferred {
		ordered = append(ordered, target)
		if len(others) > 0 {
			ordered, others = append(ordered, others[0]), others[1:]
		}
	}
	return append(ordered, others...)
}
