package ticketing

// This file has MemoryClient, for testing programs without a server. It replaces only the backend, with a lock table in
// this process, so tickets, leases and renewals run the same code as with real servers.
//
// memoryTable implements the interface backend, whose methods client.go documents. Those methods take the table's mu,
// and their helpers need it to be held. The table has no timers: an expired holder is removed when its key is next
// used.

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// waitersMax is a server's default limit on the waiters of a key.
const waitersMax = 2048

// recordName is the holder name of every run's record. As on a server, a record is a sticky grant on "key@id".
const recordName = "once"

// A MemoryClient is a Client with a lock table of its own, for testing programs that use locks. It is a real client
// in everything but the network. Leases expire in real time, or when the test calls Expire. It checks only that a
// schedule has five fields or is a known macro, treats it as "* * * * *", and does not sleep until a tick.
// It orders runs by arrival, not by their ticks.
type MemoryClient struct {
	*Client
	table *memoryTable
}

// greatestMemoryToken is the greatest token of any MemoryClient. It keeps tokens rising even if the clock has not moved
// between the creation of two clients.
var greatestMemoryToken atomic.Uint64

// NewMemoryClient returns a client in which no lock is held. Its tokens start at the time in microseconds since 1970, so a
// store that has seen those of an earlier MemoryClient does not refuse them as stale.
func NewMemoryClient() *MemoryClient {
	raise(&greatestMemoryToken, uint64(time.Now().UnixMicro()))
	table := &memoryTable{keys: map[string]*memoryKey{}, changed: make(chan struct{}), tokens: greatestMemoryToken.Load()}
	return &MemoryClient{Client: clientOf(table, standardLogger{}), table: table}
}

// raise atomically sets greatest to value, unless it is greater already.
func raise(greatest *atomic.Uint64, value uint64) {
	for known := greatest.Load(); known < value; known = greatest.Load() {
		greatest.CompareAndSwap(known, value)
	}
}

// Expire ends the leases on key now, as if their time had passed without a renewal. It reports whether the lock was held.
func (c *MemoryClient) Expire(key string) bool {
	t := c.table
	t.mu.Lock()
	var holders []memoryHolder
	for _, holder := range t.key(key).holders {
		holders = append(holders, *holder)
	}
	t.mu.Unlock()
	for _, holder := range holders {
		// Signal the loss first, so that the holder knows before the next waiter is granted.
		holder.expire()
		_, _ = t.releaseToken(key, holder.token)
	}
	return len(holders) > 0
}

// FailNext makes the next attempt to acquire fail with this error, such as ErrBusy or ErrIndeterminate. It then holds
// nothing. Failures queue up, and a call with Retry consumes those that it would retry with a server.
func (c *MemoryClient) FailNext(err error) {
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	c.table.failures = append(c.table.failures, err)
}

// A memoryTable is the backend of a MemoryClient. It serves the waiters of a key in the order of their arrival.
type memoryTable struct {
	mu   sync.Mutex
	keys map[string]*memoryKey
	// changed is closed, and replaced, when a waiter or a watch may be able to continue.
	changed chan struct{}
	// tokens is the last token that was granted.
	tokens   uint64
	isClosed bool
	// jobs counts the running jobs, whose requests are served after close.
	jobs int
	// failures has the errors that FailNext has queued.
	failures []error
}

type memoryKey struct {
	// holders are in order of token.
	holders []*memoryHolder
	// queue has the waiting acquires, oldest first.
	queue []*request
	// version rises whenever the holders or their labels change. Watches compare it.
	version uint64
	job     memoryJob
}

type memoryHolder struct {
	grant
	label string
	// expire signals the loss to the holder's ticket, if it has one.
	expire func()
	// name is empty unless the grant is sticky. lasts is then the lease that last moved its deadline.
	name  string
	lasts time.Duration
	// outcome is empty unless the grant is the record of a run.
	outcome RunOutcome
}

// key returns the state of a key, without the holders whose leases have expired.
func (t *memoryTable) key(name string) *memoryKey {
	key := t.keys[name]
	if key == nil {
		key = &memoryKey{version: 1}
		t.keys[name] = key
	}
	for _, holder := range key.holders {
		if holder.remaining() == 0 {
			t.remove(key, holder)
		}
	}
	return key
}

func (t *memoryTable) remove(key *memoryKey, holder *memoryHolder) {
	key.holders = without(key.holders, holder)
	key.version++
	t.notify()
}

// without returns the elements of all that differ from removed. It returns a new slice, so a loop over the old one can
// continue.
func without[T comparable](all []T, removed T) (others []T) {
	for _, other := range all {
		if other != removed {
			others = append(others, other)
		}
	}
	return others
}

// admits reports whether one more holder fits within this limit, and within the limit of every current holder.
func (k *memoryKey) admits(limit uint16) bool {
	for _, holder := range k.holders {
		if holder.limit < limit {
			limit = holder.limit
		}
	}
	return len(k.holders) < int(limit)
}

// freeSlot returns the lowest slot that no holder has.
func (k *memoryKey) freeSlot() slot {
	isTaken := map[slot]bool{}
	for _, holder := range k.holders {
		isTaken[holder.slot] = true
	}
	free := slot{isKnown: true}
	for isTaken[free] {
		free.number++
	}
	return free
}

// find returns the holder with this token, or nil.
func (k *memoryKey) find(token uint64) *memoryHolder {
	for _, holder := range k.holders {
		if holder.token == token {
			return holder
		}
	}
	return nil
}

// named returns the sticky holder with this name, or nil.
func (k *memoryKey) named(name string) *memoryHolder {
	for _, holder := range k.holders {
		if holder.name == name {
			return holder
		}
	}
	return nil
}

// await unlocks mu until something has changed, a lease of the key has expired, or ctx or the pause has ended.
func (t *memoryTable) await(ctx context.Context, key *memoryKey, pause time.Duration) {
	for _, holder := range key.holders {
		pause = shorter(pause, holder.remaining())
	}
	changed := t.changed
	t.mu.Unlock()
	defer t.mu.Lock()
	sleep(pause, changed, ctx.Done())
}

// interruption returns the reason why a call must stop, which is a closed client or an ended ctx, or nil.
func (t *memoryTable) interruption(ctx context.Context) error {
	if t.isClosed {
		return ErrClosed
	}
	return ctx.Err()
}

func (t *memoryTable) acquire(ctx context.Context, r request) (grant, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	key := t.key(r.key)
	if t.isClosed {
		return grant{}, ErrClosed
	}
	for len(t.failures) > 0 {
		err := t.failures[0]
		t.failures = t.failures[1:]
		// Return the failure, unless a real call would retry it. With Retry, a real call continues after an unknown
		// outcome. If it is willing to wait (not isTry), it also continues after a server that is busy for the moment.
		if !r.retries || err != ErrIndeterminate && (r.isTry || err != ErrBusy && !isPassing(err)) {
			return grant{}, err
		}
	}
	// A call with Retry would wait for room in the queue, so here it simply joins.
	if len(key.queue) >= waitersMax && !r.isTry && !r.retries {
		return grant{}, ErrBusy
	}
	key.queue = append(key.queue, &r)
	defer func() {
		key.queue = without(key.queue, &r)
		t.notify()
	}()
	for {
		if err := t.interruption(ctx); err != nil {
			// The error is indeterminate as with a server, which may have granted the request in the same moment.
			return grant{}, &causedError{ErrIndeterminate, err}
		}
		// The acquire of a sticky lock (r.holder) stops waiting once its name holds the key.
		if r.holder != "" && t.key(r.key).named(r.holder) != nil {
			return grant{}, errHeldByName
		}
		if t.key(r.key).admits(r.limit) && key.queue[0] == &r {
			return t.add(key, r).grant, nil
		}
		if r.isTry || !time.Now().Before(r.deadline) {
			return grant{}, ErrTimeout
		}
		t.await(ctx, key, time.Until(r.deadline))
	}
}

// add grants the key to a request, under a new token.
func (t *memoryTable) add(key *memoryKey, r request) *memoryHolder {
	t.tokens++
	raise(&greatestMemoryToken, t.tokens)
	holder := &memoryHolder{grant: r.grant(t.tokens, readClocks()), label: r.label, expire: func() {}}
	holder.slot = key.freeSlot()
	key.holders = append(key.holders, holder)
	key.version++
	return holder
}

// step executes a step of a sticky lock or a run, by the rules of section 12 of docs/reference/PROTOCOL.md. A step is a
// request that is safe to repeat. The first switch handles those that touch no record:
//
//   - It returns the id of a scheduled run (stepNameRun).
//   - It renews a name's sticky grant, or converts the short grant, an ordinary one that AcquireSticky got first.
//   - It releases the job's key after a failed run that is left to the next caller (stepRetry).
//
// The rest handles the begin of a run, which asks whether the run has a record, and the finish, which writes the record
// and releases the job's key.
func (t *memoryTable) step(ctx context.Context, _ time.Time, s step) (stepAnswer, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	// A job that has done its work may report its end even after Close.
	if err := t.interruption(ctx); err != nil && s.kind != stepFinish && s.kind != stepRetry {
		return stepAnswer{}, err
	}
	key := t.key(s.key)
	// own is the grant that the step names by its token, and named is the sticky grant of the step's name. Either may
	// be nil.
	own, named := key.find(s.token), key.named(s.name)
	switch {
	case s.kind == stepNameRun:
		return stepAnswer{attributes: nameMinute(s.attributes)}, checkFieldCount(s.attributes)
	case !s.kind.isOfRun() && named != nil:
		// The name already holds the key, so its grant is renewed. A short grant that was to be converted is not
		// needed.
		if own != nil {
			t.remove(key, own)
		}
		// The name's grant cannot satisfy a request that accepts fewer holders. A plain renewal has limit 0, and always
		// passes.
		if isStricter := s.limit != 0 && s.limit < named.limit; isStricter && s.kind == stepAcquire {
			return stepAnswer{}, errHeldByName
		} else if isStricter {
			return stepAnswer{}, errEnded
		}
		return t.stick(named, s), nil
	case own == nil:
		return stepAnswer{}, errEnded
	case s.kind == stepStick:
		return t.stick(own, s), nil
	case s.kind == stepRetry:
		t.remove(key, own)
		return stepAnswer{}, nil
	}
	// What is left is the begin or the finish of a run, by the holder of the job's key.
	run := request{key: s.key + "@" + s.name, limit: 1}
	record := t.key(run.key).named(recordName)
	switch {
	case record != nil && s.kind != stepFinish:
		// The run has a record, so the caller skips it.
		return stepAnswer{isRecorded: true, label: record.label, attributes: attribute("outcome", record.outcome)}, nil
	case record == nil && len(t.key(run.key).holders) > 0:
		// An ordinary lock holds the record's key.
		return stepAnswer{}, refusal(causeLimit)
	case s.attributes == peekFlag:
		// The caller only asked whether there is a record, so no run begins.
		return stepAnswer{}, nil
	case s.kind == stepBegin:
		return stepAnswer{attributes: key.job.begin(s)}, nil
	case record == nil:
		record = t.add(t.keys[run.key], run)
	}
	// Only a finish, and a begin with AtMostOnce, write the record.
	t.stick(record, step{name: recordName, label: s.label, lasts: s.lasts})
	if s.kind == stepBeginAtMostOnce {
		record.outcome = RunStarted
		return stepAnswer{attributes: key.job.begin(s)}, nil
	}
	record.outcome = s.attributes.outcome()
	key.job.finish(s)
	t.remove(key, own)
	return stepAnswer{}, nil
}

// stick makes a grant sticky, or renews one that is. It sets the step's name and label, and never shortens the lease.
func (t *memoryTable) stick(holder *memoryHolder, s step) stepAnswer {
	if s.lasts == 0 {
		s.lasts = holder.lasts
	}
	extended := holder.afterRenewal(renewal{readClocks(), shorter(s.lasts, longestWait)})
	// Remember this lease if the grant only now becomes sticky, or if the step has moved its deadline. Forever stays.
	if holder.name == "" || extended.since != holder.since && holder.lasts != Forever {
		holder.lasts = s.lasts
	}
	holder.grant, holder.name = extended, s.name
	if s.label != "" && s.label != holder.label {
		holder.label = s.label
		t.keys[holder.key].version++
	}
	t.notify()
	held := StickyGrant{holder.token, Forever, holder.slot}
	if holder.lasts != Forever {
		held.Remaining = holder.remaining()
	}
	return stepAnswer{StickyGrant: held}
}

func (t *memoryTable) releaseName(_ context.Context, key, name string, token uint64) (ReleaseOutcome, error) {
	t.mu.Lock()
	// If the name does not hold the key, release token 0, which no grant has.
	held := uint64(0)
	if holder := t.key(key).named(name); holder != nil && (token == 0 || token == holder.token) {
		held = holder.token
	}
	t.mu.Unlock()
	return t.releaseToken(key, held)
}

func (t *memoryTable) discard(g grant) {
	_, _ = t.releaseToken(g.key, g.token)
}

// hold stores expire, so that MemoryClient.Expire can signal the loss to the grant's ticket.
func (t *memoryTable) hold(g grant, expire func()) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if holder := t.key(g.key).find(g.token); holder != nil {
		holder.expire = expire
	} else {
		// The grant has ended already. expire needs the ticket's lock, which the caller holds.
		go expire()
	}
	return func() {}
}

func (t *memoryTable) release(g grant, _ bool) (ReleaseOutcome, error) {
	return t.releaseToken(g.key, g.token)
}

func (t *memoryTable) releaseToken(name string, token uint64) (ReleaseOutcome, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	key := t.key(name)
	if holder := key.find(token); t.isClosed && t.jobs == 0 {
		return 0, ErrClosed
	} else if holder != nil {
		t.remove(key, holder)
		return Released, nil
	}
	return NotCurrent, nil
}

// obstacle would return a fault in the settings that explains a loss. A table has no settings.
func (t *memoryTable) obstacle() error { return nil }

// outage would return the reason why no leader takes the acquires. A table needs no leader.
func (t *memoryTable) outage() error { return nil }

func (t *memoryTable) renew(ctx context.Context, g grant, lease time.Duration, _ time.Time) (renewal, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	// A running job keeps its lock after Close.
	if err := t.interruption(ctx); err != nil && !g.isJob {
		return renewal{}, err
	}
	holder := t.key(g.key).find(g.token)
	if holder == nil {
		return renewal{}, ErrRenewalRefused
	}
	renewed := renewal{readClocks(), lease}
	holder.grant = holder.afterRenewal(renewed)
	return renewed, nil
}

func (t *memoryTable) holders(ctx context.Context, p poll) (listing, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for {
		if err := t.interruption(ctx); err != nil {
			return listing{}, err
		}
		key := t.key(p.key)
		if key.version != p.version {
			listed := listing{version: key.version}
			for _, holder := range key.holders {
				listed.holders = append(listed.holders, Holder{holder.token, holder.label})
			}
			return listed, nil
		}
		t.await(ctx, key, watchWait)
	}
}

// waitReady fails only if the table is closed.
func (t *memoryTable) waitReady(context.Context) error {
	_, err := t.releaseToken(readyKey, 0)
	return err
}

// delayClose has nothing to do, because close does not wait for anything.
func (t *memoryTable) delayClose() (done func()) { return func() {} }

// keepOpen counts a running job of Once until done is called. Releases still work after close while a job runs.
func (t *memoryTable) keepOpen() (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.jobs++
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.jobs--
	}
}

func (t *memoryTable) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isClosed = true
	t.notify()
}

// notify wakes all calls that wait in await.
func (t *memoryTable) notify() {
	close(t.changed)
	t.changed = make(chan struct{})
}
