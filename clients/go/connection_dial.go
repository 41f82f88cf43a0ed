package ticketing

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"math/rand"
	"net"
	"sync/atomic"
	"time"
)

const (
	// resolveTimeout is the time that resolving a name may take. If a host's first name server is down, the second
	// is asked only after 5 s.
	resolveTimeout = 30 * time.Second
	// connectTimeout is the time that connecting to a resolved name may take, TLS and the handshake included.
	connectTimeout = 5 * time.Second
	// keepAliveInterval is the time between two keepalives of the system, which notice that a host is gone.
	keepAliveInterval = 15 * time.Second
	// pauseFirst is the longest pause before a new dial after a connection that worked, and after the first dial
	// that failed.
	pauseFirst = 100 * time.Millisecond
	// pauseMax is the longest pause before a new dial.
	pauseMax = 3200 * time.Millisecond
	// pauseInUseMax is the same while a call is pending or a ticket is held.
	pauseInUseMax = 200 * time.Millisecond
	// workingAfter is the time after which a connection counts as one that worked, even if nothing was asked on it.
	workingAfter = 5 * time.Second
)

// A connector keeps one address connected.
type connector struct {
	index   int
	address string
	// dialNow ends the pause before the next dial.
	dialNow chan struct{}
	// failure is the reason why the address is not connected; nil if it is, or was not tried yet. mu guards it.
	failure error
	// credentialFault is a failure of the credentials. Unlike failure, it stays until the node has accepted them.
	credentialFault error
	// config has the credentials. Only the connector's goroutine changes it, between dials.
	config Config
	// isMute is true if TCP has connected without TLS, and no challenge has arrived. A server for TLS or HTTP waits for
	// its client to speak. It is set during the dial, because a call may end before that does.
	isMute atomic.Bool
}

// startConnector starts to dial the node at index. The caller has the lock mu.
func (c *connections) startConnector(index int) {
	c.connectors[index] = &connector{
		index: index, address: c.routes.nodes[index].address, dialNow: make(chan struct{}, 1), config: c.config,
	}
	c.tasks.Add(1)
	go c.keepConnected(c.connectors[index])
}

// keepConnected dials, waits for the end of the connection, and dials again until the client is closed. The pauses
// are random, so that many clients do not come back to a node at the same moment.
func (c *connections) keepConnected(node *connector) {
	defer c.tasks.Done()
	random := rand.New(rand.NewSource(time.Now().UnixNano() + int64(node.index)))
	failures, logged := 0, ""
	// The files may have changed long before a leader is followed.
	for isStale := node.index >= len(c.config.Addresses); c.running.Err() == nil; {
		if isStale {
			// A file that is being replaced may be missing or empty. The old value then stays.
			_, _ = node.config.readTokenFile(), node.config.readCAFile()
		}
		started := time.Now()
		session := c.dialSession(node)
		if session != nil {
			c.config.Logger.Debug("ticketing: connected", "address", node.address)
			<-session.ended
		}
		c.mu.Lock()
		failure := node.failure
		hasWorked := session != nil && (session.hasServed || time.Since(started) >= workingAfter)
		isDropped := session == nil && c.routes.stopFollowing(node.index)
		if isDropped {
			c.connectors[node.index] = nil
		}
		c.mu.Unlock()
		if isDropped || c.running.Err() != nil {
			return
		}
		if hasWorked {
			failures, logged = 0, ""
		}
		// A node that stays down is reported once. A refusal is part of every change of leader.
		log := c.config.Logger.Debug
		if failure.Error() != logged && failure != ErrNoLeader && failure != errReplaced {
			log = c.config.Logger.Warn
		}
		log("ticketing: no connection", "address", node.address, "error", failure)
		logged = failure.Error()
		c.waitToRedial(node, failures, random.Float64())
		failures++
		isStale = isCredentialFault(failure)
	}
}

// waitToRedial pauses before the next dial. It does so in steps, so a lease never runs out during a long pause. A client
// that is well connected does not hurry, because thousands of holders would flood a node that is down.
func (c *connections) waitToRedial(node *connector, failures int, share float64) {
	started, step := time.Now(), time.Duration(float64(pauseInUseMax)*(0.5+0.5*share))
	for left := pause(failures, share); left > 0; left -= step {
		if !sleep(shorter(left, step), node.dialNow, c.running.Done()) {
			return
		}
		c.mu.Lock()
		isUrgent := (c.uses > 0 || c.usedAt.After(started)) && !c.routes.isWellConnected()
		c.mu.Unlock()
		if isUrgent {
			return
		}
	}
}

// pause returns the pause after this many failures. share is its random part, from 0 to 1.
func pause(failures int, share float64) time.Duration {
	if failures == 0 {
		return time.Duration(float64(pauseFirst) * share)
	}
	longest := pauseFirst
	for ; failures > 1 && longest < pauseMax; failures-- {
		longest *= 2
	}
	return time.Duration(float64(longest) * (0.5 + 0.5*share))
}

// dialSession makes an authenticated connection. It returns nil if that fails, and notes why.
func (c *connections) dialSession(node *connector) *session {
	result := node.dial(c.running)
	c.mu.Lock()
	defer c.mu.Unlock()
	if result.err != nil {
		if result.text == "" {
			result.text = describe(result.err)
		}
		c.disconnected(node.index, result.reason, result.text)
		return nil
	}
	if c.running.Err() != nil {
		result.conn.Close()
		return nil
	}
	session := c.startSession(node.index, result.conn, result.roundTrip, result.input)
	node.failure = nil
	c.routes.connected(node.index, session, time.Now())
	c.notify()
	return session
}

// interruptWhenDone makes reads and writes fail once ctx has ended, until stop is called.
func interruptWhenDone(ctx context.Context, conn net.Conn) (stop func()) {
	stopping, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		select {
		case <-ctx.Done():
			_ = conn.SetDeadline(time.Now())
		case <-stopping:
		}
	}()
	return func() {
		close(stopping)
		<-stopped
		_ = conn.SetDeadline(time.Time{})
	}
}

// describe returns the text of a failure without the local port, so that equal failures have equal texts.
func describe(err error) string {
	var operation *net.OpError
	switch {
	case errors.Is(err, io.EOF):
		return "the server closed the connection during the handshake"
	case errors.As(err, &operation):
		return operation.Err.Error()
	}
	return err.Error()
}

// dial resolves the name each time, because a node that moves gets another address.
func (c *connector) dial(ctx context.Context) (result dialResult) {
	var hasConnected atomic.Bool
	defer func() { c.isMute.Store(hasConnected.Load() && result.err != nil) }()
	// The address has passed isAddress.
	host, port, _ := net.SplitHostPort(c.address)
	targets, err := resolve(ctx, host)
	if err != nil {
		return dialResult{err: err}
	}
	return race(ctx, targets, func(ctx context.Context, target net.IPAddr) dialResult {
		return c.dialTarget(ctx, host, net.JoinHostPort(target.String(), port), func() {
			hasConnected.Store(true)
			c.isMute.Store(true)
		})
	})
}

func resolve(ctx context.Context, host string) ([]net.IPAddr, error) {
	if host == "" {
		// net.Dialer takes an empty address for this machine.
		return []net.IPAddr{{}}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	return net.DefaultResolver.LookupIPAddr(ctx, host)
}

// dialTarget connects to one of the addresses of host, and authenticates. It calls onPlainTCP once it has connected
// without TLS.
func (c *connector) dialTarget(ctx context.Context, host, target string, onPlainTCP func()) (result dialResult) {
	if result.conn, result.err = c.openSocket(ctx, host, target); result.err != nil {
		if isTLSFault(result.err) {
			result.reason = endTLS
		}
		return result
	}
	if c.config.TLS == nil {
		onPlainTCP()
	}
	stop := interruptWhenDone(ctx, result.conn)
	result.roundTrip, result.input, result.reason, result.text, result.err = authenticate(result.conn, c.config.token())
	stop()
	if result.err != nil {
		result.conn.Close()
	}
	return result
}

func (c *connector) openSocket(ctx context.Context, host, target string) (net.Conn, error) {
	dialer := net.Dialer{KeepAlive: keepAliveInterval}
	if c.config.TLS == nil {
		return dialer.DialContext(ctx, "tcp", target)
	}
	secure := tls.Dialer{NetDialer: &dialer, Config: c.config.TLS.Clone()}
	if secure.Config.ServerName == "" {
		secure.Config.ServerName = host
	}
	return secure.DialContext(ctx, "tcp", target)
}

// reset closes a connection, and makes the kernel discard its unsent bytes. It never waits for the other end.
func reset(conn net.Conn) {
	if secure, isTLS := conn.(*tls.Conn); isTLS {
		conn = secure.NetConn()
	}
	if tcp, isTCP := conn.(*net.TCPConn); isTCP {
		_ = tcp.SetLinger(0)
	}
	conn.Close()
}

// isTLSFault tells whether the other end does not speak TLS, or has a certificate that is not accepted.
func isTLSFault(err error) bool {
	var network net.Error
	// A server that is full or stopping closes the connection, and so does a proxy without a backend.
	isEOF := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	return !isEOF && !errors.As(err, &network) && !errors.Is(err, context.Canceled)
}

var errHandshake = errors.New("the handshake failed")

// authenticate answers the server's challenge. It returns what came behind it, or the reason why it failed.
func authenticate(conn net.Conn, authToken []byte) (time.Duration, []byte, endReason, string, error) {
	started := time.Now()
	var input []byte
	buffer := make([]byte, handshakeLineBytesMax+1)
	for {
		count, err := conn.Read(buffer)
		input = append(input, buffer[:count]...)
		line, rest, isComplete := bytes.Cut(input, []byte("\n"))
		switch {
		case isComplete:
			challenge, isChallenge := nonce(string(line))
			if isChallenge {
				roundTrip := time.Since(started)
				_, err = conn.Write(proof(authToken, challenge))
				return roundTrip, rest, endLost, "", err
			}
			reason, text := handshakeFailure(string(line))
			return 0, nil, reason, text, errHandshake
		case len(input) > handshakeLineBytesMax:
			return 0, nil, endProtocol, "", errHandshake
		case err != nil:
			return 0, nil, endLost, "", err
		}
	}
}

// handshakeFailure returns the reason in a line that a server sends instead of its challenge.
func handshakeFailure(line string) (endReason, string) {
	switch {
	case line == "Enot_active" || line == "Eno_leader":
		return endRefused, ""
	case len(line) > 0 && line[0] == 'E' && !isProtocolFault(line[1:]):
		return endUnknown, line[1:]
	}
	return endProtocol, ""
}
