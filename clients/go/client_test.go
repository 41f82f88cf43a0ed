package ticketing

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

// serve returns a client of a new server.
func serve(t *testing.T) *Client {
	return newClient(t, Config{Addresses: []string{newServer(t, nil).address}})
}

func TestWorkUnderALockIsFollowedByTheRelease(t *testing.T) {
	client := serve(t)
	failed := errors.New("the work failed")
	for _, expected := range []error{nil, failed} {
		err := client.WithLock(context.Background(), "a", options, func(ctx context.Context, ticket *Ticket) error {
			if ticket.Key() != "a" || ticket.Token() == 0 || ticket.Remaining() > options.Lease {
				t.Errorf("got %v", ticket)
			}
			return expected
		})
		if err != expected {
			t.Errorf("got %v", err)
		}
	}
}

func TestTheContextOfTheWorkEndsWithTheLease(t *testing.T) {
	client := serve(t)
	short := Options{Wait: time.Minute, Lease: time.Second}
	for {
		err := client.WithLock(context.Background(), "lost", short, func(ctx context.Context, _ *Ticket) error {
			<-ctx.Done()
			return nil
		})
		if errors.Is(err, ErrLockLost) {
			return
		}
		// The machine may have stood still for longer than the lease.
		if !errors.Is(err, ErrInsufficientLease) {
			t.Fatal(err)
		}
	}
}

func TestArgumentsAreCheckedBeforeAnythingIsSent(t *testing.T) {
	for _, addresses := range [][]string{{}, {"host"}, {"host:0"}, {"host:99999"}} {
		if _, err := New(Config{Addresses: addresses}); !errors.Is(err, ErrInvalidInput) {
			t.Errorf("%v: %v", addresses, err)
		}
	}
	client := serve(t)
	faulty := []Options{
		{},
		{Lease: 251 * time.Second},
		{Lease: time.Second, Wait: 256 * time.Second},
		{Lease: time.Second, Wait: -1},
		{Lease: time.Second, WorkBudget: 2 * time.Second},
		{Lease: time.Second, Wait: Forever},
		{Lease: time.Second, Label: "a\nb"},
		{Lease: time.Second, Label: strings.Repeat("x", 129)},
		{Lease: time.Second, MaxHold: time.Minute},
		{Lease: time.Minute, Renew: true, MaxHold: time.Second, WorkBudget: 2 * time.Second},
		{Lease: time.Second, Permits: 1025},
		{Lease: time.Second, Permits: 2, Shared: true},
	}
	for _, options := range faulty {
		if _, err := client.Acquire(context.Background(), "a", options); !errors.Is(err, ErrInvalidInput) {
			t.Errorf("%v: %v", options, err)
		}
	}
	for _, key := range []string{"", "a b", "a\n", "\xff", string(make([]byte, 129))} {
		if _, err := client.Acquire(context.Background(), key, options); !errors.Is(err, ErrInvalidInput) {
			t.Errorf("%q: %v", key, err)
		}
	}
}

func TestACallEndsWithItsContextAndWithItsClient(t *testing.T) {
	client := newClient(t, Config{Addresses: []string{listen(t, func(net.Conn) {})}})
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := client.Acquire(ctx, "a", options); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	client.Close()
	client.Close()
	if _, err := client.Acquire(context.Background(), "a", options); !errors.Is(err, ErrClosed) {
		t.Errorf("got %v", err)
	}
}

// messages is a Logger.
type messages chan string

func (m messages) Debug(msg string, _ ...any) { m.Warn(msg) }
func (m messages) Warn(msg string, _ ...any) {
	select {
	case m <- msg:
	default:
	}
}

func TestAClientThatFollowsIsReadyAtTheLeaderThatANodeNames(t *testing.T) {
	t.Parallel()
	leader := newServer(t, nil)
	addresses := []string{listen(t, follow(leader.address))}
	short, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	if err := newClient(t, Config{Addresses: addresses}).WaitReady(short); !errors.Is(err, ErrNoLeader) {
		t.Errorf("got %v", err)
	}
	log := make(messages, 1)
	client := newClient(t, Config{Addresses: addresses, FollowLeader: true, Logger: log})
	long, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := client.WaitReady(long); err != nil {
		t.Fatal(err)
	}
	if message := <-log; message != "ticketing: connected" {
		t.Errorf("got %q", message)
	}
}

func TestTheVariablesOfTheCommandLineAreRead(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("\nnew\r\nold\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	good := map[string]string{"ADDRS": "a:1, b:2", "AUTH_TOKEN_FILE": file, "FOLLOW": "true", "AUTH_TOKEN": "", "CA": ""}
	for name, value := range good {
		t.Setenv("TICKETING_"+name, value)
	}
	expected := Config{Addresses: []string{"a:1", "b:2"}, FollowLeader: true, TokenFile: file}
	expected.load([]byte("new"))
	if config, err := ConfigFromEnv(); err != nil || !reflect.DeepEqual(config, expected) {
		t.Errorf("got %v, %v", config, err)
	}
	bad := map[string]string{
		"ADDRS": "http://a:1", "AUTH_TOKEN_FILE": file + "x", "FOLLOW": "maybe", "AUTH_TOKEN": "a", "CA": file,
	}
	for name, value := range bad {
		t.Setenv("TICKETING_"+name, value)
		if _, err := ConfigFromEnv(); !errors.Is(err, ErrInvalidInput) || !strings.Contains(err.Error(), "TICKETING_"+name) {
			t.Errorf("%s: %v", name, err)
		}
		t.Setenv("TICKETING_"+name, good[name])
	}
}

func TestALongLeaseIsToldWhichCallsRenew(t *testing.T) {
	_, err := serve(t).Acquire(context.Background(), "a", Options{Lease: 251 * time.Second})
	advice := "WithLock, Once and Elect always renew, and Acquire and LockAll do with Renew"
	if !errors.Is(err, ErrInvalidInput) || !strings.Contains(err.Error(), advice) {
		t.Error(err)
	}
}
