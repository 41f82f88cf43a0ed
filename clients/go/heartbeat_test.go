package ticketing

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestAStandbyReplacesItsDeadConnectionsAndLogsOneLine(t *testing.T) {
	t.Parallel()
	s := &script{t: t, requests: make(chan received, 100)}
	var dials atomic.Int32
	// Each address answers no second hello, so all connections look dead once a request waits.
	serve := func(conn net.Conn) {
		dials.Add(1)
		take, isGreeted := s.take(conn, 4), false
		readRequests(conn, func(f frame) {
			if f.key != helloKey || !isGreeted {
				take(f)
			}
			isGreeted = true
		})
	}
	log := &warnings{}
	client := newClient(t, Config{Addresses: []string{listen(t, serve), listen(t, serve)}, Logger: log})
	result := startAcquire(context.Background(), client, Options{Wait: Forever, Lease: time.Minute, Retry: true})
	first, second := s.next('a'), s.next('a')
	if second.conn == first.conn || second.claim() != first.claim() {
		t.Fatal("the next attempt must have the same claim, and a new connection")
	}
	second.announce().grant(7)
	got := await(t, result)
	if got.err != nil {
		t.Fatal(got.err)
	}
	eventually(t, "the idle connection is replaced too", func() bool { return dials.Load() == 4 })
	eventually(t, "it is logged", func() bool { return log.count("no reply to a probe") == 1 })
	if lines := log.count("\n"); lines != 1 {
		t.Fatal(lines, "lines")
	}
	got.ticket.stop()
}

func TestAPauseOfTheClientCountsAsOneTick(t *testing.T) {
	t.Parallel()
	s := &script{t: t, requests: make(chan received, 100)}
	s.showsPings.Store(true)
	var hellos atomic.Int32
	address := listen(t, func(conn net.Conn) {
		take := s.take(conn, 4)
		readRequests(conn, func(f frame) {
			if f.key != helloKey || hellos.Add(1) == 1 {
				take(f)
			}
		})
	})
	client := newClient(t, Config{Addresses: []string{address}})
	result := startAcquire(context.Background(), client, Options{Wait: time.Minute, Lease: time.Minute})
	request := s.next('a')
	eventually(t, "a probe", func() bool { return hellos.Load() == 2 })
	for len(s.requests) > 0 {
		<-s.requests
	}
	paused := client.backend.(*connections)
	paused.mu.Lock()
	time.Sleep((answerTicks + 1) * tickInterval)
	paused.mu.Unlock()
	s.next('p')
	s.next('p')
	request.grant(7)
	got := await(t, result)
	if got.err != nil {
		t.Fatal(got.err)
	}
	got.ticket.stop()
}

func TestAFailedReleaseByNameSaysToRepeatIt(t *testing.T) {
	t.Parallel()
	s := newScript(t, 4, make(chan received, 100))
	client := newClient(t, Config{Addresses: []string{s.address}})
	ctx, cancel := context.WithCancel(context.Background())
	released := make(chan error)
	go func() {
		_, err := client.ReleaseSticky(ctx, "k", "host", 7)
		released <- err
	}()
	lookUp := s.next('s')
	cancel()
	err := await(t, released)
	expectError(t, err, ErrIndeterminate)
	if !strings.Contains(err.Error(), "repeat ReleaseSticky until") || strings.Contains(err.Error(), "Retry") {
		t.Error(err)
	}
	lookUp.refuse(causeEnded)
}
