package ticketing

// A request by name does what its caller is told, also if it arrives late.

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"
)

var sharedHour = Options{Wait: patience, Lease: time.Hour, Shared: true}

func (r received) holds(token uint64) {
	r.say('S', r.firstWord(), r.owner(), token, uint64(60_000), false)
}

func (r received) unstuck(count uint8) { r.say('d', r.firstWord(), r.owner(), count) }

func (r received) releasedToken() uint64 { return binary.BigEndian.Uint64(r.header[8:]) }

// withoutOwner returns an 's' in the notation of the protocol's test vectors.
func (r received) withoutOwner() string {
	return hex.EncodeToString(r.header[:4]) + " " + hex.EncodeToString(r.header[12:]) + " " + r.key
}

func startStickyRelease(ctx context.Context, client *Client, token uint64) <-chan result[ReleaseOutcome] {
	return start(func() (ReleaseOutcome, error) { return client.ReleaseSticky(ctx, "k", "h", token) })
}

func expectTooStrict(t *testing.T, err error) {
	t.Helper()
	expectError(t, err, ErrForbidden)
	expect(t, IsDefinitive(err) && strings.Contains(err.Error(), `"h" already holds "k" in a less strict mode`), true)
}

func TestModesOfANameInMemoryBehaveLikeAServer(t *testing.T) {
	onBoth(t, map[string]func(*testing.T, *Client){
		"stricter": aStricterAcquireIsRefused, "queued": aQueuedStricterAcquireIsRefused,
		"converted": aStricterConversionIsRefused,
	})
}

func aStricterAcquireIsRefused(t *testing.T, client *Client) {
	modes := []Options{{}, {Permits: 2}, {Permits: 3}, {Shared: true}}
	for held, first := range modes {
		first.Lease, first.Label = time.Hour, "first"
		granted := await(t, startSticky(background, client, first))
		expectError(t, granted.err, nil)
		// The strictest come first, so nothing has changed the grant when they are refused.
		for wanted, second := range modes {
			second.Wait, second.Lease, second.Label = patience, 2*time.Hour, "second"
			again := await(t, startSticky(background, client, second))
			if wanted >= held {
				expect(t, again.value.Token, granted.value.Token)
				continue
			}
			expectTooStrict(t, again.err)
			expect(t, holdersOf(client, "k"), fmt.Sprintf("[{%d first}] <nil>", granted.value.Token))
			kept, err := client.RenewSticky(background, "k", "h", time.Second)
			expect(t, err == nil && kept.Remaining < 90*time.Minute, true)
		}
		expect(t, await(t, startStickyRelease(background, client, granted.value.Token)).value, Released)
	}
}

func aQueuedStricterAcquireIsRefused(t *testing.T, client *Client) {
	blocker, _ := client.Acquire(background, "k", Options{Lease: longLease})
	reader := startSticky(background, client, sharedHour)
	awaitQueued(t, client, 1)
	writer := startSticky(background, client, forHours)
	awaitQueued(t, client, 2)
	_, _ = blocker.Release(background)
	expectTooStrict(t, await(t, writer).err)
	expect(t, holdersOf(client, "k"), fmt.Sprintf("[{%d }] <nil>", await(t, reader).value.Token))
}

// The name gets the key between the short grant of a stricter acquire and its conversion.
func aStricterConversionIsRefused(t *testing.T, client *Client) {
	r := Options{Wait: patience, Lease: longLease, Permits: 2}.request("k")
	r.holder, r.needsLevel4 = "h", true
	short, err := client.acquireGrant(background, r)
	expectError(t, err, nil)
	reader := await(t, startSticky(background, client, sharedHour))
	expectError(t, reader.err, nil)
	_, err = client.step(background, r.deadline, step{grant: short, name: "h", lasts: time.Hour})
	expectError(t, err, errEnded)
	expect(t, holdersOf(client, "k"), fmt.Sprintf("[{%d }] <nil>", reader.value.Token))
}

func TestAnAcquireByNameCarriesItsLimitAndFailsAtOnceIfItIsRefused(t *testing.T) {
	node, client := scripted(t)
	options := Options{Wait: patience, Lease: 2 * time.Hour, Permits: 2}
	call := startSticky(background, client, options)
	// A lost first try does not make the refusal indeterminate.
	node.next('s').conn.Close()
	first := node.next('s')
	expect(t, first.withoutOwner(), "00001c20 ffffffffffffffff00000000000000000000000000000002 k h")
	first.refuse(causeHeldByName)
	expectTooStrict(t, await(t, call).err)

	call = startSticky(background, client, options)
	node.next('s').refuse(causeForbidden)
	err := await(t, call).err
	expect(t, err == ErrForbidden && strings.Contains(err.Error(), "counts from that name's grant"), true)
	client.Close()
	expect(t, len(node.requests), 0)
}

func TestAForbiddenLookUpFailsTheRelease(t *testing.T) {
	node, client := scripted(t)
	call := startStickyRelease(background, client, 0)
	node.next('s').refuse(causeForbidden)
	expectError(t, await(t, call).err, ErrForbidden)
	expect(t, len(node.requests), 0)
}

func TestAReleaseByNameLooksItsTokenUp(t *testing.T) {
	node, client, log := logged(t)
	for _, c := range []struct {
		given uint64
		// refusal is 0 if the look-up finds token 7.
		refusal refusalCause
		outcome ReleaseOutcome
		sent    uint64
	}{
		{0, 0, Released, 7}, {7, 0, Released, 7},
		{6, 0, NotCurrent, 0}, {0, causeEnded, NotCurrent, 0}, {0, causeHeldByName, NotCurrent, 0},
	} {
		call := startStickyRelease(background, client, c.given)
		lookUp := node.next('s')
		expect(t, lookUp.withoutOwner(), "00000001 "+strings.Repeat("ff", 24)+" k h")
		if c.refusal == 0 {
			lookUp.holds(7)
		} else {
			lookUp.refuse(c.refusal)
		}
		if c.outcome == Released {
			release := node.next('x')
			expect(t, release.releasedToken(), c.sent)
			release.unstuck(1)
		}
		expect(t, await(t, call).value, c.outcome)
	}
	client.Close()
	expect(t, len(node.requests), 0)
	expect(t, log.count(`"h" holds "k" under another identity`), 1)
	expect(t, log.count("single mode"), 0)
}

func TestALookUpThatArrivesLateHasReleasedNothing(t *testing.T) {
	node, client := scripted(t)
	call := startStickyRelease(background, client, 0)
	abandoned := node.next('s')
	err := await(t, call).err
	expect(t, err != nil && IsDefinitive(err), true)
	// The name has a later grant by now.
	abandoned.holds(8)
	client.Close()
	for len(node.requests) > 0 {
		expect(t, (<-node.requests).op != 'x', true)
	}
}

func TestAReleaseThatArrivesLateNamesTheOldGrant(t *testing.T) {
	node, client := scripted(t)
	call := startStickyRelease(background, client, 0)
	node.next('s').holds(7)
	lost := node.next('x')
	lost.conn.Close()
	// The repeat does not look the token up again, which might find a later grant.
	repeated := node.next('x')
	repeated.unstuck(0)
	expect(t, [2]uint64{lost.releasedToken(), repeated.releasedToken()}, [2]uint64{7, 7})
	expect(t, await(t, call).value, Over)
}

// The peer of a connection that was reset gets an error where it would otherwise read the end of its input.
func TestOnlyAFailedReleaseByNameResetsItsConnection(t *testing.T) {
	t.Parallel()
	for _, isByName := range []bool{true, false} {
		node, ends := &script{t: t, requests: make(chan received, 100)}, make(chan error, 100)
		address := listen(t, func(conn net.Conn) { readRequests(endReporter{conn, ends}, node.take(conn, 4)) })
		client := newClient(t, Config{Addresses: []string{address}})
		if !isByName {
			expectError(t, errorOf(client.Release(background, "k", 7)), ErrIndeterminate)
			client.Close()
			expectError(t, await(t, ends), io.EOF)
			continue
		}
		call := startStickyRelease(background, client, 0)
		node.next('s').holds(7)
		c := client.backend.(*connections)
		c.mu.Lock()
		session := c.routes.nodes[0].session
		c.mu.Unlock()
		expectError(t, await(t, call).err, ErrIndeterminate)
		expect(t, isClosed(session.ended), true)
		expectError(t, await(t, ends), syscall.ECONNRESET)
	}
}

// An endReporter sends the error that ends its input.
type endReporter struct {
	net.Conn
	ends chan<- error
}

func (c endReporter) Read(buffer []byte) (int, error) {
	count, err := c.Conn.Read(buffer)
	if err != nil {
		c.ends <- err
	}
	return count, err
}

func TestAnAcquireWaitsForAReleaseThatContinuesInTheBackground(t *testing.T) {
	node, client := scripted(t)
	ctx, cancel := context.WithCancel(background)
	release := startStickyRelease(ctx, client, 7)
	lookUp := node.next('s')
	cancel()
	expectError(t, await(t, release).err, ErrIndeterminate)
	// This acquire would get token 7, which the release is about to end.
	expectError(t, await(t, startSticky(background, client, Options{Wait: 1, Lease: time.Hour})).err, ErrNoLeader)
	acquire := startSticky(background, client, forHours)
	lookUp.holds(7)
	node.next('x').unstuck(1)
	node.next('s').holds(8)
	expect(t, await(t, acquire).value.Token, 8)
}

func TestAReleaseWithoutATokenEndsWithItsCallerWhileItLooksUp(t *testing.T) {
	node, client := scripted(t)
	ctx, cancel := context.WithCancel(background)
	release := startStickyRelease(ctx, client, 0)
	lookUp := node.next('s')
	cancel()
	expectError(t, await(t, release).err, ErrIndeterminate)
	// Another process has released the name's grant and acquired again.
	lookUp.holds(8)
	acquire := startSticky(background, client, forHours)
	node.next('s').holds(8)
	expect(t, await(t, acquire).value.Token, 8)
}

func TestCloseFinishesBothStepsOfAReleaseByName(t *testing.T) {
	node, client := scripted(t)
	call := startStickyRelease(background, client, 0)
	lost := node.next('s')
	go client.Close()
	await(t, client.backend.(*connections).closing)
	lost.conn.Close()
	node.next('s').holds(7)
	node.next('x').unstuck(1)
	expect(t, await(t, call).value, Released)
}
