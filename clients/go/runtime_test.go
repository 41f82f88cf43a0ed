package ticketing

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"runtime/pprof"
	"strings"
	"testing"
	"time"
)

// The client where it meets the runtime: goroutines, contexts, closing and TLS.

func TestNewHasNoDataRace(t *testing.T) {
	var addresses []string
	for len(addresses) < AddressesMax {
		addresses = append(addresses, listen(t, func(net.Conn) {}))
	}
	client := newClient(t, Config{Addresses: addresses})
	// The caller may reuse what it passed.
	for index := range addresses {
		addresses[index] = ""
	}
	if _, err := client.Acquire(context.Background(), "a", Options{Wait: 1, Lease: time.Second}); !errors.Is(err, ErrNotConnected) {
		t.Errorf("got %v", err)
	}
}

func TestADeadlineShortensTheWaitOnTheServer(t *testing.T) {
	t.Parallel()
	waits := make(chan byte, 1)
	address := listen(t, func(conn net.Conn) {
		readRequests(conn, func(r frame) {
			if r.op == 'R' {
				_, _ = conn.Write(append(append([]byte{'N'}, r.header...), r.key+"\n"...))
				return
			}
			waits <- r.header[0]
			_, _ = conn.Write(append(append([]byte{'T'}, r.header[2:]...), r.key+"\n"...))
		})
	})
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	_, err := newClient(t, Config{Addresses: []string{address}}).Acquire(ctx, "a", options)
	if wait := <-waits; wait > 30 || !errors.Is(err, ErrTimeout) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got a wait of %d s, and %v", wait, err)
	}
}

func TestAnEndedContextSendsNothingButTheReleaseOfATicket(t *testing.T) {
	t.Parallel()
	server := newServer(t, nil)
	client := newClient(t, Config{Addresses: []string{server.address}})
	ticket, err := client.Acquire(context.Background(), "a", options)
	if err != nil {
		t.Fatal(err)
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := client.Acquire(ended, "b", options); err != context.Canceled {
		t.Errorf("got %v", err)
	}
	if _, err := client.Release(ended, "b", 7); err != context.Canceled {
		t.Errorf("got %v", err)
	}
	_, _ = ticket.Release(ended)
	client.Close()
	if len(server.asked) != 1 || len(server.released) != 1 {
		t.Errorf("got %d acquires and %d releases", len(server.asked), len(server.released))
	}
}

func TestTheEndOfALeaseIsNotTheCallersCancellation(t *testing.T) {
	t.Parallel()
	client := newClient(t, Config{Addresses: []string{newServer(t, nil).address}})
	err := ErrInsufficientLease
	// The machine may stand still for longer than the lease.
	for errors.Is(err, ErrInsufficientLease) {
		short := Options{Wait: time.Minute, Lease: time.Second}
		err = client.WithLock(context.Background(), "a", short, func(ctx context.Context, _ *Ticket) error {
			<-ctx.Done()
			return ctx.Err()
		})
	}
	if !errors.Is(err, ErrLeaseOver) || !errors.Is(err, context.Canceled) || IsDefinitive(err) {
		t.Errorf("got %v", err)
	}
}

func TestCloseDoesNotWaitForASilentNode(t *testing.T) {
	t.Parallel()
	accepted, ended := make(chan struct{}, 16), make(chan error, 16)
	client := newClient(t, Config{Addresses: []string{listen(t, func(conn net.Conn) {
		accepted <- struct{}{}
		// A client that waited for its own timeout would answer this challenge.
		time.AfterFunc(connectTimeout-time.Second, func() { _, _ = io.WriteString(conn, "SHA-256 aB3dEf_g\n") })
		_, err := conn.Read(make([]byte, 1))
		ended <- err
	})}})
	<-accepted
	time.Sleep(50 * time.Millisecond)
	client.Close()
	if <-ended == nil {
		t.Error("the client was still in its handshake")
	}
}

func TestCloseReleasesTheGrantOfACancelledAcquire(t *testing.T) {
	t.Parallel()
	granting := make(chan struct{})
	server := newServer(t, granting)
	client := newClient(t, Config{Addresses: []string{server.address}})
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		<-server.asked
		cancel()
	}()
	if _, err := client.Acquire(ctx, "a", options); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v", err)
	}
	time.AfterFunc(20*time.Millisecond, func() { close(granting) })
	client.Close()
	if len(server.released) != 1 {
		t.Error("the lock is still held")
	}
}

func TestAReleaseChecksItsKey(t *testing.T) {
	t.Parallel()
	client := newClient(t, Config{Addresses: []string{newServer(t, nil).address}})
	if _, err := client.Release(context.Background(), "two words", 7); !errors.Is(err, ErrInvalidInput) {
		t.Errorf("got %v", err)
	}
}

func TestAConnectionThatEndsInTheTLSHandshakeIsRetried(t *testing.T) {
	t.Parallel()
	address := listen(t, func(conn net.Conn) { _, _ = conn.Read(make([]byte, 1<<16)) })
	client := newClient(t, Config{Addresses: []string{address}, TLS: &tls.Config{}})
	if _, err := client.Acquire(context.Background(), "a", Options{Wait: 1, Lease: time.Second}); !errors.Is(err, ErrNotConnected) {
		t.Errorf("got %v", err)
	}
}

func TestAnUntrustedCertificateIsNamed(t *testing.T) {
	t.Parallel()
	certificate, err := tls.LoadX509KeyPair("testdata/cert.pem", "testdata/key.pem")
	if err != nil {
		t.Fatal(err)
	}
	address := listen(t, func(conn net.Conn) {
		_ = tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{certificate}}).Handshake()
	})
	client := newClient(t, Config{Addresses: []string{address}, TLS: &tls.Config{RootCAs: x509.NewCertPool()}})
	_, err = client.Acquire(context.Background(), "a", options)
	if !errors.Is(err, ErrTLS) || !errors.Is(err, ErrProtocol) || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("got %v", err)
	}
}

func TestAFollowerWasReached(t *testing.T) {
	t.Parallel()
	client := newClient(t, Config{Addresses: []string{listen(t, follow("leader.invalid:5225"))}})
	_, err := client.Acquire(context.Background(), "a", Options{Wait: 2 * time.Second, Lease: time.Second})
	if !errors.Is(err, ErrNoLeader) || !strings.Contains(err.Error(), "leader.invalid:5225") {
		t.Errorf("got %v", err)
	}
}

func TestManyCallsAtOnceNeedFewThreads(t *testing.T) {
	const calls, batch = 10_000, 250
	granting := make(chan struct{})
	server := newServer(t, granting)
	client := newClient(t, Config{Addresses: []string{server.address}})
	results := make(chan error, calls)
	// In batches: on a busy machine, a probe behind all requests or all grants would time out.
	for first := 0; first < calls; first += batch {
		for number := first; number < first+batch; number++ {
			go func(key string) {
				ticket, err := client.Acquire(context.Background(), key, Options{Wait: 250 * time.Second, Lease: 250 * time.Second})
				if err == nil {
					// Otherwise each logs a warning when it is collected.
					ticket.stop()
				}
				results <- err
			}(fmt.Sprint("k", number))
		}
		for number := 0; number < batch; number++ {
			<-server.asked
		}
	}
	for first := 0; first < calls; first += batch {
		for number := 0; number < batch; number++ {
			granting <- struct{}{}
		}
		for number := 0; number < batch; number++ {
			if err := <-results; err != nil {
				t.Fatal(err)
			}
		}
	}
	if threads := pprof.Lookup("threadcreate").Count(); threads > 100+2*runtime.GOMAXPROCS(0) {
		t.Errorf("%d threads were started", threads)
	}
}
