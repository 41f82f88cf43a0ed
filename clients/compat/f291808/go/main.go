// Written against the Go client of the release f291808. It must keep working, so do not update it.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"strings"
	"time"

	"ticketing"
)

// locker has the methods that a program's own Locker has, so a new one in the interface would break it.
type locker interface {
	Acquire(context.Context, string, ticketing.Options) (*ticketing.Ticket, error)
	TryAcquire(context.Context, string, ticketing.Options) (*ticketing.Ticket, bool, error)
	WithLock(context.Context, string, ticketing.Options, func(context.Context, *ticketing.Ticket) error) error
	Release(context.Context, string, uint64) (ticketing.ReleaseOutcome, error)
	LockAll(context.Context, []string, ticketing.Options) (*ticketing.TicketSet, error)
	Holders(context.Context, string) ([]ticketing.Holder, error)
	Watch(context.Context, string) <-chan ticketing.HoldersUpdate
	Elect(context.Context, string, string, time.Duration) (*ticketing.Leadership, error)
	Leader(context.Context, string) (*ticketing.Holder, error)
	WatchLeader(context.Context, string) <-chan ticketing.LeaderUpdate
}

type quiet struct{}

func (quiet) Debug(string, ...any) {}
func (quiet) Warn(string, ...any)  {}

var plain = ticketing.Options{Wait: time.Minute, Lease: time.Minute, WorkBudget: time.Second}

func require(isTrue bool, got ...any) {
	if !isTrue {
		log.Panic(got...)
	}
}

func useTickets(ctx context.Context, client ticketing.Locker) {
	ticket, err := client.Acquire(ctx, "third", ticketing.Options{
		Wait: ticketing.Forever, Lease: time.Minute, Label: "third", Renew: true, MaxHold: time.Hour, Retry: true,
	})
	require(err == nil, err)
	require(ticket.Renew(ctx) == nil && ticket.Err() == nil && ticket.Remaining() > 0, ticket.String())
	holders, err := client.Holders(ctx, "third")
	require(err == nil && holders[0] == ticketing.Holder{Token: ticket.Token(), Label: "third"}, holders, err)
	_, isFree, err := client.TryAcquire(ctx, "third", plain)
	require(err == nil && !isFree, err)

	work := ticket.Context(ctx)
	for update := range client.Watch(ctx, "third") {
		require(update.Err == nil, update.Err)
		if len(update.Holders) == 0 {
			break
		}
		outcome, err := client.Release(ctx, "third", ticket.Token())
		require(outcome == ticketing.Released, outcome, err)
	}
	err = ticket.Renew(ctx)
	require(errors.Is(err, ticketing.ErrRenewalRefused) && errors.Is(err, ticketing.ErrLeaseOver), err)
	<-ticket.Done()
	<-work.Done()
	require(ticket.Err() == ticketing.ErrRenewalRefused, ticket.Err())
	outcome, err := ticket.Release(ctx)
	require(outcome == ticketing.NotCurrent, outcome, err)
}

func useKindsOfLock(ctx context.Context, client ticketing.Locker) {
	reading, permit := plain, plain
	reading.Shared, permit.Permits = true, 3
	for _, options := range []ticketing.Options{reading, permit} {
		err := client.WithLock(ctx, "third-shared", options, func(ctx context.Context, _ *ticketing.Ticket) error {
			return client.WithLock(ctx, "third-shared", options, func(context.Context, *ticketing.Ticket) error { return nil })
		})
		require(err == nil, err)
	}

	set, err := client.LockAll(ctx, []string{"third-b", "third-a"}, plain)
	require(err == nil && set.Tokens()["third-a"] < set.Tokens()["third-b"] && ticketing.KeysMax == 16, err)
	require(set.Renew(ctx) == nil && set.Remaining() > 0 && set.Err() == nil && set.Done() != nil)
	work := set.Context(ctx)
	outcome, err := set.Release(ctx)
	require(outcome == ticketing.Released && outcome != ticketing.Over, outcome, err)
	<-work.Done()

	leadership, err := client.Elect(ctx, "third-election", "me", time.Minute)
	require(err == nil, err)
	leader, err := client.Leader(ctx, "third-election")
	require(err == nil && leader.Token == leadership.Ticket.Token(), err)
	for update := range client.WatchLeader(ctx, "third-election") {
		require(update.Err == nil, update.Err)
		if update.Leader == nil {
			break
		}
		require(update.Leader.Label == "me" && leadership.Resign(ctx) == nil)
	}
	require(errors.Is(leadership.Renew(ctx), ticketing.ErrReleased))
}

func use(client locker) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	useTickets(ctx, client)
	useKindsOfLock(ctx, client)
}

func main() {
	ctx := context.Background()
	require(os.Setenv("TICKETING_ADDRS", strings.Join(os.Args[1:], ",")) == nil)
	fromEnv, err := ticketing.ConfigFromEnv()
	require(err == nil, err)
	fromEnv.FollowLeader = false
	for _, config := range []ticketing.Config{fromEnv, {Addresses: os.Args[1:], FollowLeader: true, Logger: quiet{}}} {
		client, err := ticketing.New(config)
		require(err == nil, err)
		use(client)
		require(client.WaitReady(ctx) == nil)
		client.Close()
	}

	memory := ticketing.NewMemoryClient()
	defer memory.Client.Close()
	use(memory)
	ticket, err := memory.Acquire(ctx, "third", plain)
	require(err == nil && memory.Expire("third"), err)
	<-ticket.Done()
	require(ticket.Err() == ticketing.ErrLeaseOver, ticket.Err())

	require(errors.Is(ticketing.ErrForbidden, ticketing.ErrBusy) && errors.Is(ticketing.ErrTLS, ticketing.ErrProtocol))
	require(errors.Is(ticketing.ErrMaxHold, ticketing.ErrLeaseOver))
	for _, err := range []error{
		ticketing.ErrUnsupported, ticketing.ErrInvalidInput, ticketing.ErrAuth, ticketing.ErrNotConnected, ticketing.ErrNoLeader,
	} {
		require(ticketing.IsDefinitive(err), err)
	}
	for _, err := range []error{
		ticketing.ErrIndeterminate, ticketing.ErrInsufficientLease, ticketing.ErrLockLost,
		&ticketing.UnknownReasonError{Reason: "new", Sent: true},
	} {
		require(!ticketing.IsDefinitive(err), err)
	}
}
