package ticketing

// Handles: work that waits for its own key, and so for itself. The client cannot tell that from another goroutine's turn at
// the key, so it never ends such a wait. It only names the cause, in the log and in the error of a timeout.

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// ownKeyWarningDelay keeps the warning from goroutines that take quick turns at a key.
const ownKeyWarningDelay = time.Second

var errOwnKey = errors.New("this client itself holds the key, and locks are not reentrant")

// ownKeys has the keys for which a client has tickets that have not ended.
type ownKeys struct {
	mu    sync.Mutex
	byKey map[string]*ownKey
}

// An ownKey lasts for as long as the client holds its key without a break.
type ownKey struct {
	tickets     int
	isExclusive bool
	hasWarned   atomic.Bool
}

func (o *ownKeys) add(g grant) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byKey[g.key] == nil {
		o.byKey[g.key] = &ownKey{isExclusive: g.limit == 1}
	}
	o.byKey[g.key].tickets++
}

func (o *ownKeys) remove(g grant) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byKey[g.key].tickets--; o.byKey[g.key].tickets == 0 {
		delete(o.byKey, g.key)
	}
}

// blocking returns the client's own hold if the request must wait for that, and otherwise nil.
func (o *ownKeys) blocking(r request) *ownKey {
	o.mu.Lock()
	defer o.mu.Unlock()
	if own := o.byKey[r.key]; own != nil && !r.isTry && (own.isExclusive || own.tickets >= int(r.limit)) {
		return own
	}
	return nil
}

// warnOfOwnKey logs one warning for a hold, however many calls wait for it.
func (c *Client) warnOfOwnKey(r request, own *ownKey) {
	if c.ownKeys.blocking(r) == own && !own.hasWarned.Swap(true) {
		c.log.Warn("ticketing: a call is waiting, because "+errOwnKey.Error(), "key", r.key)
	}
}
