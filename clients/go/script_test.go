package ticketing

import (
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// patience is the time for anything that must happen: the machine may be busy.
const patience = time.Minute

// A script is a node that answers a hello by itself, and leaves all other requests to the test.
type script struct {
	t        *testing.T
	address  string
	requests chan received
	// showsPings lets pings through to the test.
	showsPings atomic.Bool
}

// A received is a request, and the connection on which it is answered.
type received struct {
	frame
	conn net.Conn
}

func newScript(t *testing.T, level byte, requests chan received) *script {
	s := &script{t: t, requests: requests}
	s.address = listen(t, func(conn net.Conn) { readRequests(conn, s.take(conn, level)) })
	return s
}

func (s *script) take(conn net.Conn, level byte) func(frame) {
	return func(f frame) {
		if f.key == helloKey {
			_, _ = conn.Write([]byte{'H', level, '\n'})
		} else if f.op != 'p' || s.showsPings.Load() {
			s.requests <- received{f, conn}
		}
	}
}

// scripted returns a node at level 4, and its client.
func scripted(t *testing.T) (*script, *Client) {
	t.Parallel()
	s := newScript(t, 4, make(chan received, 20_000))
	return s, newClient(t, Config{Addresses: []string{s.address}})
}

// next returns the next request, which must have this op. It skips pings, attributes and the watches of tickets.
func (s *script) next(op byte) received {
	s.t.Helper()
	for {
		r := await(s.t, s.requests)
		if r.op == op {
			return r
		}
		if r.op != 'o' && r.op != 'p' && r.op != '+' {
			s.t.Fatalf("got %c %s, not %c", r.op, r.key, op)
		}
	}
}

func await[T any](t *testing.T, channel <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-channel:
	case <-time.After(patience):
		t.Fatal("nothing came")
	}
	return value
}

func (r received) owner() uint64 {
	return binary.BigEndian.Uint64(r.header[map[byte]int{'A': 2, 'a': 2, 'n': 2, 'r': 1, 'o': 1, 's': 4, 'u': 5}[r.op]:])
}

func (r received) claim() string {
	start := map[byte]int{'a': 12, 'n': 12, 'r': 17, 'w': 16, 's': 20, 'u': 21}[r.op]
	return string(r.header[start : start+16])
}

func (r received) firstWord() string { return strings.Fields(r.key)[0] }

func (r received) attempt() uint32 { return binary.BigEndian.Uint32(r.header[28:]) }

// say sends a frame whose header has these numbers, each in the size of its type.
func (r received) say(op byte, body string, header ...any) {
	out := bytes.NewBuffer([]byte{op})
	for _, number := range header {
		_ = binary.Write(out, binary.BigEndian, number)
	}
	_, _ = r.conn.Write(append(out.Bytes(), body+"\n"...))
}

// announce names this node as the leader, as the leader of a cluster does before it serves.
func (r received) announce() received {
	r.say('L', r.conn.LocalAddr().String())
	return r
}

func (r received) grant(token uint64)        { r.say('g', r.firstWord(), token, r.owner(), uint32(0)) }
func (r received) refuse(cause refusalCause) { r.say('b', r.firstWord(), r.owner(), cause) }
func (r received) withdrawn()                { r.say('d', r.key, r.owner(), uint8(0)) }
func (r received) released()                 { r.say('d', r.key, r.owner(), uint8(1)) }

func (r received) renewed(lease time.Duration) {
	r.say('k', r.key, r.owner(), uint32(lease.Milliseconds()))
}

func (r received) list(version uint64, holders ...Holder) {
	r.say('h', r.key, r.owner(), version, uint16(len(holders)))
	for _, holder := range holders {
		r.say('e', holder.Label, holder.Token)
	}
}

type acquired struct {
	ticket *Ticket
	err    error
}

func startAcquire(ctx context.Context, client *Client, options Options) <-chan acquired {
	result := make(chan acquired, 1)
	go func() {
		ticket, err := client.Acquire(ctx, "k", options)
		result <- acquired{ticket, err}
	}()
	return result
}

// hold returns a ticket with token 7.
func (s *script) hold(client *Client, options Options) *Ticket {
	s.t.Helper()
	result := startAcquire(context.Background(), client, options)
	acquire := s.next('a')
	if client.backend.(*connections).needsCluster {
		acquire.announce()
	}
	acquire.grant(7)
	got := await(s.t, result)
	if got.err != nil {
		s.t.Fatal(got.err)
	}
	return got.ticket
}

// age makes a ticket's lease and hold look older, so a test can use a long lease and need not wait.
func age(ticket *Ticket, duration time.Duration) {
	ticket.mu.Lock()
	defer ticket.mu.Unlock()
	ticket.renewed.since, ticket.heldSince = ticket.renewed.since.add(-duration), ticket.heldSince.add(-duration)
	ticket.workSince = ticket.workSince.add(-duration)
	if ticket.triedAt != (reading{}) {
		ticket.triedAt = ticket.triedAt.add(-duration)
	}
	// As in a sleep of the machine, its timer does not notice.
	alarms.mu.Lock()
	defer alarms.mu.Unlock()
	if due, isSet := alarms.due[ticket.check]; isSet {
		alarms.due[ticket.check] = due.add(-duration)
	}
}

// stallBeforeRenewal ages a ticket whose next renewal never gets its turn.
func stallBeforeRenewal(ticket *Ticket, duration time.Duration) {
	ticket.mu.Lock()
	ticket.isRenewing = true
	ticket.mu.Unlock()
	age(ticket, duration)
}

// unasked returns what remains of a ticket, without the check that would end it inside its margin.
func unasked(ticket *Ticket) time.Duration {
	ticket.mu.Lock()
	defer ticket.mu.Unlock()
	return ticket.remaining()
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for until := time.Now().Add(patience); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(until) {
			t.Fatalf("this did not happen: %s", what)
		}
	}
}
