package ticketing

import (
	"context"
	"errors"
	"testing"
	"time"
)

// settled waits until the releases and withdrawals have had their 5 s, and returns the state of the backlog.
func settled(t *testing.T, client *Client) (inFlight, waiting int) {
	t.Helper()
	c := client.backend.(*connections)
	eventually(t, "the first tries end", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		inFlight, waiting = c.backlog.senders, len(c.backlog.waiting)
		return c.calls == 0 && c.uses == inFlight
	})
	return inFlight, waiting
}

// answerAll replies to each 'w' from now on that nothing was held.
func (s *script) answerAll() {
	done := make(chan struct{})
	s.t.Cleanup(func() { close(done) })
	go func() {
		for {
			select {
			case r := <-s.requests:
				r.withdrawn()
			case <-done:
				return
			}
		}
	}()
}

func TestAReleaseWithRetryContinuesAfterItHasFailed(t *testing.T) {
	node, client := scripted(t)
	ticket := node.hold(client, retrying)
	if _, err := ticket.Release(context.Background()); !errors.Is(err, ErrIndeterminate) {
		t.Fatalf("got %v", err)
	}
	first := node.next('w')
	node.next('w').conn.Close()
	repeat := node.next('w')
	if string(repeat.header[8:]) != string(first.header[8:]) {
		t.Error("it names another token or claim")
	}
	repeat.released()
	node.answerAll()
	if outcome, err := ticket.Release(context.Background()); outcome != Over {
		t.Errorf("a second call got %v, %v", outcome, err)
	}
}

func TestOnlyTheWithdrawalOfALockWithRetryContinuesAndCloseEndsIt(t *testing.T) {
	t.Parallel()
	node := newScript(t, 4, make(chan received, 1000))
	client := newClient(t, Config{Addresses: []string{node.address}})
	ctx, cancel := context.WithCancel(context.Background())
	startAcquire(ctx, client, options)
	node.next('a')
	go client.Once(ctx, "job", OnceOptions{ID: "1", Remember: time.Hour}, func(context.Context, *Ticket) error { return nil })
	node.next('a')
	startAcquire(ctx, client, retrying)
	retried := node.next('a')
	cancel()
	for range [3]int{} {
		node.next('w')
	}
	if inFlight, _ := settled(t, client); inFlight != 1 || node.next('w').claim() != retried.claim() {
		t.Errorf("%d continue, or the wrong one", inFlight)
	}
	client.Close()
	if inFlight, _ := settled(t, client); inFlight != 0 {
		t.Errorf("%d outlast the client", inFlight)
	}
}

func TestALongBacklogIsSentAFewAtATime(t *testing.T) {
	node, client := scripted(t)
	var tickets []*Ticket
	for range [100]int{} {
		tickets = append(tickets, node.hold(client, retrying))
	}
	for _, ticket := range tickets {
		go ticket.Release(context.Background())
	}
	if inFlight, waiting := settled(t, client); inFlight != 64 || waiting != 36 {
		t.Errorf("%d are in flight, and %d wait", inFlight, waiting)
	}
	node.answerAll()
	eventually(t, "the backlog drains", func() bool {
		inFlight, waiting := settled(t, client)
		return inFlight+waiting == 0
	})
}
