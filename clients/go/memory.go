package ticketing

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// waitersMax is a server's default limit on the waiters of a key.
const waitersMax = 2048

// recordName holds the records of runs.
const recordName = "once"

// A MemoryClient is a Client with a lock table of its own, for testing programs that use locks. It is a real client
// in everything but the network. Leases expire in real time, or when the test calls Expire. It checks only that a
// schedule has five fields or is a known macro, treats it as "* * * * *", and does not sleep until a tick.
// It orders runs by arrival, not by their ticks.
type MemoryClient struct {
	*Client
	table *memoryTable
}

// greatestMemoryToken is the greatest token of any MemoryClient. It covers a clock that has not moved between two of them.
var greatestMemoryToken atomic.Uint64

// NewMemoryClient returns a client in which no lock is held. Its tokens start at the time in microseconds since 1970, so a
// store that has seen those of an earlier MemoryClient does not refuse them as stale.
func NewMemoryClient() *MemoryClient {
	raise(&greatestMemoryToken, uint64(time.Now().UnixMicro()))
	table := &memoryTable{keys: map[string]*memoryKey{}, changed: make(chan struct{}), tokens: greatestMemoryToken.Load()}
	return &MemoryClient{Client: clientOf(table, standardLogger{}), table: table}
}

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
	changed  chan struct{}
	tokens   uint64
	isClosed bool
	// jobs counts the running jobs, whose requests are served after close.
	jobs     int
	failures []error
}

type memoryKey struct {
	// holders are in order of token.
	holders []*memoryHolder
	queue   []*request
	version uint64
	job     memoryJob
}

type memoryHolder struct {
	grant
	label  string
	expire func()
	// name is empty unless it is sticky. lasts is then the lease that last moved its deadline.
	name  string
	lasts time.Duration
	// outcome is empty unless it is the record of a run.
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

// without returns a new slice, so the old one can still be iterated.
func without[T comparable](all []T, removed T) (others []T) {
	for _, other := range all {
		if other != removed {
			others = append(others, other)
		}
	}
	return others
}

func (k *memoryKey) admits(limit uint16) bool {
	for _, holder := range k.holders {
		if holder.limit < limit {
			limit = holder.limit
		}
	}
	return len(k.holders) < int(limit)
}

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

func (k *memoryKey) find(token uint64) *memoryHolder {
	for _, holder := range k.holders {
		if holder.token == token {
			return holder
		}
	}
	return nil
}

func (k *memoryKey) named(name string) *memoryHolder {
	for _, holder := range k.holders {
		if holder.name == name {
			return holder
		}
	}
	return nil
}

// await gives up mu until something has changed, a lease of the key has expired, or ctx or the pause has ended.
func (t *memoryTable) await(ctx context.Context, key *memoryKey, pause time.Duration) {
	for _, holder := range key.holders {
		pause = shorter(pause, holder.remaining())
	}
	changed := t.changed
	t.mu.Unlock()
	defer t.mu.Lock()
	sleep(pause, changed, ctx.Done())
}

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
		if !r.retries || err != ErrIndeterminate && (r.isTry || err != ErrBusy && !isPassing(err)) {
			return grant{}, err
		}
	}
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
			// A server may have granted it in the same moment.
			return grant{}, &causedError{ErrIndeterminate, err}
		}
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

func (t *memoryTable) add(key *memoryKey, r request) *memoryHolder {
	t.tokens++
	raise(&greatestMemoryToken, t.tokens)
	holder := &memoryHolder{grant: r.grant(t.tokens, readClocks()), label: r.label, expire: func() {}}
	holder.slot = key.freeSlot()
	key.holders = append(key.holders, holder)
	key.version++
	return holder
}

func (t *memoryTable) step(ctx context.Context, _ time.Time, s step) (stepAnswer, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.interruption(ctx); err != nil && s.kind != stepFinish && s.kind != stepRetry {
		return stepAnswer{}, err
	}
	key := t.key(s.key)
	own, named := key.find(s.token), key.named(s.name)
	switch {
	case s.kind == stepNameRun:
		return stepAnswer{attributes: nameMinute(s.attributes)}, checkFieldCount(s.attributes)
	case !s.kind.isOfRun() && named != nil:
		if own != nil {
			t.remove(key, own)
		}
		// A renewal has no limit.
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
	run := request{key: s.key + "@" + s.name, limit: 1}
	record := t.key(run.key).named(recordName)
	switch {
	case record != nil && s.kind != stepFinish:
		return stepAnswer{isRecorded: true, label: record.label, attributes: attribute("outcome", record.outcome)}, nil
	case record == nil && len(t.key(run.key).holders) > 0:
		return stepAnswer{}, refusal(causeLimit)
	case s.attributes == peekFlag:
		return stepAnswer{}, nil
	case s.kind == stepBegin:
		return stepAnswer{attributes: key.job.begin(s)}, nil
	case record == nil:
		record = t.add(t.keys[run.key], run)
	}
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

// stick gives a grant the step's name and label, and extends it.
func (t *memoryTable) stick(holder *memoryHolder, s step) stepAnswer {
	if s.lasts == 0 {
		s.lasts = holder.lasts
	}
	extended := holder.afterRenewal(renewal{readClocks(), shorter(s.lasts, longestWait)})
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
	// No grant has token 0.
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

func (t *memoryTable) hold(g grant, expire func()) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if holder := t.key(g.key).find(g.token); holder != nil {
		holder.expire = expire
	} else {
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

func (t *memoryTable) obstacle() error { return nil }

func (t *memoryTable) outage() error { return nil }

func (t *memoryTable) renew(ctx context.Context, g grant, lease time.Duration, _ time.Time) (renewal, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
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

func (t *memoryTable) waitReady(context.Context) error {
	_, err := t.releaseToken(readyKey, 0)
	return err
}

func (t *memoryTable) delayClose() (done func()) { return func() {} }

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

func (t *memoryTable) notify() {
	close(t.changed)
	t.changed = make(chan struct{})
}
