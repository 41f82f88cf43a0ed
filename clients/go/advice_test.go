package ticketing

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

func loggedInMemory(t *testing.T) (*MemoryClient, *warnings) {
	client, log := NewMemoryClient(), &warnings{}
	client.log = log
	t.Cleanup(client.Close)
	return client, log
}

// expectAdvice checks how often the log and the error name an option.
func expectAdvice(t *testing.T, log *warnings, err error, option string, isSet bool) {
	t.Helper()
	fmt.Fprintln(log, err)
	if count := log.count(option); count != map[bool]int{false: 1, true: 0}[isSet] {
		t.Errorf("%s is set: %v, but is named %d times", option, isSet, count)
	}
}

func TestRenewIsAdvisedOnlyIfItIsMissing(t *testing.T) {
	for _, isSet := range []bool{false, true} {
		client, log := loggedInMemory(t)
		ticket, _ := client.Acquire(background, "k", Options{Lease: time.Minute, Renew: isSet})
		client.Expire("k")
		expect(t, ticket.Err() == ErrLeaseOver, true)
		expectAdvice(t, log, ticket.Err(), "Options.Renew", isSet)
	}
}

func TestRenewIsNotAdvisedAfterARenewalByHand(t *testing.T) {
	client, log := loggedInMemory(t)
	ticket, _ := client.Acquire(background, "k", Options{Lease: longLease})
	set, _ := client.LockAll(background, []string{"a", "b"}, Options{Lease: longLease})
	expectError(t, ticket.Renew(background), nil)
	expectError(t, set.Renew(background), nil)
	for _, stalled := range append(set.owned, ticket) {
		age(stalled, longLease)
		expectError(t, stalled.Err(), ErrLeaseOver)
	}
	expect(t, log.count("the lease was not renewed in time"), 3)
	expect(t, log.count("Options.Renew"), 0)
}

func TestRenewIsStillAdvisedIfTheFirstRenewalByHandIsTooLate(t *testing.T) {
	client, log := loggedInMemory(t)
	ticket, _ := client.Acquire(background, "k", Options{Lease: longLease})
	age(ticket, longLease)
	expectError(t, ticket.Renew(background), ErrLeaseOver)
	expect(t, log.count("Options.Renew"), 1)
}

func TestRenewIsStillAdvisedIfOnlyLockAllHasRenewed(t *testing.T) {
	// LockAll renews the first key while it waits for the second, or at the end to cover the work budget.
	for _, c := range []struct{ waited, budget time.Duration }{{longLease / 2, 0}, {longLease / 4, longLease * 7 / 8}} {
		client, log := loggedInMemory(t)
		set := &TicketSet{holdingSet: &holdingSet{lost: make(chan struct{}), ended: make(chan struct{})}}
		blocker, _ := client.Acquire(background, "k", Options{Lease: longLease})
		done := start(func() (any, error) {
			asked := Options{Wait: patience, Lease: longLease, WorkBudget: c.budget}
			return nil, set.acquire(background, client.Client, []string{"a", "k"}, asked)
		})
		awaitQueued(t, client.Client, 1)
		first := set.owned[0]
		age(first, c.waited)
		if c.budget == 0 {
			eventually(t, "the first key is renewed", func() bool { return first.Remaining() > longLease-c.waited })
		}
		_, _ = blocker.Release(background)
		expectError(t, await(t, done).err, nil)
		expect(t, first.Remaining() > longLease-c.waited, true)
		age(first, longLease)
		expectError(t, first.Err(), ErrLeaseOver)
		expect(t, log.count("Options.Renew"), 1)
	}
}

func TestRetryIsAdvisedOnlyIfItIsMissing(t *testing.T) {
	for _, isSet := range []bool{false, true} {
		t.Run(fmt.Sprint(isSet), func(t *testing.T) {
			_, client, log := logged(t)
			// The node never replies.
			_, err := client.Acquire(background, "k", Options{Wait: 2 * time.Second, Lease: time.Minute, Retry: isSet})
			expectError(t, err, ErrIndeterminate)
			expectAdvice(t, log, err, "Options.Retry", isSet)
		})
	}
}

func TestTheRefusalOfAtAdvisesNoNumber(t *testing.T) {
	client, _ := loggedInMemory(t)
	once := func(options OnceOptions) error {
		return errorOf(client.Once(background, "k", options, func(context.Context, *Ticket) error { return nil }))
	}
	err := once(OnceOptions{Schedule: "@monthly", TZ: "UTC", At: time.Now()})
	expectError(t, err, ErrInvalidInput)
	expect(t, strings.ContainsAny(err.Error(), "0123456789"), false)
	for _, advice := range []string{"two intervals", "longest backlog", "keeps a place", "needs no At"} {
		expect(t, strings.Contains(err.Error(), advice), true)
	}
	expectError(t, once(OnceOptions{Schedule: "@monthly", TZ: "UTC"}), nil)
	expectError(t, once(OnceOptions{Schedule: "@monthly", TZ: "UTC", At: time.Now(), Remember: 70 * 24 * time.Hour}), nil)
}

func TestADurationWithoutAUnitIsRefused(t *testing.T) {
	work := func(context.Context, *Ticket) error { return nil }
	lock := func(options Options) func(*Client) error {
		return func(c *Client) error { return c.WithLock(background, "k", options, work) }
	}
	once := func(options OnceOptions) func(*Client) error {
		return func(c *Client) error { return errorOf(c.Once(background, "k", options, work)) }
	}
	sticky := func(c *Client, lease time.Duration) error {
		return errorOf(c.AcquireSticky(background, "k", "me", Options{Lease: lease}))
	}
	for number, c := range []struct {
		option string
		call   func(*Client) error
	}{
		{"Lease", lock(Options{Lease: 30})},
		{"", lock(Options{Lease: time.Minute, Wait: 60})},
		{"MaxHold", lock(Options{Lease: time.Minute, Renew: true, MaxHold: 3600})},
		{"WorkBudget", lock(Options{Lease: time.Minute, WorkBudget: 5})},
		{"Lease", func(c *Client) error {
			return errorOf(c.LockAll(background, []string{"a", "b"}, Options{Lease: 30, Shared: true}))
		}},
		{"Lease", func(c *Client) error { return errorOf(c.Elect(background, "k", "me", 10)) }},
		{"Lease", func(c *Client) error { return sticky(c, 30*86400) }},
		{"Lease", func(c *Client) error {
			expectError(t, sticky(c, time.Hour), nil)
			return errorOf(c.RenewSticky(background, "k", "me", 7200))
		}},
		{"Remember", once(OnceOptions{ID: "v1", Remember: 86400})},
		{"Remember", once(OnceOptions{ID: "v1", Remember: 366 * 86400})},
		{"Lease", once(OnceOptions{ID: "v1", Remember: time.Hour, Lease: 30})},
		{"Grace", once(OnceOptions{Per: time.Hour, Remember: time.Hour, At: time.Now(), Grace: 600})},
		{"", lock(Options{Lease: time.Minute, WorkBudget: time.Millisecond})},
		{"", once(OnceOptions{ID: "v1", Remember: 500 * time.Millisecond})},
		{"", once(OnceOptions{Per: time.Hour, Remember: time.Hour, At: time.Now(), Wait: -1, Grace: -1, WorkBudget: -1})},
	} {
		t.Run(fmt.Sprint(number), func(t *testing.T) {
			client, log := loggedInMemory(t)
			if err := c.call(client.Client); c.option == "" {
				expectError(t, err, nil)
			} else {
				expectError(t, err, ErrInvalidInput)
				expect(t, strings.Contains(err.Error(), c.option+" is "), true)
			}
			expect(t, log.count("unit"), 0)
		})
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestTheRefusalOfALargeWorkBudgetHasBothValuesAndBothRemedies(t *testing.T) {
	client, _ := loggedInMemory(t)
	lock := func(lease, budget time.Duration) error {
		options := Options{Lease: lease * time.Second, WorkBudget: budget * time.Second}
		return client.WithLock(background, "k", options, func(context.Context, *Ticket) error { return nil })
	}
	err := lock(30, 45)
	expectError(t, err, ErrInvalidInput)
	for _, advice := range []string{"lease of 30s", "budget of 45s", "Lease that is longer", "WorkBudget that is shorter"} {
		expect(t, strings.Contains(err.Error(), advice), true)
	}
	expectError(t, lock(60, 45), nil)
	expectError(t, lock(30, 20), nil)
}
