// Written against the Go client of the release bae2010. It must keep working, so do not update it.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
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

// held has the methods that values have too, not only pointers.
type held interface {
	Context(context.Context) context.Context
	Done() <-chan struct{}
	Err() error
	Remaining() time.Duration
	Renew(context.Context) error
}

var (
	_ ticketing.Locker = locker(nil)
	_ locker           = ticketing.Locker(nil)
	_                  = []held{ticketing.Ticket{}, ticketing.TicketSet{}, ticketing.Leadership{}}
	_ fmt.Stringer     = ticketing.Ticket{}
)

func require(isTrue bool, got ...any) {
	if !isTrue {
		log.Panic(got...)
	}
}

func useStickyLocks(ctx context.Context, client *ticketing.Client) {
	const key = "go-fourth-sticky"
	options := ticketing.Options{Wait: time.Minute, Lease: time.Hour, Label: "fourth"}
	first, err := client.AcquireSticky(ctx, key, "me", options)
	require(err == nil && first.Remaining > time.Minute, first, err)
	renewed, err := client.RenewSticky(ctx, key, "me", 0)
	require(err == nil && renewed.Token == first.Token, renewed, err)
	options.Lease, options.Shared = ticketing.Forever, true
	again, err := client.AcquireSticky(ctx, key, "me", options)
	require(again == ticketing.StickyGrant{Token: first.Token, Remaining: ticketing.Forever}, again, err)

	outcome, err := client.ReleaseSticky(ctx, key, "me", first.Token+1)
	require(outcome == ticketing.NotCurrent, outcome, err)
	outcome, err = client.ReleaseSticky(ctx, key, "me", first.Token)
	require(outcome == ticketing.Released, outcome, err)
	_, err = client.RenewSticky(ctx, key, "me", time.Hour)
	require(errors.Is(err, ticketing.ErrLockLost), err)

	_, err = client.AcquireSticky(ctx, key, "me", options)
	require(err == nil, err)
	for _, expected := range []ticketing.ReleaseOutcome{ticketing.Released, ticketing.NotCurrent} {
		outcome, err = client.ReleaseSticky(ctx, key, "me", 0)
		require(outcome == expected, outcome, err)
	}
}

func useRuns(ctx context.Context, client *ticketing.Client) {
	// Records outlive the program, so each start has its own key.
	key := fmt.Sprint("go-fourth-once-", time.Now().UnixNano())
	failed := errors.New("the work failed")
	fail := func(context.Context, *ticketing.Ticket) error { return failed }
	succeed := func(context.Context, *ticketing.Ticket) error { return nil }

	options := ticketing.OnceOptions{
		ID: "v1", Remember: time.Hour, RetryFailed: true, Wait: time.Minute, Lease: time.Minute, Label: "me",
	}
	result, err := client.Once(ctx, key, options, fail)
	require(result.Ran && errors.Is(err, failed), result, err)
	for _, ran := range []bool{true, false} {
		result, err = client.Once(ctx, key, options, succeed)
		require(err == nil && result == ticketing.OnceResult{Ran: ran, Label: "me ok"}, result, err)
	}
	result, err = client.Once(ctx, key, ticketing.OnceOptions{Per: time.Hour, AtMostOnce: true}, succeed)
	require(err == nil && result.Ran, result, err)
	require(!ticketing.IsDefinitive(ticketing.ErrNotRecorded))
}

func use(client *ticketing.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	useStickyLocks(ctx, client)
	useRuns(ctx, client)
	watching := ticketing.OnContact(ctx, func(hasContact bool) { log.Print("contact: ", hasContact) })
	update := <-client.Watch(watching, "go-fourth-free")
	require(update.Err == nil && len(update.Holders) == 0, update)
}

func useFiles() {
	folder, err := os.MkdirTemp("", "fourth")
	require(err == nil, err)
	defer os.RemoveAll(folder)
	file := filepath.Join(folder, "token")
	require(os.WriteFile(file, []byte("\n#Secret\n"), 0o600) == nil)
	require(os.Setenv("TICKETING_AUTH_TOKEN_FILE", file) == nil && os.Setenv("TICKETING_FOLLOW", "no") == nil)
	config, err := ticketing.ConfigFromEnv()
	require(err == nil && config.TokenFile == file && string(config.AuthToken) == "#Secret" && config.NoFollow, err)
	_, err = ticketing.New(ticketing.Config{Addresses: os.Args[1:], CAFile: file})
	require(errors.Is(err, ticketing.ErrInvalidInput), err)
}

func injectFailures(memory *ticketing.MemoryClient) {
	for _, cause := range []ticketing.BusyCause{
		ticketing.BusyLimit, ticketing.BusyQuarantine, ticketing.BusyDiskFull, ticketing.BusyStickyLimit,
	} {
		memory.FailNext(&ticketing.BusyError{Cause: cause})
		_, err := memory.Acquire(context.Background(), "go-fourth", ticketing.Options{Lease: time.Minute, Retry: true})
		var busy *ticketing.BusyError
		require(errors.As(err, &busy) && busy.Cause == cause && busy.Is(ticketing.ErrBusy) && busy.Error() != "", err)
	}
}

func main() {
	client, err := ticketing.New(ticketing.Config{Addresses: os.Args[1:], Logger: quiet{}, NoFollow: true})
	require(err == nil, err)
	defer client.Close()
	use(client)
	memory := ticketing.NewMemoryClient()
	use(memory.Client)
	injectFailures(memory)
	useFiles()
	require(errors.Is(ticketing.ErrLeaseOver, ticketing.ErrLockLost))
}
