//go:build !go1.20

package ticketing

import "context"

// withCancelCause drops the cause, which the contexts of Go 1.19 cannot carry.
func withCancelCause(parent context.Context) (context.Context, func(cause error)) {
	ctx, cancel := context.WithCancel(parent)
	return ctx, func(error) { cancel() }
}
