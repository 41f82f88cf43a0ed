package ticketing

// Every case of "How work ends" in docs/reference/PROTOCOL.md, for blocks and jobs, against a server and in memory.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

const (
	onlyAnError = "work returns only an error, so it has no lazy value and no future"
	noNetwork   = "the in-memory client has no connection to lose"
)

// An ending is a case, or the reason why Go cannot have it.
type ending struct {
	check                func(*scene)
	onlyFor              string
	notInGo, notInMemory string
}

var endings = map[string]ending{
	"returns":        {check: undisturbed(nil, "ok")},
	"raises":         {check: undisturbed(errWork, "failed")},
	"lazy":           {notInGo: onlyAnError},
	"future":         {notInGo: onlyAnError},
	"cancel-returns": {check: cancelReturns},
	"cancel-raises":  {check: cancelRaises},
	"cancel-lazy":    {notInGo: onlyAnError},
	"close-returns":  {check: closeReturns, onlyFor: "job"},
	"close-raises":   {check: closeRaises, onlyFor: "job"},
	"close-lazy":     {notInGo: onlyAnError},
	"release":        {check: refusedRelease},
	"resign":         {check: resign, onlyFor: "block"},
	"loss-returns":   {check: lost(nil)},
	"loss-raises":    {check: lost(errWork)},
	"loss-lazy":      {notInGo: onlyAnError},
	"stall":          {check: stall},
	"stall-check":    {check: stallCheck},
	"first-budget":   {check: firstBudget},
	"outage-returns": {check: outage(nil, "ok"), notInMemory: noNetwork},
	"outage-raises":  {check: outage(errWork, "failed"), notInMemory: noNetwork},
	"outage-lazy":    {notInGo: onlyAnError},
	"outage-cancel":  {check: outageCancel, onlyFor: "job", notInMemory: noNetwork},
	"outage-close":   {check: outageClose, onlyFor: "job", notInMemory: noNetwork},
}

func TestEveryEndingOfTheProtocolHasACaseOrAReason(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/PROTOCOL.md")
	expectError(t, err, nil)
	_, section, _ := strings.Cut(string(page), "# How work ends\n")
	section, _, _ = strings.Cut(section, "\n#")
	names := 0
	for _, cell := range regexp.MustCompile(`(?m)^\|[^|]*`).FindAllString(section, -1) {
		for _, name := range regexp.MustCompile("`(.*?)`").FindAllStringSubmatch(cell, -1) {
			if names++; (endings[name[1]].check == nil) == (endings[name[1]].notInGo == "") {
				t.Errorf("%s needs either a case or a reason", name[1])
			}
		}
	}
	expect(t, names, len(endings))
}

func TestEndings(t *testing.T) {
	t.Parallel()
	// They mostly wait, so they all run at once. With t.Parallel only one for each processor would.
	var all sync.WaitGroup
	for name, e := range endings {
		all.Add(1)
		go func(name string, e ending) {
			defer all.Done()
			e.run(t, name)
		}(name, e)
	}
	all.Wait()
}

func (e ending) run(t *testing.T, name string) {
	for _, form := range []string{"block", "job"} {
		for _, place := range []string{"memory", "server"} {
			if e.check != nil && (e.onlyFor == "" || e.onlyFor == form) && (place == "server" || e.notInMemory == "") {
				t.Run(name+"/"+form+"/"+place, func(t *testing.T) { e.check(newScene(t, form == "job", place == "memory")) })
			}
		}
	}
}

// A scene is a client whose block or job uses the key "k", and a standby that shares its locks.
type scene struct {
	*testing.T
	client, standby *Client
	log             *warnings
	// link is nil in memory.
	link          *link
	isJob         bool
	id            string
	lease, budget time.Duration
	ctx           context.Context
	cancel        context.CancelFunc
}

func newScene(t *testing.T, isJob, isInMemory bool) *scene {
	s := &scene{T: t, log: &warnings{}, isJob: isJob, id: "v1", lease: longLease}
	if isInMemory {
		s.client = NewMemoryClient().Client
		s.standby = s.client
	} else {
		s.standby = ofRealServer(t)
		s.link = newLink(t, s.standby.backend.(*connections).config.Addresses[0])
		s.client = newClient(t, Config{Addresses: []string{s.link.address}})
	}
	s.client.log = s.log
	s.ctx, s.cancel = context.WithCancel(background)
	t.Cleanup(func() { s.cancel() })
	return s
}

// call runs the block or the job, with no limit on its wait.
func (s *scene) call(ctx context.Context, work func(context.Context, *Ticket) error) error {
	if s.isJob {
		options := OnceOptions{ID: s.id, Remember: time.Hour, Lease: s.lease, WorkBudget: s.budget, Label: "me"}
		return errorOf(s.client.Once(ctx, "k", options, work))
	}
	options := Options{Wait: Forever, Lease: s.lease, WorkBudget: s.budget, Renew: true, Retry: true}
	return s.client.WithLock(ctx, "k", options, work)
}

// A running is a call whose work waits to be told its result.
type running struct {
	ctx    context.Context
	ticket *Ticket
	leave  chan error
	done   <-chan result[any]
}

func (s *scene) begin() *running {
	r, entered := &running{leave: make(chan error, 1)}, make(chan error, 2)
	r.done = start(func() (any, error) {
		err := s.call(s.ctx, func(ctx context.Context, ticket *Ticket) error {
			r.ctx, r.ticket = ctx, ticket
			entered <- nil
			return <-r.leave
		})
		entered <- err
		return nil, err
	})
	expectError(s.T, await(s.T, entered), nil)
	return r
}

// end lets the work return outcome, and checks that the call's error matches all of wanted.
func (s *scene) end(r *running, outcome error, wanted ...error) {
	s.Helper()
	r.leave <- outcome
	err := await(s.T, r.done).err
	for _, one := range wanted {
		expectError(s.T, err, one)
	}
}

// labels returns those of a key's holders. A closed client in memory answers no call, so this reads its table.
func (s *scene) labels(key string) (labels []string) {
	if table, isInMemory := s.standby.backend.(*memoryTable); isInMemory {
		table.mu.Lock()
		defer table.mu.Unlock()
		for _, holder := range table.key(key).holders {
			labels = append(labels, holder.label)
		}
		return labels
	}
	holders, err := s.standby.Holders(background, key)
	expectError(s.T, err, nil)
	for _, holder := range holders {
		labels = append(labels, holder.Label)
	}
	return labels
}

// expectLeft checks that the key is released, and that a job has this record, or none if it is empty.
func (s *scene) expectLeft(record string) {
	s.Helper()
	eventually(s.T, "the key is free", func() bool { return len(s.labels("k")) == 0 })
	if s.isJob {
		expect(s.T, strings.TrimPrefix(strings.Join(s.labels("k@"+s.id), ","), "me "), record)
	}
}

// A link is a proxy that a test can cut.
type link struct {
	address string
	mu      sync.Mutex
	isCut   bool
	conns   []net.Conn
}

func newLink(t *testing.T, server string) *link {
	l := &link{}
	l.address = listen(t, func(conn net.Conn) {
		l.mu.Lock()
		isCut := l.isCut
		l.conns = append(l.conns, conn)
		l.mu.Unlock()
		if isCut {
			return
		}
		if upstream, err := net.Dial("tcp", server); err == nil {
			go func() {
				defer upstream.Close()
				_, _ = io.Copy(upstream, conn)
			}()
			_, _ = io.Copy(conn, upstream)
		}
	})
	return l
}

func (l *link) setCut(isCut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, conn := range l.conns {
		conn.Close()
	}
	l.isCut, l.conns = isCut, nil
}

func undisturbed(outcome error, record string) func(*scene) {
	return func(s *scene) {
		s.end(s.begin(), outcome, outcome)
		s.expectLeft(record)
	}
}

// endCancelled cancels the call during its work, and returns its error once the work has returned outcome.
func (s *scene) endCancelled(outcome error) error {
	r := s.begin()
	s.cancel()
	await(s.T, r.ctx.Done())
	r.leave <- outcome
	err := await(s.T, r.done).err
	s.expectLeft("")
	return err
}

func cancelReturns(s *scene) {
	err := s.endCancelled(nil)
	if !s.isJob {
		expectError(s.T, err, nil)
		return
	}
	expectError(s.T, err, context.Canceled)
	expectError(s.T, err, ErrIndeterminate)
	expect(s.T, IsDefinitive(err), false)
	expect(s.T, strings.Contains(err.Error(), "may be complete and may run again"), true)
}

func cancelRaises(s *scene) { expect(s.T, s.endCancelled(errWork) == errWork, true) }

func closeReturns(s *scene) {
	plain, _ := s.client.Acquire(background, "other", renewing)
	r := s.begin()
	waiter := start(func() (any, error) { return nil, s.call(background, nil) })
	awaitQueued(s.T, s.client, 1)
	s.client.Close()
	expect(s.T, await(s.T, waiter).err != nil, true)
	age(r.ticket, longLease/2)
	awaitRenewed(s.T, r.ticket)
	expectError(s.T, plain.Renew(background), ErrClosed)
	s.end(r, nil, nil)
	s.expectLeft("ok")
	expectError(s.T, errorOf(plain.Release(background)), ErrClosed)
}

func closeRaises(s *scene) {
	err := s.call(s.ctx, func(ctx context.Context, _ *Ticket) error {
		s.client.Close()
		return errorOf(s.client.Acquire(ctx, "account", options))
	})
	expectError(s.T, err, ErrClosed)
	s.expectLeft("")
}

func refusedRelease(s *scene) {
	var kept *Ticket
	err := s.call(s.ctx, func(ctx context.Context, ticket *Ticket) error {
		kept = ticket
		fromOutside := await(s.T, start(func() (ReleaseOutcome, error) { return ticket.Release(background) })).err
		for _, err := range []error{fromOutside, errorOf(ticket.Release(ctx)), errorOf(ticket.Release(background))} {
			expectError(s.T, err, ErrInvalidInput)
			expect(s.T, strings.Contains(fmt.Sprint(err), "bare Acquire"), true)
		}
		expect(s.T, len(s.labels("k")), 1)
		expectError(s.T, ticket.Err(), nil)
		return ctx.Err()
	})
	expectError(s.T, err, nil)
	s.expectLeft("ok")
	expect(s.T, s.log.count("a release was refused"), 1)

	// A late release is harmless.
	next, err := s.standby.Acquire(background, "k", options)
	expectError(s.T, err, nil)
	expect(s.T, await(s.T, releasing(kept)), NotCurrent)
	expect(s.T, await(s.T, releasing(next)), Released)
}

func resign(s *scene) {
	leadership, err := s.client.Elect(background, "k", "me", longLease)
	expectError(s.T, err, nil)
	leading := leadership.Context(background)
	expectError(s.T, await(s.T, start(func() (any, error) { return nil, leadership.Resign(background) })).err, nil)
	expect(s.T, leading.Err() != nil && leadership.Err() == ErrReleased && s.log.count("lost") == 0, true)
	s.expectLeft("")
}

func lost(outcome error) func(*scene) {
	return func(s *scene) {
		r := s.begin()
		forceRelease(s.standby, "k")
		await(s.T, r.ctx.Done())
		wanted := []error{ErrLockLost}
		if outcome != nil {
			wanted = append(wanted, outcome)
		}
		s.end(r, outcome, wanted...)
		s.expectLeft("")
	}
}

func stall(s *scene) {
	r := s.begin()
	age(r.ticket, longLease*22/30)
	awaitRenewed(s.T, r.ticket)
	expectError(s.T, r.ctx.Err(), nil)
	s.end(r, nil, nil)
	s.expectLeft("ok")

	// Work that ends straight after the stall has held its lock throughout.
	s.id = "v3"
	r = s.begin()
	age(r.ticket, longLease*22/30)
	s.end(r, nil, nil)
	s.expectLeft("ok")

	// A stall beyond the lease is a loss, and so is one beyond a margin that the caller chose.
	s.id = "v2"
	for budget, pause := range map[time.Duration]time.Duration{0: longLease, longLease / 3: longLease * 22 / 30} {
		s.budget = budget
		r = s.begin()
		age(r.ticket, pause)
		s.end(r, nil, ErrLockLost)
		s.expectLeft("")
	}
	if s.link == nil {
		return
	}
	// The try counts as failed after half of the time that was left.
	s.budget = 0
	r = s.begin()
	s.link.setCut(true)
	age(r.ticket, longLease*24/30)
	var left time.Duration
	eventually(s.T, "it tries to renew", func() bool {
		r.ticket.mu.Lock()
		defer r.ticket.mu.Unlock()
		left = r.ticket.deadlineIn()
		return r.ticket.isRenewing
	})
	age(r.ticket, left/8)
	expect(s.T, unasked(r.ticket) > 0, true)
	age(r.ticket, left*3/8+time.Second)
	await(s.T, r.ctx.Done())
	r.ticket.mu.Lock()
	expect(s.T, r.ticket.deadlineIn() > left/8, true)
	r.ticket.mu.Unlock()
	s.link.setCut(false)
	s.end(r, nil, ErrLockLost)
}

func stallCheck(s *scene) {
	for id, isLost := range map[string]func(*Ticket) bool{
		"err":       func(t *Ticket) bool { return errors.Is(t.Err(), ErrLockLost) },
		"remaining": func(t *Ticket) bool { return t.Remaining() == 0 },
		"context":   func(t *Ticket) bool { return t.Context(background).Err() != nil },
	} {
		s.id = id
		r := s.begin()
		expect(s.T, isLost(r.ticket), false)
		stallBeforeRenewal(r.ticket, longLease*21/30)
		expect(s.T, isLost(r.ticket), true)
		expect(s.T, isClosed(r.ticket.Done()) && r.ctx.Err() != nil, true)
		expectError(s.T, r.ticket.Renew(background), ErrLockLost)
		r.leave <- r.ticket.Err()
		expect(s.T, await(s.T, r.done).err == ErrLeaseOver, true)
		s.expectLeft("")
	}
}

func firstBudget(s *scene) {
	s.budget = longLease * 25 / 30
	r := s.begin()
	r.ticket.stopRenewing()
	age(r.ticket, longLease*17/30)
	expectError(s.T, r.ctx.Err(), nil)
	s.end(r, nil, nil)
	s.expectLeft("ok")

	s.id = "v2"
	r = s.begin()
	r.ticket.stopRenewing()
	expectSignalIn(s.T, r.ticket, s.budget, ErrLeaseOver)
	s.end(r, nil, ErrLockLost)
}

// endInOutage returns once the work has ended without a connection, and a job's finish has had no answer for 5 s.
func (s *scene) endInOutage(outcome error) *running {
	r, logged := s.begin(), s.log.count("still waiting")
	s.link.setCut(true)
	r.leave <- outcome
	eventually(s.T, "the outage is noticed", func() bool { return s.log.count("still waiting") > logged || len(r.done) > 0 })
	return r
}

func outage(outcome error, record string) func(*scene) {
	return func(s *scene) {
		r := s.endInOutage(outcome)
		s.link.setCut(false)
		expectError(s.T, await(s.T, r.done).err, outcome)
		s.expectLeft(record)
	}
}

func outageCancel(s *scene) {
	r := s.endInOutage(nil)
	s.cancel()
	s.link.setCut(false)
	expectError(s.T, await(s.T, r.done).err, nil)
	s.expectLeft("ok")

	s.id = "v2"
	s.ctx, s.cancel = context.WithCancel(background)
	r = s.endInOutage(nil)
	cancelledAt := time.Now()
	s.cancel()
	err := await(s.T, r.done).err
	expect(s.T, errors.Is(err, ErrNotRecorded) && errors.Is(err, context.Canceled), true)
	expect(s.T, time.Since(cancelledAt) >= releaseTimeout, true)
}

func outageClose(s *scene) {
	r := s.endInOutage(nil)
	s.client.Close()
	s.link.setCut(false)
	expectError(s.T, await(s.T, r.done).err, nil)
	s.expectLeft("ok")

	s.id, s.client = "v2", newClient(s.T, Config{Addresses: []string{s.link.address}, Logger: s.log})
	expect(s.T, s.client.finishAfterClose, 10*time.Minute)
	s.client.finishAfterClose = time.Second
	r = s.endInOutage(nil)
	s.client.Close()
	err := await(s.T, r.done).err
	expect(s.T, errors.Is(err, ErrNotRecorded) && errors.Is(err, ErrClosed), true)
}
