package ticketing

import (
	"errors"
	"fmt"
)

// The reasons why a call did not do what was asked. Compare with errors.Is.
var (
	// ErrTimeout: the wait is over, and others held the lock. A server that leads said so.
	ErrTimeout = errors.New("others held the lock until the wait was over")
	// ErrBusy: the server is at one of its limits. The lock was not acquired.
	ErrBusy = errors.New("the server is busy")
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
	ErrTLS error = tlsError{}
	// ErrClosed: the client is closed.
	ErrClosed = errors.New("the client is closed")
	// ErrLeaseOver: the lease ended before the work under WithLock did.
	ErrLeaseOver = errors.New("the lease ended before the work did")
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

type tlsError struct{}

func (tlsError) Error() string        { return "the TLS handshake failed" }
func (tlsError) Is(target error) bool { return target == ErrProtocol }
