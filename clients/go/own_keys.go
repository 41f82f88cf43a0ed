package ticketing

// This file helps to diagnose work that waits for a key which it already holds, and so waits for itself. The client
// cannot distinguish that from a wait for another goroutine, so it never ends such a wait. It only mentions the
// possibility, in the log and in the error of a timeout.

import (
	"fmt"
	"sync"
	"time"
)

// ownKeyWarningDelay is far longer than a goroutine usually holds a key, so ordinary contention logs nothing.
const ownKeyWarningDelay = 30 * time.Second

// ownKeyHint is added to the error of a wait that timed out while the client held the key.
const ownKeyHint = "this client holds the key itself, perhaps in another goroutine. " +
	"If the call is nested inside that lock: locks are not reentrant"

// ownKeys has the grants of a client's tickets that have not ended.
type ownKeys struct {
	// warningDelay is ownKeyWarningDelay, except in tests.
	warningDelay time.Duration

	mu sync.Mutex
	// byKey has the oldest grant first.
	byKey map[string][]ownGrant
}

type ownGrant struct {
	token       uint64
	since       reading
	isExclusive bool
	// hasWarned is true once a wait for this grant has been logged.
	hasWarned bool
}

func (o *ownKeys) add(g grant, now reading) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.byKey[g.key] = append(o.byKey[g.key], ownGrant{token: g.token, since: now, isExclusive: g.limit == 1})
}

func (o *ownKeys) remove(g grant) {
	o.mu.Lock()
	defer o.mu.Unlock()
	grants := o.byKey[g.key]
	if len(grants) == 1 {
		delete(o.byKey, g.key)
		return
	}
	for index := range grants {
		if grants[index].token == g.token {
			o.byKey[g.key] = append(grants[:index], grants[index+1:]...)
			return
		}
	}
}

// blocks reports whether the request must wait for one of the client's own grants.
func (o *ownKeys) blocks(r request) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.oldestBlocking(r) != nil
}

// oldestBlocking returns the client's oldest grant of the key, if the client's own grants leave no room for the
// request. Otherwise, and for a try, which never waits, it returns nil. The caller has mu.
func (o *ownKeys) oldestBlocking(r request) *ownGrant {
	// There is no room if the client's grant is exclusive, or if it has as many grants as the request accepts holders.
	if grants := o.byKey[r.key]; len(grants) > 0 && !r.isTry && (grants[0].isExclusive || len(grants) >= int(r.limit)) {
		return &grants[0]
	}
	return nil
}

// warn is called once a request has waited for warningDelay. It logs one warning for a grant, however many calls wait
// for it.
func (o *ownKeys) warn(r request, log Logger) {
	o.mu.Lock()
	own := o.oldestBlocking(r)
	// A younger grant means that the key has changed hands during the wait, so the queue is moving.
	isDue := own != nil && !own.hasWarned && readClocks().since(own.since) >= o.warningDelay
	if isDue {
		own.hasWarned = true
	}
	o.mu.Unlock()
	if isDue {
		log.Warn(fmt.Sprintf("ticketing: waited %g s for a key that this client holds itself. If the call is nested inside "+
			"that lock, it cannot succeed, because locks are not reentrant", o.warningDelay.Seconds()), "key", r.key)
	}
}
