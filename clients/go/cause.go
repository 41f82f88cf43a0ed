//go:build go1.20

package ticketing

import "context"

// withCancelCause lets context.Cause report why a context was cancelled.
func withCancelCause(parent context.Context) (context.Context, func(cause error)) {
	return context.WithCancelCause(parent)
}
