package ticketing

// A job's end is recorded despite an outage or a Close.

import (
	"context"
	"strings"
	"testing"
	"time"
)

var longRun = OnceOptions{ID: "v1", Remember: time.Hour, Lease: longLease, Label: "me"}

// A job is a call of Once whose work waits until leave is closed.
type job struct {
	tickets chan *Ticket
	leave   chan struct{}
	done    <-chan result[OnceResult]
}

func startJob(ctx context.Context, client *Client, options OnceOptions) *job {
	j := &job{tickets: make(chan *Ticket, 1), leave: make(chan struct{})}
	j.done = start(func() (OnceResult, error) {
		return client.Once(ctx, "k", options, func(_ context.Context, ticket *Ticket) error {
			j.tickets <- ticket
			<-j.leave
			return nil
		})
	})
	return j
}

func (s *script) beginJob(j *job) *Ticket {
	s.next('a').grant(7)
	s.next('u').noRecord()
	return await(s.t, j.tickets)
}

func expectRecorded(t *testing.T, done <-chan result[OnceResult]) {
	t.Helper()
	got := await(t, done)
	expectError(t, got.err, nil)
	expect(t, got.value, OnceResult{true, "me ok", RunOK})
}

func TestAnIDAndAnAtNeedRemember(t *testing.T) {
	client, now := NewMemoryClient().Client, time.Now()
	// The refusal must come before the wait for this holder.
	holder, _ := client.Acquire(background, "k", options)
	for _, options := range []OnceOptions{{ID: "v1"}, {Per: time.Hour, At: now}, {Schedule: "@daily", TZ: "UTC", At: now}} {
		options.Wait = -1
		refused := await(t, startOnce(client, options, nil))
		expectError(t, refused.err, ErrInvalidInput)
		expect(t, strings.Contains(refused.err.Error(), "needs Remember"), true)
	}
	_, _ = holder.Release(background)
	for _, options := range []OnceOptions{longRun, {Per: time.Hour}, {Per: time.Minute, At: now, Remember: time.Hour}} {
		expect(t, await(t, startOnce(client, options, nil)).value.Ran, true)
	}
}

func TestTheFinishOutlastsTheLease(t *testing.T) {
	node, client, log := logged(t)
	options := longRun
	options.Wait, options.WorkBudget = -1, -1
	j := startJob(background, client, options)
	ticket := node.beginJob(j)
	ticket.stopRenewing()
	age(ticket, ticket.Remaining()-5*time.Second)
	close(j.leave)
	// The client replaces a silent connection after 6.5 s, so the third try comes 8 s after the end of the lease.
	node.next('u')
	node.next('u')
	node.next('u').noRecord()
	expectRecorded(t, j.done)
	expect(t, log.count("its record is still waiting"), 1)
}

func TestAJobMayCloseItsClient(t *testing.T) {
	t.Parallel()
	onBoth(t, map[string]func(*testing.T, *Client){"close": aJobMayCloseItsClient})
}

func aJobMayCloseItsClient(t *testing.T, client *Client) {
	done := start(func() (OnceResult, error) {
		return client.Once(background, "k", longRun, func(context.Context, *Ticket) error {
			client.Close()
			return nil
		})
	})
	expectRecorded(t, done)
}
