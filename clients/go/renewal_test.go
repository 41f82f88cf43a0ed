package ticketing

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"runtime/pprof"
	"sync/atomic"
	"testing"
	"time"
)

const longLease = 240 * time.Second

var renewing = Options{Wait: 250 * time.Second, Lease: longLease, Renew: true}

func awaitRenewed(t *testing.T, ticket *Ticket) {
	t.Helper()
	eventually(t, "the lease is extended", func() bool { return unasked(ticket) > longLease*2/3 })
}

func TestTheContextOfTheWorkFollowsRenewalsUntilOneIsRefused(t *testing.T) {
	node, client := scripted(t)
	go func() { (<-node.requests).grant(7) }()
	err := client.WithLock(context.Background(), "k", renewing, func(ctx context.Context, ticket *Ticket) error {
		for round := 0; round < 2; round++ {
			age(ticket, longLease*6/10)
			node.next('r').renewed(longLease)
			awaitRenewed(t, ticket)
		}
		if _, hasDeadline := ctx.Deadline(); hasDeadline || ctx.Err() != nil {
			t.Error("the context ends with the first lease")
		}
		age(ticket, longLease/2)
		renewal := node.next('r')
		renewal.refuse(causeEnded)
		await(t, ctx.Done())
		go func() {
			for r := range node.requests {
				if r.op == 'w' {
					r.withdrawn()
				}
			}
		}()
		return ctx.Err()
	})
	if !errors.Is(err, ErrRenewalRefused) || !errors.Is(err, ErrLeaseOver) {
		t.Errorf("got %v", err)
	}
}

func TestARenewalIsRetriedOnANewConnection(t *testing.T) {
	node, client := scripted(t)
	ticket := node.hold(client, renewing)
	age(ticket, longLease/2)
	node.next('r').conn.Close()
	node.next('r').renewed(longLease)
	awaitRenewed(t, ticket)
}

func TestASilentConnectionIsReplacedAfterAThirdOfTheLease(t *testing.T) {
	node, client := scripted(t)
	brief := node.hold(client, options).grant
	brief.lease = 3 * time.Second
	go client.backend.renew(context.Background(), brief, brief.lease, time.Now().Add(patience))
	if silent := node.next('r'); node.next('r').conn == silent.conn {
		t.Error("the connection is still used")
	}
}

func TestALateConfirmationDoesNotReviveALock(t *testing.T) {
	node, client := scripted(t)
	ticket := node.hold(client, options)
	result := make(chan error)
	go func() { result <- ticket.Renew(context.Background()) }()
	renewal := node.next('r')
	age(ticket, options.Lease)
	renewal.renewed(options.Lease)
	if err := await(t, result); err != ErrLeaseOver || ticket.Remaining() != 0 || !isClosed(ticket.Done()) {
		t.Errorf("got %v", err)
	}
}

func TestRenewalStopsAtEitherMaximumHold(t *testing.T) {
	node, client := scripted(t)
	capped := node.hold(client, renewing)
	age(capped, longLease/2)
	node.next('r').renewed(longLease * 9 / 10)
	awaitRenewed(t, capped)
	limited := renewing
	limited.MaxHold = longLease * 5 / 4
	tickets := []*Ticket{capped, node.hold(client, limited)}
	age(tickets[1], longLease/2)
	last := node.next('r')
	lease := time.Duration(last.header[0]) * time.Second
	if lease > longLease*3/4 {
		t.Errorf("it asks for %v", lease)
	}
	last.renewed(lease)
	eventually(t, "the last renewal counts", func() bool { return tickets[1].Remaining() > longLease/2 })
	for _, ticket := range tickets {
		age(ticket, longLease/2)
	}
	// Both would be due within this time.
	time.Sleep(leaseCheckInterval * 3 / 2)
	for _, ticket := range tickets {
		age(ticket, longLease/2)
		if await(t, ticket.Done()); ticket.Err() != ErrMaxHold {
			t.Errorf("got %v", ticket.Err())
		}
	}
	for len(node.requests) > 0 {
		if r := <-node.requests; r.op != 'o' {
			t.Errorf("got %c", r.op)
		}
	}
}

func TestALockIsLostAtItsMaximumHoldThoughItsLeaseIsLonger(t *testing.T) {
	limited := renewing
	limited.MaxHold = 50 * time.Millisecond
	ticket, err := NewMemoryClient().Acquire(context.Background(), "k", limited)
	if err != nil || ticket.Remaining() > limited.MaxHold {
		t.Fatalf("got %v, or too much remains", err)
	}
	if await(t, ticket.Done()); ticket.Err() != ErrMaxHold {
		t.Errorf("got %v", ticket.Err())
	}
}

func TestOnlyARefusedRenewalConfirmsWhatAWatchSays(t *testing.T) {
	node, client := scripted(t)
	ticket := node.hold(client, renewing)
	node.next('o').list(1)
	node.next('r').renewed(longLease)
	watch := node.next('o')
	if ticket.Err() != nil {
		t.Error("an outdated state ended the lock")
	}
	watch.list(2, Holder{Token: 8})
	node.next('r').refuse(causeEnded)
	if await(t, ticket.Done()); ticket.Err() != ErrRenewalRefused {
		t.Errorf("got %v", ticket.Err())
	}
}

func TestManyRenewedTicketsNeedFewThreadsAndFewWatches(t *testing.T) {
	const count, batch = 10_000, 250
	node, client := scripted(t)
	// The limit is per connection, and the client replaces a connection whose watches stay unanswered for seconds.
	var mostWatches int32
	go func() {
		watches := map[net.Conn]int32{}
		for r := range node.requests {
			switch r.op {
			case 'a':
				r.grant(r.owner())
			case 'r':
				r.renewed(longLease)
			case 'o':
				if watches[r.conn]++; watches[r.conn] > atomic.LoadInt32(&mostWatches) {
					atomic.StoreInt32(&mostWatches, watches[r.conn])
				}
			}
		}
	}()
	// In batches, so that no step takes long on a busy machine. The retries survive the replacement of the connection.
	options := Options{Wait: Forever, Lease: longLease, Renew: true, Retry: true}
	granted := make(chan *Ticket, batch)
	var tickets []*Ticket
	for first := 0; first < count; first += batch {
		for number := first; number < first+batch; number++ {
			go func(key string) {
				ticket, err := client.Acquire(context.Background(), key, options)
				if err != nil {
					panic(err)
				}
				granted <- ticket
			}(fmt.Sprint("k", number))
		}
		for len(tickets) < first+batch {
			tickets = append(tickets, await(t, granted))
		}
	}
	// All renewals are due at once. Each ticket is aged to that point, however long the grants took.
	for _, ticket := range tickets {
		age(ticket, ticket.Remaining()-longLease*2/3)
	}
	for _, ticket := range tickets {
		awaitRenewed(t, ticket)
	}
	defer func() {
		for _, ticket := range tickets {
			ticket.stop()
		}
	}()
	eventually(t, "tickets watch", func() bool { return atomic.LoadInt32(&mostWatches) >= ticketWatchesMax })
	threads, watches := pprof.Lookup("threadcreate").Count(), atomic.LoadInt32(&mostWatches)
	if threads > 100+2*runtime.GOMAXPROCS(0) || watches > ticketWatchesMax {
		t.Errorf("%d threads were started, and %d watches on one connection", threads, watches)
	}
}
