// Written against the Go client of the release 4cd49f37. It must keep working, so do not update it.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"ticketing"
)

// Records outlive the program, so each start has its own keys.
var prefix = fmt.Sprint("go-fifth-", time.Now().UnixNano(), "-")

// A tick of each of these schedules. In 2023 the year began on a Sunday.
var (
	newYear   = time.Date(2023, 1, 1, 0, 0, 0, 0, time.UTC)
	schedules = []string{
		"@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually", "@DAILY", " @daily ",
		"0 0 * * *", " 0  0\t1 jan sun ", "0/15 0-6 * * *",
	}
)

// Values have these methods too, not only pointers.
var (
	_ = []interface{ Slot() (int, bool) }{ticketing.Ticket{}, ticketing.Leadership{}, ticketing.StickyPermit{}}

	_ interface{ Slots() map[string]int }         = ticketing.TicketSet{}
	_ interface{ Outcome() ticketing.RunOutcome } = ticketing.OnceResult{}
)

func require(isTrue bool, got ...any) {
	if !isTrue {
		log.Panic(got...)
	}
}

func requireSlot(holder interface{ Slot() (int, bool) }, expected int) {
	slot, ok := holder.Slot()
	require(ok && slot == expected, slot, ok)
}

func useSlots(ctx context.Context, client *ticketing.Client) {
	key, other := prefix+"pool", prefix+"other"
	options := ticketing.Options{Wait: time.Minute, Lease: time.Minute, Permits: 3}
	ticket, err := client.Acquire(ctx, key, options)
	require(err == nil && ticket.Run() == nil, err)
	requireSlot(ticket, 0)
	var permit ticketing.StickyPermit
	permit, err = client.AcquireStickyPermit(ctx, key, "me", options)
	require(err == nil, err)
	requireSlot(permit, 1)
	renewed, err := client.RenewStickyPermit(ctx, key, "me", 0)
	require(err == nil && renewed.Token == permit.StickyGrant.Token && renewed.Remaining > 0, renewed, err)
	requireSlot(renewed, 1)
	set, err := client.LockAll(ctx, []string{key, other}, options)
	require(err == nil, err)
	slots := set.Slots()
	require(len(slots) == 2 && slots[key] == 2 && slots[other] == 0, slots)
	_, err = client.AcquireSticky(ctx, key, "me", ticketing.Options{Wait: time.Minute, Lease: time.Minute})
	require(errors.Is(err, ticketing.ErrForbidden), err)
}

// call returns the run that the work saw, or nil if it was skipped.
func call(
	ctx context.Context, client *ticketing.Client, key string, options ticketing.OnceOptions, failure error,
) (run *ticketing.Run, outcome ticketing.RunOutcome) {
	options.Wait = time.Minute
	result, err := client.Once(ctx, prefix+key, options, func(_ context.Context, ticket *ticketing.Ticket) error {
		run = ticket.Run()
		return failure
	})
	require(errors.Is(err, failure) && result.Ran == (run != nil), options, result, err)
	return run, result.Outcome()
}

func useRuns(ctx context.Context, client *ticketing.Client) {
	for number, schedule := range schedules {
		options := ticketing.OnceOptions{Schedule: schedule, TZ: "UTC", At: newYear}
		run, outcome := call(ctx, client, fmt.Sprint(number), options, nil)
		require(run.ID == "2023-01-01T00:00Z" && outcome == ticketing.RunOK, schedule, run, outcome)
		run, outcome = call(ctx, client, fmt.Sprint(number), options, nil)
		require(run == nil && outcome == "ok", run, outcome)
	}

	failed := errors.New("the work failed")
	hourly := ticketing.OnceOptions{
		Schedule: "0 * * * *", TZ: "Europe/Berlin", At: time.Unix(3600, 0), Grace: time.Hour, RetryFailed: true,
	}
	call(ctx, client, "hourly", hourly, nil)
	hourly.At = time.Unix(7200, 0)
	_, outcome := call(ctx, client, "hourly", hourly, failed)
	require(outcome == "", outcome)
	run, _ := call(ctx, client, "hourly", hourly, nil)
	require(*run == ticketing.Run{ID: "1970-01-01T02:00Z", Attempt: 2, LastSuccess: "1970-01-01T01:00Z", Due: run.Due}, run)
	require(run.Due.After(newYear), run)
	run, _ = call(ctx, client, "now", ticketing.OnceOptions{Schedule: "@yearly", TZ: "UTC"}, nil)
	require(run.Attempt == 1 && run.LastSuccess == "", run)

	period := ticketing.OnceOptions{Per: time.Hour, At: time.Unix(7199, 0), Grace: -1, WorkBudget: time.Second, MaxHold: time.Hour}
	run, outcome = call(ctx, client, "period", period, failed)
	require(run.ID == "1" && run.Due.After(time.Now()) && outcome == ticketing.RunFailed, run, outcome)
	run, _ = call(ctx, client, "id", ticketing.OnceOptions{ID: "v1", WorkBudget: -1}, nil)
	require(run.ID == "v1" && run.Due.IsZero(), run)
	require(ticketing.OnceResult{Label: "me started"}.Outcome() == ticketing.RunStarted)
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	client, err := ticketing.New(ticketing.Config{Addresses: os.Args[1:]})
	require(err == nil, err)
	defer client.Close()
	for _, each := range []*ticketing.Client{client, ticketing.NewMemoryClient().Client} {
		useSlots(ctx, each)
		useRuns(ctx, each)
	}
	for _, bad := range []ticketing.OnceOptions{{Schedule: "61 * * * *", TZ: "UTC"}, {Schedule: "@daily", TZ: "Mars"}} {
		_, err = client.Once(ctx, prefix+"bad", bad, func(context.Context, *ticketing.Ticket) error { return nil })
		require(errors.Is(err, ticketing.ErrInvalidInput), err)
	}
}
