package ticketing

// A healthy holder keeps its lock, and learns in time if it does not.

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// warnings is a Logger that keeps them.
type warnings struct {
	mu   sync.Mutex
	text strings.Builder
}

func (w *warnings) Debug(string, ...any)         {}
func (w *warnings) Warn(msg string, args ...any) { fmt.Fprintln(w, msg, args) }

func (w *warnings) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(line)
}

func (w *warnings) count(words string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Count(w.text.String(), words)
}

func logged(t *testing.T) (*script, *Client, *warnings) {
	t.Parallel()
	node, log := newScript(t, 4, make(chan received, 1000)), &warnings{}
	return node, newClient(t, Config{Addresses: []string{node.address}, Logger: log}), log
}

func releasing(ticket *Ticket) <-chan ReleaseOutcome {
	outcome := make(chan ReleaseOutcome, 1)
	go func() {
		released, _ := ticket.Release(context.Background())
		outcome <- released
	}()
	return outcome
}

func writeFile(t *testing.T, path, text string) string {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// fromEnv returns a client that has only these variables.
func fromEnv(t *testing.T, log Logger, variables map[string]string) *Client {
	for _, name := range []string{"ADDRS", "AUTH_TOKEN", "AUTH_TOKEN_FILE", "CA", "FOLLOW"} {
		t.Setenv("TICKETING_"+name, variables[name])
	}
	config, err := ConfigFromEnv()
	if err != nil {
		t.Fatal(err)
	}
	config.Logger = log
	return newClient(t, config)
}

func TestAWaiterPingsAndRepeatsAnAttemptThatWasDroppedAsSilent(t *testing.T) {
	node, client, _ := logged(t)
	node.showsPings.Store(true)
	result := startAcquire(context.Background(), client, options)
	var got []received
	for len(got) < 4 {
		got = append(got, await(t, node.requests))
	}
	if ops := string([]byte{got[0].op, got[1].op, got[2].op, got[3].op}); ops != "papp" {
		t.Fatalf("got %s", ops)
	}
	got[1].refuse(8)
	again := node.next('a')
	again.grant(1)
	if err := await(t, result).err; err != nil || again.claim() != got[1].claim() || again.attempt() != 2 {
		t.Errorf("got %v after attempt %d", err, again.attempt())
	}
	time.Sleep(2 * time.Second)
	// A ping may have crossed the grant.
	for len(node.requests) > 0 {
		<-node.requests
	}
	if time.Sleep(time.Second); len(node.requests) > 0 {
		t.Error("an idle session pings")
	}
}

func TestATicketIsReleasedByTokenAndClaimAndNoAnswerHidesALoss(t *testing.T) {
	node, client, log := logged(t)
	for losses, expected := range []ReleaseOutcome{Released, NotCurrent} {
		ticket := node.hold(client, options)
		age(ticket, time.Duration(losses)*options.Lease)
		outcome := releasing(ticket)
		release := node.next('w')
		release.released()
		if binary.BigEndian.Uint64(release.header[8:]) != 7 || release.claim() != string(ticket.grant.claim.id[:]) {
			t.Error("it has another token or claim")
		}
		if got := await(t, outcome); got != expected || log.count("a lock was lost") != losses {
			t.Errorf("got %v, and %d warnings", got, log.count("a lock was lost"))
		}
	}
}

func TestALostTicketWithoutAClaimSendsNoRelease(t *testing.T) {
	t.Parallel()
	server := newServer(t, nil)
	ticket, err := newClient(t, Config{Addresses: []string{server.address}}).Acquire(context.Background(), "k", options)
	if err != nil {
		t.Fatal(err)
	}
	age(ticket, options.Lease)
	if outcome := await(t, releasing(ticket)); outcome != NotCurrent || len(server.released) > 0 {
		t.Errorf("got %v, and %d releases", outcome, len(server.released))
	}
}

func TestARenewalMovesWhenAnyNodeNamesALeader(t *testing.T) {
	t.Parallel()
	requests := make(chan received, 16)
	nodes := []*script{newScript(t, 4, requests), newScript(t, 4, requests)}
	addresses := []string{nodes[0].address, nodes[1].address}
	// A reader has no watch, whose timeout would move the renewal too.
	reader := renewing
	reader.Shared = true
	ticket := nodes[0].hold(newClient(t, Config{Addresses: addresses}), reader)
	age(ticket, longLease/2)
	// This node never answers again.
	silent := nodes[0].next('r')
	silent.say('L', without(addresses, silent.conn.LocalAddr().String())[0])
	nodes[0].next('r').renewed(longLease)
	awaitRenewed(t, ticket)
}

func TestAHolderDialsWithoutLongPauses(t *testing.T) {
	t.Parallel()
	var dials int32
	down := listen(t, func(net.Conn) { atomic.AddInt32(&dials, 1) })
	node := newScript(t, 4, make(chan received, 16))
	node.hold(newClient(t, Config{Addresses: []string{node.address, down}}), retrying)
	// With growing pauses these take more than a minute.
	eventually(t, "it dials often", func() bool { return atomic.LoadInt32(&dials) > 45 })
}

func TestAHolderHurriesToADeadNodeOnlyWithoutTheLeaderOrAMajority(t *testing.T) {
	t.Parallel()
	for _, lost := range []int{0, 1} {
		r, _ := connectedRoutes("a", "b", "c")
		r.leaderAnnounced(1, "a", begin)
		r.disconnected(2, false, begin)
		c := &connections{routes: r, running: context.Background(), uses: 1}
		started := time.Now()
		c.waitToRedial(&connector{}, 4, 0)
		if rested := time.Since(started); rested < pause(4, 0) {
			t.Errorf("it hurried after %v", rested)
		}
		c.routes.disconnected(lost, false, begin)
		if c.routes.isWellConnected() {
			t.Errorf("it is well connected without node %d", lost)
		}
	}
}

// guarded is a script that accepts one auth token, which the test can change.
func guarded(t *testing.T, token *atomic.Value) *script {
	node := &script{t: t, requests: make(chan received, 1000)}
	node.address = listen(t, func(conn net.Conn) {
		_, _ = io.WriteString(conn, "SHA-256 aB3dEf_g\n")
		input := bufio.NewReader(conn)
		if line, _ := input.ReadString('\n'); line != string(proof([]byte(token.Load().(string)), "aB3dEf_g")) {
			_, _ = io.WriteString(conn, "Eauth_failed\n")
			_, _ = io.Copy(io.Discard, input)
			return
		}
		readFrames(input, node.take(conn, 4))
	})
	return node
}

func TestARenewalAndALastingWaitSurviveTheRotationOfTheToken(t *testing.T) {
	var token atomic.Value
	token.Store("old")
	node, log := guarded(t, &token), &warnings{}
	file := writeFile(t, filepath.Join(t.TempDir(), "token"), "old")
	client := fromEnv(t, log, map[string]string{"ADDRS": node.address, "AUTH_TOKEN_FILE": file})
	reader := renewing
	reader.Shared = true
	ticket := node.hold(client, reader)
	waiting := startAcquire(context.Background(), client, retrying)
	queued := node.next('a')
	token.Store("new")
	writeFile(t, file, "")
	queued.say('E', "auth_failed")
	eventually(t, "the token is refused", func() bool { return log.count(ErrAuth.Error()) > 0 })
	writeFile(t, file, "# rotated today\r\n'new' \r\nold\r\n")
	queued = node.next('a')
	queued.grant(8)
	if err := await(t, waiting).err; err != nil {
		t.Fatal(err)
	}
	age(ticket, longLease/2)
	node.next('r').renewed(longLease)
	awaitRenewed(t, ticket)

	token.Store("newer")
	queued.say('E', "auth_failed")
	eventually(t, "it is refused again", func() bool { return log.count(ErrAuth.Error()) > 1 })
	age(ticket, longLease/2)
	eventually(t, "a renewal is tried", func() bool {
		ticket.mu.Lock()
		defer ticket.mu.Unlock()
		return ticket.triedAt != (reading{})
	})
	age(ticket, longLease/2)
	if err := ticket.Err(); !errors.Is(err, ErrLockLost) || !errors.Is(err, ErrAuth) {
		t.Errorf("got %v", err)
	}
}

func withTLS(t *testing.T, serve func(net.Conn)) string {
	certificate, err := tls.LoadX509KeyPair("testdata/cert.pem", "testdata/key.pem")
	if err != nil {
		t.Fatal(err)
	}
	return listen(t, func(conn net.Conn) {
		serve(tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{certificate}}))
	})
}

func TestAClientWithTLSRereadsItsAuthoritiesAndFollowsUnlessItMustNot(t *testing.T) {
	node := &script{t: t, requests: make(chan received, 16)}
	leader := withTLS(t, func(conn net.Conn) { readRequests(conn, node.take(conn, 4)) })
	other, _ := os.ReadFile("testdata/other.pem")
	file, log := writeFile(t, filepath.Join(t.TempDir(), "ca"), string(other)), &warnings{}
	variables := map[string]string{"ADDRS": withTLS(t, follow(leader)), "CA": file}
	client := fromEnv(t, log, variables)
	if _, err := client.Acquire(context.Background(), "k", retrying); !errors.Is(err, ErrTLS) {
		t.Fatalf("got %v", err)
	}
	trusted, _ := os.ReadFile("testdata/cert.pem")
	writeFile(t, file, "\ufeff"+string(trusted))
	go func() { (<-node.requests).grant(1) }()
	eventually(t, "the leader grants the lock", func() bool {
		_, err := client.Acquire(context.Background(), "k", options)
		return err == nil
	})

	variables["FOLLOW"] = "false"
	client = fromEnv(t, log, variables)
	eventually(t, "the error and the log name the leader and the setting", func() bool {
		_, err := client.Acquire(context.Background(), "k", Options{Wait: time.Second, Lease: time.Second})
		text := fmt.Sprint(err)
		return strings.Contains(text, leader) && strings.Contains(text, "FollowLeader") && log.count("FollowLeader") == 1
	})
}

func TestTheLostSignalLeavesTimeToStop(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ budget, margin time.Duration }{
		{longLease / 4, longLease / 4}, {longLease * 3 / 4, longLease / 2}, {0, longLease / 3},
	} {
		node := newScript(t, 4, make(chan received, 16))
		client := newClient(t, Config{Addresses: []string{node.address}, Logger: &warnings{}})
		var ticket *Ticket
		if c.budget > 0 {
			ticket = node.hold(client, Options{Wait: patience, Lease: longLease, Renew: true, WorkBudget: c.budget})
		} else {
			go func() { (<-node.requests).grant(7) }()
			leadership, _ := client.Elect(context.Background(), "k", "", longLease)
			ticket = leadership.Ticket
		}
		age(ticket, (longLease-c.margin)/3)
		node.next('r')
		if age(ticket, (longLease-c.margin)/3); ticket.Err() != nil {
			t.Errorf("%v: it is lost too early", c)
		}
		if age(ticket, (longLease-c.margin)/3); !errors.Is(ticket.Err(), ErrLockLost) || !isClosed(ticket.Done()) {
			t.Errorf("%v: got %v", c, ticket.Err())
		}
	}
}

func TestALossThatNobodyAsksAboutIsLoggedWithoutALogger(t *testing.T) {
	output := &warnings{}
	log.SetOutput(output)
	defer log.SetOutput(os.Stderr)
	client := NewMemoryClient()
	var ticket *Ticket
	for ticket == nil {
		ticket, _ = client.Acquire(context.Background(), "unobserved", Options{Lease: time.Second})
	}
	eventually(t, "the loss is logged", func() bool { return output.count("lost key=unobserved") > 0 })
	if _, _ = ticket.Release(context.Background()); output.count("key=unobserved") != 1 {
		t.Error("it is logged twice")
	}
}

func TestAskingForALossIsCheap(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	client := NewMemoryClient()
	ticket, _ := client.Acquire(ctx, "k", retrying)
	set, _ := client.LockAll(ctx, []string{"x", "y"}, retrying)
	before := runtime.NumGoroutine()
	ask := func() {
		_, _, _, _ = ticket.Err(), set.Err(), ticket.Context(ctx).Err(), set.Context(context.Background()).Err()
	}
	if allocations := testing.AllocsPerRun(1000, ask); allocations > 0 || runtime.NumGoroutine() > before+100 {
		t.Errorf("%v allocations, %d more goroutines", allocations, runtime.NumGoroutine()-before)
	}
	if age(ticket, longLease); ticket.Context(ctx).Err() == nil {
		t.Error("the context is not current")
	}
}

func TestAForgottenTicketIsLogged(t *testing.T) {
	node, client, log := logged(t)
	released := releasing(node.hold(client, renewing))
	node.next('w').released()
	await(t, released)
	node.hold(client, renewing)
	eventually(t, "it is logged", func() bool {
		runtime.GC()
		return log.count("garbage collected") == 1
	})
}

func TestAWatchReportsItsContact(t *testing.T) {
	t.Parallel()
	var isDown int32
	node, log := &script{t: t, requests: make(chan received, 16)}, &warnings{}
	address := listen(t, func(conn net.Conn) {
		if atomic.LoadInt32(&isDown) == 0 {
			readRequests(conn, node.take(conn, 4))
		}
	})
	contacts := make(chan bool, 16)
	ctx := OnContact(context.Background(), func(hasContact bool) { contacts <- hasContact })
	updates := newClient(t, Config{Addresses: []string{address}, Logger: log}).Watch(ctx, "k")
	node.next('o').list(5)
	await(t, updates)
	poll := node.next('o')
	// A slow start may have been reported too.
	for len(contacts) > 0 {
		<-contacts
	}
	atomic.StoreInt32(&isDown, 1)
	poll.conn.Close()
	isLost := !await(t, contacts)
	atomic.StoreInt32(&isDown, 0)
	node.next('o').list(5)
	isRegained := await(t, contacts)
	node.next('o').list(6, Holder{Token: 1})
	if got := await(t, updates); !isLost || !isRegained || len(got.Holders) != 1 || log.count("lost contact") == 0 {
		t.Errorf("got %v, %v and %v", isLost, isRegained, got)
	}
}
