package ticketing

import (
	"errors"
	"fmt"
)

// These remedies are logged only if the option is missing.
const (
	retryRemedy = "set Options.Retry to continue after a failover"
	renewRemedy = "set Options.Renew for work that can outlast its lease"
)

// The reasons why a call did not do what was asked. Compare with errors.Is. If Options.Retry or Options.Renew would have
// avoided an error, the log says so, unless the program has renewed the ticket by hand.
var (
	// ErrTimeout: the wait is over, and others held the lock. A server that leads said so. Once also fails with it
	// after waiting for longer than Remember.
	ErrTimeout = errors.New("others held the lock until the wait was over")
	// ErrBusy: the server is at one of its limits. The lock was not acquired. If the server gave the cause, the error
	// is a *BusyError.
	ErrBusy = errors.New("the server is busy")
	// ErrForbidden: the identity may not make this request, or the name of a sticky acquire holds the key in a less
	// strict mode. It also matches ErrBusy.
	ErrForbidden error = &subError{
		ErrBusy, "forbidden: the identity lacks a right for this key (sticky, for a lease or record above 250 s), or the " +
			"lease exceeds its maximum hold, which for a name that holds the key counts from that name's grant"}
	// ErrUnsupported: the call needs a newer server, or a feature that the leader does not offer, as a single server
	// offers no sticky locks and runs. The request had no effect.
	ErrUnsupported = errors.New("the leader does not offer protocol level 4, which this call needs")
	// ErrIndeterminate: the request may have reached a server, and its outcome is unknown. Once also fails with it if
	// its work returned nil after a cancellation.
	ErrIndeterminate = errors.New("the outcome is unknown")
	// ErrInsufficientLease: too little was left of the lease when the grant came. The grant is given back.
	ErrInsufficientLease = errors.New("too little was left of the lease when the grant came")
	// ErrInvalidInput: an argument, a setting or the call itself is not valid. The request had no effect.
	ErrInvalidInput = errors.New("invalid input")
	// ErrAuth: the auth token was refused.
	ErrAuth = errors.New("the auth token was refused")
	// ErrNotConnected: no server could be reached in time. Nothing was sent.
	ErrNotConnected = errors.New("no server could be reached")
	// ErrNoLeader: no server that leads took the request in time. Others may hold the lock or not.
	ErrNoLeader = errors.New("no server that leads took the request")
	// ErrProtocol: the other end does not speak the protocol.
	ErrProtocol = errors.New("the server does not speak the protocol")
	// ErrTLS: the certificate is not trusted, or the server does not use TLS. It also matches ErrProtocol.
	ErrTLS error = &subError{ErrProtocol, "the TLS handshake failed"}
	// ErrClosed: the client is closed.
	ErrClosed = errors.New("the client is closed")
	// ErrLockLost: the lock was lost before it was released. Every loss matches it.
	ErrLockLost = errors.New("the lock was lost before the work was done")
	// ErrLeaseOver: no renewal came in time. To catch every loss, match ErrLockLost.
	ErrLeaseOver error = &subError{ErrLockLost, ErrLockLost.Error() + ": the lease was not renewed in time"}
	// ErrRenewalRefused: the server refused a renewal, as after a forced release. It also matches ErrLeaseOver.
	ErrRenewalRefused error = &subError{ErrLeaseOver, "the lock was lost: the server refused to renew it"}
	// ErrMaxHold: the maximum hold of the options, or that of the identity, was reached. It also matches ErrLeaseOver.
	ErrMaxHold error = &subError{ErrLeaseOver, "the lock was lost: its maximum hold was reached"}
	// ErrReleased: a ticket cannot be renewed after its release. It is also the Err of a Leadership after Resign.
	// It does not match ErrLockLost.
	ErrReleased = errors.New("the ticket was released")
	// ErrNotRecorded: Once did the work, but no server confirmed its record.
	ErrNotRecorded = errors.New("the work was done but not recorded, and may run again")
)

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrInvalidInput, fmt.Sprintf(format, args...))
}

// IsDefinitive reports whether a call that ended with err surely changed nothing that lasts, and never
// will. After any other error the lock may stay held until its lease ends, by a grant that no caller got, or the work
// may have been done. It knows only this package's errors, so test for those of your own work first.
func IsDefinitive(err error) bool {
	for _, unknown := range []error{ErrIndeterminate, ErrInsufficientLease, ErrLockLost, ErrNotRecorded} {
		if errors.Is(err, unknown) {
			return false
		}
	}
	var reason *UnknownReasonError
	return !errors.As(err, &reason) || !reason.Sent
}

// An UnknownReasonError says that a server ended the connection for a reason that this version does not
// know. Newer servers may have new ones.
type UnknownReasonError struct {
	// Reason is in the server's words.
	Reason string
	// Sent is true if the request may have been sent. Its outcome is unknown then.
	Sent bool
}

func (e *UnknownReasonError) Error() string {
	return fmt.Sprintf("the server refused for a reason that this client does not know: %s", e.Reason)
}

// A causedError matches both its kind and its cause.
type causedError struct{ kind, cause error }

func (e *causedError) Error() string        { return fmt.Sprintf("%v: %v", e.kind, e.cause) }
func (e *causedError) Is(target error) bool { return errors.Is(e.kind, target) }
func (e *causedError) Unwrap() error        { return e.cause }

// withCause returns an error that matches both. cause may be nil, or match kind already, as when work returns its ticket's Err.
func withCause(kind, cause error) error {
	if cause == nil {
		return kind
	} else if errors.Is(cause, kind) {
		return cause
	}
	return &causedError{kind, cause}
}

// A subError is a special case of another error, which it matches too.
type subError struct {
	general error
	message string
}

func (e *subError) Error() string        { return e.message }
func (e *subError) Is(target error) bool { return errors.Is(e.general, target) }

// A BusyCause is the reason why a server is busy.
type BusyCause string

// Retry waits for all of these to pass, except BusyStickyLimit.
const (
	BusyLimit       BusyCause = "a limit or the identity's quota is reached"
	BusyQuarantine  BusyCause = "the cluster is in quarantine after a recovery"
	BusyDiskFull    BusyCause = "the leader's disk is full"
	BusyStickyLimit BusyCause = "the limit of sticky locks and records of runs is reached (16,384 places and a reserve)"
)

// A BusyError is ErrBusy with its cause.
type BusyError struct{ Cause BusyCause }

func (e *BusyError) Error() string        { return fmt.Sprintf("%v: %s", ErrBusy, e.Cause) }
func (e *BusyError) Is(target error) bool { return target == ErrBusy }

func isPassing(err error) bool {
	busy, is := err.(*BusyError)
	return is && busy.Cause != BusyStickyLimit
}

// refusal returns the error for a 'b'.
func refusal(cause refusalCause) error {
	switch cause {
	case causeLimit:
		return &BusyError{BusyLimit}
	case causeQuarantine:
		return &BusyError{BusyQuarantine}
	case causeDiskFull:
		return &BusyError{BusyDiskFull}
	case causeForbidden:
		return ErrForbidden
	case causeHeldByName:
		return errHeldByName
	case causeStickyLimit:
		return &BusyError{BusyStickyLimit}
	case causeSilent:
		return errRefusedInQueue
	}
	return fmt.Errorf("%w: cause %d", ErrBusy, cause)
}
