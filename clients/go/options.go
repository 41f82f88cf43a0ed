package ticketing

// This file checks the options of an acquire, so that a mistake fails before anything is sent. It then turns them into
// a request, which has the defaults filled in and one deadline for the whole call.

import (
	"math"
	"strings"
	"time"
	"unicode/utf8"
)

// Forever is a Wait without end, which needs Retry, or a sticky Lease without end.
const Forever time.Duration = math.MaxInt64

// defaultLease is the lease of WithLock and Once if the caller gives none.
const defaultLease = 30 * time.Second

// longestWait stands in for longer waits, so that sums of times cannot overflow.
const longestWait = 100 * 365 * 24 * time.Hour

// Options say how a lock is acquired and held. Fractions of a second in Wait and Lease are rounded up.
// A duration under a millisecond, such as Lease: 30, lacks its unit and is refused, except in Wait.
//
// A server that is too old for Renew, MaxHold, Shared or Permits makes the call fail with ErrUnsupported.
type Options struct {
	// Wait is the time limit of the acquire, connecting included: up to 255 s, or any time with Retry. The server
	// counts whole seconds, so the call can end up to a second later. 0 is one immediate try.
	Wait time.Duration
	// Lease is how long the lock lasts after its grant, and after each renewal: 1 s to 250 s. So it is also how long a
	// holder that has died blocks the key. In WithLock, 0 selects 30 s. Acquire, TryAcquire and LockAll require a Lease.
	// AcquireSticky takes longer ones.
	Lease time.Duration
	// WorkBudget is the time that the work needs to finish a step or to stop. With a renewed lease of 30 s and a
	// WorkBudget of 5 s, the lock counts as lost 25 s after the last renewal, while the cluster still keeps others out for
	// 5 s. The loss is never signalled more than half a lease, or half of MaxHold, ahead.
	//
	// For a renewed lock, 0 selects a third of the lease. A negative value leaves no time to stop: when the work learns of
	// the loss, another client may already hold the lock. A lock that is not renewed counts as lost when its lease ends.
	//
	// A WorkBudget that you state has three more effects. A grant that arrives with less than that left of its lease is
	// given back, with ErrInsufficientLease. The work of WithLock and Once gets no lost signal during its first WorkBudget,
	// unless the server refuses a renewal. And after a pause of the process, Ticket.Done does not wait for a renewal.
	WorkBudget time.Duration
	// Label describes the holder to those who watch the key: up to 128 bytes without a newline. A server that is too old
	// for labels does not get it.
	Label string
	// Renew makes Acquire, TryAcquire and LockAll renew the lease until the ticket is released or the client is closed,
	// even if the program drops the ticket. WithLock renews without this option.
	Renew bool
	// MaxHold limits how long a renewed lock is held, counted from its grant. 0 is no limit. With a MaxHold of 60 s and the
	// default lease, the lock counts as lost after 50 s, which leaves the work its budget of 10 s to stop. The work always
	// gets one full budget before that signal. The maximum hold of the client's identity works in the same way.
	// Outside WithLock, MaxHold needs Renew.
	MaxHold time.Duration
	// Shared makes this a reader, which holds the key together with other readers.
	Shared bool
	// Permits makes this one of so many holders of a semaphore: up to 1,024. 0 and 1 are an exclusive lock.
	Permits int
	// Retry repeats the request within Wait after a failover, and while the server is busy. That never makes two
	// holders. It also lets a release or withdrawal that gets no answer continue in the background, for up to ten minutes.
	Retry bool
}

// A request is an acquire call with its options resolved. All attempts of the call are made from it.
type request struct {
	key, label string
	// holder is the name for which the grant is to become sticky, or empty.
	holder string
	lease  time.Duration
	// workBudget is the caller's WorkBudget, which must be left of the lease when the grant arrives. margin is the time
	// by which the lost signal, which tells the work to stop, comes before the end of the lease.
	workBudget, margin time.Duration
	// limit is the number of holders that the call accepts, itself included. It is 1 for an exclusive lock.
	limit uint16
	// needsLevel4 is true if the call must fail on a server below protocol level 4.
	needsLevel4 bool
	// isJob is true for the lock of Once. isBlock is true for the locks of both Once and WithLock.
	isJob, isBlock bool
	// hasDefaultMargin is true unless the caller gave a WorkBudget.
	hasDefaultMargin bool
	// isTry is true if the call does not wait for the key.
	isTry   bool
	retries bool
	renews  bool
	// deadline is the end of the call's wait. For a try, it limits the wait for a connection and a reply.
	deadline time.Time
}

// grant returns the grant for this request. since is the start of its lease.
func (r request) grant(token uint64, since reading) grant {
	return grant{
		key: r.key, token: token, lease: r.lease, workBudget: longer(r.workBudget, r.margin), margin: r.margin, since: since,
		limit: r.limit, renews: r.renews, isJob: r.isJob, isBlock: r.isBlock, hasDefaultMargin: r.hasDefaultMargin,
	}
}

// check returns an error that matches ErrInvalidInput if the options or the key are not valid.
func (o Options) check(key string) error {
	switch {
	case lacksUnit(o.Lease, durationMin):
		return unitError("Lease", o.Lease)
	case lacksUnit(o.WorkBudget, durationMin):
		return unitError("WorkBudget", o.WorkBudget)
	case lacksUnit(o.MaxHold, durationMin):
		return unitError("MaxHold", o.MaxHold)
	case o.Wait < 0 || o.Wait > waitSecondsMax*time.Second && !o.Retry:
		return invalid("the wait must be 0 to %d seconds, or longer with Retry", waitSecondsMax)
	case o.Lease <= 0 || o.Lease > leaseSecondsMax*time.Second:
		return invalid("the lease must be 1 to %d seconds, or longer with AcquireSticky. Work can outlast a lease that is "+
			"renewed: WithLock, Once and Elect always renew, and Acquire and LockAll do with Renew", leaseSecondsMax)
	case o.WorkBudget > wholeSeconds(o.Lease):
		return invalid("the lease of %v does not cover the work budget of %v: set a Lease that is longer than the budget, "+
			"up to %d seconds, or a WorkBudget that is shorter than the lease", wholeSeconds(o.Lease), o.WorkBudget, leaseSecondsMax)
	case len(o.Label) > labelBytesMax || strings.Contains(o.Label, "\n") || !utf8.ValidString(o.Label):
		return invalid("a label has up to %d bytes of UTF-8 and no newline: %q", labelBytesMax, o.Label)
	case o.MaxHold < 0:
		return invalid("MaxHold must not be negative")
	case o.MaxHold > 0 && !o.Renew:
		return invalid("MaxHold needs Renew, except in WithLock")
	case o.MaxHold > 0 && o.MaxHold < o.WorkBudget:
		return invalid("the maximum hold of %v does not cover the work budget of %v: set a longer MaxHold or a shorter WorkBudget",
			o.MaxHold, o.WorkBudget)
	case o.Permits < 0 || o.Permits > holdersMax:
		return invalid("Permits must be 1 to %d, not %d", holdersMax, o.Permits)
	case o.Shared && o.Permits != 0:
		return invalid("Shared and Permits exclude each other")
	}
	return checkKey(key)
}

// blockRequest checks the options of WithLock, and returns its request. That always asks for renewal, and has a default
// lease.
func (o Options) blockRequest(key string) (request, error) {
	isRenewalOptional := !o.Renew && o.MaxHold == 0
	o.Renew = true
	if o.Lease == 0 {
		o.Lease = defaultLease
	}
	r := o.request(key)
	r.isBlock = true
	if isRenewalOptional && r.limit == 1 {
		// The lock is exclusive, and the caller did not ask for renewal itself. So a leader that is too old to renew
		// may grant a single lease instead.
		r.needsLevel4 = false
	}
	return r, o.check(key)
}

// request resolves the options. The call's wait starts now.
func (o Options) request(key string) request {
	r := request{
		key: key, label: o.Label, lease: wholeSeconds(o.Lease), limit: 1, isTry: o.Wait == 0, retries: o.Retry,
		deadline: time.Now().Add(wholeSeconds(shorter(o.Wait, longestWait))), workBudget: o.WorkBudget, renews: o.Renew,
		hasDefaultMargin: o.WorkBudget == 0,
	}
	if o.Renew {
		// The margin is the work budget, which is a third of the lease by default. But it leaves at least half of the
		// lease, and half of the maximum hold, for the work.
		r.margin = shorter(orDefault(o.WorkBudget, r.lease/3), r.lease/2)
		if o.MaxHold > 0 {
			r.margin = shorter(r.margin, o.MaxHold/2)
		}
	}
	if r.isTry {
		r.deadline = time.Now().Add(tryTimeout)
	}
	if o.Shared {
		// A reader accepts as many holders as a key can have.
		r.limit = holdersMax
	} else if o.Permits > 1 {
		r.limit = uint16(o.Permits)
	}
	r.needsLevel4 = o.Renew || r.limit > 1
	return r
}
