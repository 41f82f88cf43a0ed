// Command conformance is the adapter for `ticketing conformance client`, see docs/reference/CONFORMANCE.md.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"ticketing"
)

type instruction struct {
	Call  string   `json:"call"`
	Do    string   `json:"do"`
	Key   string   `json:"key"`
	Keys  []string `json:"keys"`
	Token uint64   `json:"token,string"`
	// Wait is a number, null for a wait without end, or absent.
	Wait    json.RawMessage `json:"wait_s"`
	Lease   int             `json:"lease_s"`
	Label   string          `json:"label"`
	Limit   int             `json:"limit"`
	Retry   bool            `json:"retry"`
	Renew   bool            `json:"renew"`
	MaxHold int             `json:"max_hold_s"`

	Holder      string `json:"holder"`
	ID          string `json:"id"`
	Remember    int    `json:"remember_s"`
	AtMostOnce  bool   `json:"at_most_once"`
	RetryFailed bool   `json:"retry_failed"`
	Fail        bool   `json:"fail"`

	Per          float64  `json:"per_s"`
	AtMs         *int64   `json:"at_ms"`
	WorkBudget   *float64 `json:"work_budget_s"`
	UntilStopped bool     `json:"until_stopped"`
	Work         float64  `json:"work_s"`
}

func (told instruction) options() ticketing.Options {
	options := ticketing.Options{
		Wait:    ticketing.Forever,
		Lease:   time.Duration(told.Lease) * time.Second,
		Label:   told.Label,
		Permits: told.Limit,
		Retry:   told.Retry,
		Renew:   told.Renew,
		MaxHold: time.Duration(told.MaxHold) * time.Second,
	}
	if wait, err := strconv.Atoi(string(told.Wait)); err == nil {
		options.Wait = time.Duration(wait) * time.Second
	}
	if told.WorkBudget != nil {
		options.WorkBudget = explicit(time.Duration(*told.WorkBudget * float64(time.Second)))
	}
	if told.Limit == 1024 {
		options.Shared, options.Permits = true, 0
	}
	return options
}

type outcome struct {
	Call    string            `json:"call"`
	Outcome string            `json:"outcome"`
	Token   string            `json:"token,omitempty"`
	Tokens  map[string]string `json:"tokens,omitempty"`
	Slot    *int              `json:"slot,omitempty"`
	Holders *[]holder         `json:"holders,omitempty"`
	// RemainingMs is a number, or nil if there is none or the lease has no end.
	RemainingMs any    `json:"remaining_ms"`
	Label       string `json:"label,omitempty"`
	Reason      string `json:"reason,omitempty"`
}

type holder struct {
	Token uint64 `json:"token,string"`
	Label string `json:"label"`
}

// A handle is a ticket, or a set of them.
type handle interface {
	Remaining() time.Duration
	Done() <-chan struct{}
	Renew(context.Context) error
	Release(context.Context) (ticketing.ReleaseOutcome, error)
}

// A call is one that was begun.
type call struct {
	cancel context.CancelFunc
	// held is set once granted is closed.
	granted chan struct{}
	held    handle
	// leave is nil except in a block, which ends when it is closed.
	leave chan struct{}
}

var output sync.Mutex

var errWork = errors.New("the work failed")

func report(what outcome) {
	output.Lock()
	defer output.Unlock()
	line, _ := json.Marshal(what)
	fmt.Println(string(line))
}

func reportError(name string, err error) {
	said := outcome{Call: name, Outcome: "indeterminate", Reason: err.Error()}
	switch {
	case errors.Is(err, ticketing.ErrNotRecorded):
		said.Outcome = "not_recorded"
	case errors.Is(err, context.Canceled):
		said.Outcome = "cancelled"
	case errors.Is(err, errWork):
		said.Outcome = "failed"
	case errors.Is(err, ticketing.ErrTimeout):
		said.Outcome = "timed_out"
	case errors.Is(err, ticketing.ErrUnsupported):
		said.Outcome = "old_server"
	case errors.Is(err, ticketing.ErrForbidden):
		said.Outcome = "forbidden"
	case errors.Is(err, ticketing.ErrBusy):
		said.Outcome = "busy"
	case ticketing.IsDefinitive(err):
		said.Outcome = "refused"
	}
	report(said)
}

func acquire(ctx context.Context, client *ticketing.Client, told instruction) (handle, outcome, error) {
	granted := outcome{Call: told.Call, Outcome: "granted", Tokens: map[string]string{}}
	if told.Do == "elect" {
		leadership, err := client.Elect(ctx, told.Key, told.Label, told.options().Lease)
		if err == nil {
			granted.Token = strconv.FormatUint(leadership.Token(), 10)
		}
		return leadership, granted, err
	}
	if told.Do == "acquire" {
		ticket, err := client.Acquire(ctx, told.Key, told.options())
		if err == nil {
			granted.Token, granted.Slot = strconv.FormatUint(ticket.Token(), 10), optional(ticket.Slot())
		}
		return ticket, granted, err
	}
	set, err := client.LockAll(ctx, told.Keys, told.options())
	if err == nil {
		for key, token := range set.Tokens() {
			granted.Tokens[key] = strconv.FormatUint(token, 10)
		}
	}
	return set, granted, err
}

func optional(slot int, ok bool) *int {
	if !ok {
		return nil
	}
	return &slot
}

// hold acquires, and then reports a loss.
func (c *call) hold(ctx context.Context, client *ticketing.Client, told instruction) {
	held, granted, err := acquire(ctx, client, told)
	if err != nil {
		reportError(told.Call, err)
		return
	}
	c.held = held
	close(c.granted)
	granted.RemainingMs = held.Remaining().Milliseconds()
	report(granted)
	<-held.Done()
	report(outcome{Call: told.Call, Outcome: "lost"})
}

// block stays in WithLock until it is told to leave, or the lock is lost.
func (c *call) block(ctx context.Context, client *ticketing.Client, told instruction) {
	isLost := false
	err := client.WithLock(ctx, told.Key, told.options(), func(ctx context.Context, ticket *ticketing.Ticket) error {
		c.held = ticket
		close(c.granted)
		report(outcome{
			Call: told.Call, Outcome: "granted", Token: strconv.FormatUint(ticket.Token(), 10),
			RemainingMs: ticket.Remaining().Milliseconds(),
		})
		select {
		case <-c.leave:
		case <-ctx.Done():
			isLost = true
			report(outcome{Call: told.Call, Outcome: "lost"})
		}
		return nil
	})
	if !isLost {
		reportUnlessFailed(outcome{Call: told.Call, Outcome: "released", RemainingMs: 0}, err)
	}
}

// use carries out an instruction for what the call holds.
func (c *call) use(told instruction) {
	<-c.granted
	said := outcome{Call: told.Call, Outcome: "remaining"}
	switch told.Do {
	case "resign":
		err := c.held.(*ticketing.Leadership).Resign(context.Background())
		reportRelease(told.Call, ticketing.Released, 0, err)
		return
	case "release":
		if c.leave != nil {
			close(c.leave)
			return
		}
		released, err := c.held.Release(context.Background())
		reportRelease(told.Call, released, c.held.Remaining(), err)
		return
	case "renew":
		said.Outcome = "renewed"
		if err := c.held.Renew(context.Background()); err != nil {
			said.Outcome, said.Reason = "not_renewed", err.Error()
		}
	}
	said.RemainingMs = c.held.Remaining().Milliseconds()
	report(said)
}

func watch(ctx context.Context, client *ticketing.Client, told instruction) {
	for update := range client.Watch(ctx, told.Key) {
		if update.Err != nil {
			reportError(told.Call, update.Err)
			return
		}
		holders := []holder{}
		for _, listed := range update.Holders {
			holders = append(holders, holder(listed))
		}
		report(outcome{Call: told.Call, Outcome: "holders", Holders: &holders})
	}
	reportError(told.Call, ctx.Err())
}

func stick(ctx context.Context, client *ticketing.Client, told instruction) {
	var held ticketing.StickyGrant
	var err error
	if options := told.options(); told.Do == "renew_sticky" {
		held, err = client.RenewSticky(ctx, told.Key, told.Holder, options.Lease)
	} else {
		if told.Lease == 0 {
			options.Lease = ticketing.Forever
		}
		held, err = client.AcquireSticky(ctx, told.Key, told.Holder, options)
	}
	said := outcome{Call: told.Call, Outcome: "granted", Token: strconv.FormatUint(held.Token, 10), Slot: optional(held.Slot())}
	if held.Remaining != ticketing.Forever {
		said.RemainingMs = held.Remaining.Milliseconds()
	}
	reportUnlessFailed(said, err)
}

func (told instruction) onceOptions() ticketing.OnceOptions {
	lock := told.options()
	options := ticketing.OnceOptions{
		ID: told.ID, Per: time.Duration(told.Per * float64(time.Second)), Remember: time.Duration(told.Remember) * time.Second,
		Lease: lock.Lease, MaxHold: lock.MaxHold, Label: told.Label, AtMostOnce: told.AtMostOnce, RetryFailed: told.RetryFailed,
		WorkBudget: lock.WorkBudget,
	}
	if told.Wait != nil {
		options.Wait = explicit(lock.Wait)
	}
	if told.AtMs != nil {
		options.At = time.UnixMilli(*told.AtMs)
	}
	return options
}

// explicit keeps a duration of 0 from selecting the default.
func explicit(duration time.Duration) time.Duration {
	if duration == 0 {
		return -1
	}
	return duration
}

func once(ctx context.Context, client *ticketing.Client, told instruction) {
	result, err := client.Once(ctx, told.Key, told.onceOptions(), func(ctx context.Context, _ *ticketing.Ticket) error {
		if report(outcome{Call: told.Call, Outcome: "working"}); told.Fail {
			return errWork
		}
		if told.UntilStopped {
			<-ctx.Done()
		}
		time.Sleep(time.Duration(told.Work * float64(time.Second)))
		return nil
	})
	said := outcome{Call: told.Call, Outcome: "ran"}
	if !result.Ran {
		said.Outcome, said.Label = "skipped", result.Label
	}
	reportUnlessFailed(said, err)
}

func reportUnlessFailed(said outcome, err error) {
	switch {
	case err == nil:
		report(said)
	case errors.Is(err, ticketing.ErrLockLost) && !errors.Is(err, ticketing.ErrNotRecorded):
		report(outcome{Call: said.Call, Outcome: "lost"})
	default:
		reportError(said.Call, err)
	}
}

func reportRelease(name string, released ticketing.ReleaseOutcome, remaining time.Duration, err error) {
	switch {
	case err != nil:
		reportError(name, err)
	case released == ticketing.Released:
		report(outcome{Call: name, Outcome: "released", RemainingMs: remaining.Milliseconds()})
	case released == ticketing.NotCurrent:
		report(outcome{Call: name, Outcome: "not_current", RemainingMs: remaining.Milliseconds()})
	default:
		// It is unknown whether the lock was held until now.
		report(outcome{Call: name, Outcome: "indeterminate"})
	}
}

func main() {
	config, err := ticketing.ConfigFromEnv()
	if err != nil {
		panic(err)
	}
	client, err := ticketing.New(config)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer client.Close()
	calls := map[string]*call{}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		var told instruction
		if err := json.Unmarshal(lines.Bytes(), &told); err != nil {
			panic(err)
		}
		switch told.Do {
		case "acquire", "acquire_all", "elect", "block", "watch":
			ctx, cancel := context.WithCancel(context.Background())
			begun := &call{cancel: cancel, granted: make(chan struct{})}
			calls[told.Call] = begun
			switch told.Do {
			case "watch":
				go watch(ctx, client, told)
			case "block":
				begun.leave = make(chan struct{})
				go begun.block(ctx, client, told)
			default:
				go begun.hold(ctx, client, told)
			}
		case "release", "resign", "renew", "remaining":
			go calls[told.Call].use(told)
		case "release_token":
			go func() {
				released, err := client.Release(context.Background(), told.Key, told.Token)
				reportRelease(told.Call, released, 0, err)
			}()
		case "acquire_sticky", "renew_sticky":
			ctx, cancel := context.WithCancel(context.Background())
			calls[told.Call] = &call{cancel: cancel}
			go stick(ctx, client, told)
		case "release_sticky":
			go func() {
				released, err := client.ReleaseSticky(context.Background(), told.Key, told.Holder, told.Token)
				reportRelease(told.Call, released, 0, err)
			}()
		case "once":
			ctx, cancel := context.WithCancel(context.Background())
			calls[told.Call] = &call{cancel: cancel}
			go once(ctx, client, told)
		case "close":
			go client.Close()
		case "cancel":
			calls[told.Call].cancel()
		}
	}
}
