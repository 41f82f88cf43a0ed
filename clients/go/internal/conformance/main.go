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
	Call  string `json:"call"`
	Do    string `json:"do"`
	Key   string `json:"key"`
	Token uint64 `json:"token,string"`
	Wait  int    `json:"wait_s"`
	Lease int    `json:"lease_s"`
}

type outcome struct {
	Call        string `json:"call"`
	Outcome     string `json:"outcome"`
	Token       string `json:"token,omitempty"`
	RemainingMs int64  `json:"remaining_ms"`
	Reason      string `json:"reason,omitempty"`
}

// A call is one that was begun.
type call struct {
	cancel  context.CancelFunc
	release chan struct{}
}

var output sync.Mutex

func report(what outcome) {
	output.Lock()
	defer output.Unlock()
	line, _ := json.Marshal(what)
	fmt.Println(string(line))
}

func reportError(name string, err error) {
	said := outcome{Call: name, Outcome: "indeterminate", Reason: err.Error()}
	switch {
	case errors.Is(err, context.Canceled):
		said.Outcome = "cancelled"
	case errors.Is(err, ticketing.ErrTimeout):
		said.Outcome = "timed_out"
	case errors.Is(err, ticketing.ErrBusy):
		said.Outcome = "busy"
	case ticketing.IsDefinitive(err):
		said.Outcome = "refused"
	}
	report(said)
}

// hold acquires a lock and holds it until it is told to release it, or until the lease is over.
func hold(ctx context.Context, client *ticketing.Client, told instruction, release <-chan struct{}) {
	ticket, err := client.Acquire(ctx, told.Key, ticketing.Options{
		Wait:  time.Duration(told.Wait) * time.Second,
		Lease: time.Duration(told.Lease) * time.Second,
	})
	if err != nil {
		reportError(told.Call, err)
		return
	}
	report(outcome{
		Call:        told.Call,
		Outcome:     "granted",
		Token:       strconv.FormatUint(ticket.Token(), 10),
		RemainingMs: ticket.Remaining().Milliseconds(),
	})
	select {
	case <-ticket.Done():
		report(outcome{Call: told.Call, Outcome: "lost"})
		return
	case <-release:
	}
	released, err := ticket.Release(ctx)
	reportRelease(told.Call, released, ticket.Remaining(), err)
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
	calls := map[string]call{}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		var told instruction
		if err := json.Unmarshal(lines.Bytes(), &told); err != nil {
			panic(err)
		}
		switch told.Do {
		case "acquire":
			ctx, cancel := context.WithCancel(context.Background())
			begun := call{cancel: cancel, release: make(chan struct{})}
			calls[told.Call] = begun
			go hold(ctx, client, told, begun.release)
		case "release":
			close(calls[told.Call].release)
		case "release_token":
			go func() {
				released, err := client.Release(context.Background(), told.Key, told.Token)
				reportRelease(told.Call, released, 0, err)
			}()
		case "cancel":
			calls[told.Call].cancel()
		}
	}
}
