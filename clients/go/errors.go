package ticketing

import (
	"errors"
	"fmt"
)

// The reasons why a call did not do what was asked. Compare with errors.Is.
var (
	// ErrTimeout: the wait is over, and others held the lock. A server that leads said so.
	ErrTimeout = errors.New("others held the lock until the wait was over")
	// ErrBusy: the server is at one of its limits. The lock was not acquired. With Retry, the message names the
	// cause if the server gave one.
	ErrBusy = errors.New("the server is busy")
	// ErrForbidden: the identity may not make this request. It also matches ErrBusy.
	ErrForbidden error = &subError{
		ErrBusy, "forbidden: the identity lacks the right for this key, or the lease exceeds its maximum hold"}
	// ErrUnsupported: the call needs protocol level 2, which the leader does not offer. Nothing was sent.
	ErrUnsupported = errors.New("the leader does not offer protocol level 2, which this call needs")
	// ErrIndeterminate: the request may have reached a server, and its outcome is unknown.
	ErrIndeterminate = errors.New("the outcome is unknown")
	// ErrInsufficientLease: too little was left of the lease when the grant came. The grant is given back.
	ErrInsufficientLease = errors.New("too little was left of the lease when the grant came")
	// ErrInvalidInput: an argument is not valid. Nothing was sent.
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
	// ErrLeaseOver: the lock was lost before it was released. Ticket.Err returns this very error if the lease expired.
	ErrLeaseOver = errors.New("the lease ended before the work did")
	// ErrRenewalRefused: the server refused a renewal, as after a forced release. It also matches ErrLeaseOver.
	ErrRenewalRefused error = &subError{ErrLeaseOver, "the lock was lost: the server refused to renew it"}
	// ErrMaxHold: the maximum hold of the options, or that of the identity, was reached. It also matches ErrLeaseOver.
	ErrMaxHold error = &subError{ErrLeaseOver, "the lock was lost: its maximum hold was reached"}
	// ErrReleased: a ticket cannot be renewed after its release.
	ErrReleased = errors.New("the ticket was released")
	// ErrLockLost: the work was done, but another client may have held the lock before its end.
	ErrLockLost = errors.New("the lock was lost before the work was done")
)

// IsDefinitive reports whether a call that ended with err surely changed nothing that lasts, and never
// will. After any other error the lock may stay held until its lease ends, by a grant that no caller got.
func IsDefinitive(err error) bool {
	for _, unknown := range []error{ErrIndeterminate, ErrInsufficientLease, ErrLeaseOver, ErrLockLost} {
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

// A subError is a special case of another error, which it matches too.
type subError struct {
	general error
	message string
}

func (e *subError) Error() string        { return e.message }
func (e *subError) Is(target error) bool { return target == e.general }

// A busyError is a refusal for a cause that passes, so a retry may succeed.
type busyError string

func (e busyError) Error() string        { return fmt.Sprintf("%v: %s", ErrBusy, string(e)) }
func (e busyError) Is(target error) bool { return target == ErrBusy }

func isPassing(err error) bool {
	_, is := err.(busyError)
	return is
}

// refusal returns the error for a 'b' that answers an acquire or a watch.
func refusal(cause refusalCause) error {
	switch cause {
	case causeLimit:
		return busyError("a limit or the identity's quota is reached")
	case causeQuarantine:
		return busyError("the cluster is in quarantine after a recovery")
	case causeDiskFull:
		return busyError("the leader's disk is full")
	case causeForbidden:
		return ErrForbidden
	}
	return fmt.Errorf("%w: cause %d", ErrBusy, cause)
}
