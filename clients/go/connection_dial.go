package ticketing

// This file keeps each address connected. A connector is a goroutine that dials its address, waits until the resulting
// session ends, pauses, and dials again. A dial is one try to connect:
//
//   - dial resolves the host name, and races the IP addresses that it gets, which are called targets
//     (connection_race.go).
//   - dialTarget opens a socket to one target, with TLS if that is configured, and authenticates.
//   - dialSession starts a session on the first connection that succeeds, and offers it to the routes.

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
	// resolveTimeout limits the name lookup. It is long, because if a host's first name server is down, the second is
	// asked only after 5 s.
	resolveTimeout = 30 * time.Second
	// connectTimeout limits the rest of a dial, including TLS and the handshake.
	connectTimeout = 5 * time.Second
	// keepAliveInterval is the time between two TCP keep-alives, by which the kernel notices that a host is gone.
	keepAliveInterval = 15 * time.Second
	// pauseFirst is the maximum pause after a connection that worked, and after the first dial that failed. Each
	// further failure doubles it.
	pauseFirst = 100 * time.Millisecond
	// pauseMax is the limit of that doubling.
	pauseMax = 3200 * time.Millisecond
	// pauseInUseMax is the maximum pause while a call is pending or a ticket is held, unless the client is well
	// connected, which means to the leader and to most of the configured nodes.
	pauseInUseMax = 200 * time.Millisecond
	// workingAfter is the age at which a connection counts as one that worked, even if it has served no request.
	workingAfter = 5 * time.Second
)

// A connector keeps one address connected.
type connector struct {
	// index is the node's position in routes.nodes.
	index   int
	address string
	// dialNow ends the pause before the next dial.
	dialNow chan struct{}
	// failure is the reason why the address is not connected. It is nil while the address is connected, and until the
	// first dial has ended. The lock mu of the connections guards failure and credentialFault.
	failure error
	// credentialFault is set if the last failure was a refused auth token or a failed TLS handshake. Unlike failure, it
	// survives a new connection until the node replies, because the handshake does not confirm a token.
	credentialFault error
	// config has the credentials. Only the connector's goroutine changes it, between dials.
	config Config
	// isMute is true if TCP has connected without TLS, but no challenge has arrived. That suggests a port for TLS or
	// HTTP, where the server waits for the client to speak first. It is set during the dial, because a call may time
	// out before the dial does, and its error should give this hint.
	isMute atomic.Bool
}

// startConnector starts to dial the node at index. The caller holds mu.
func (c *connections) startConnector(index int) {
	c.connectors[index] = &connector{
		index: index, address: c.routes.nodes[index].address, dialNow: make(chan struct{}, 1), config: c.config,
	}
	c.tasks.Add(1)
	go c.keepConnected(c.connectors[index])
}

// keepConnected dials, waits for the end of the connection, and dials again until the client is closed. The pauses are
// random, so that many clients do not return to a node at the same moment.
func (c *connections) keepConnected(node *connector) {
	defer c.tasks.Done()
	random := rand.New(rand.NewSource(time.Now().UnixNano() + int64(node.index)))
	// failures counts the dials since the last connection that worked. logged is the text of the last logged failure.
	failures, logged := 0, ""
	// isStale is true if the token file and the CA file must be read again: after the credentials have failed, and
	// before the first dial to a leader whose address was learned from an announcement. That dial may come long after
	// the client read the files. Such an address has an index beyond the configured ones.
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
		// An address that was only learned from an announcement is dropped once it is unreachable and no node names it.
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
		// Warn only of a failure that differs from the last one, so that a node that stays down gets one warning. Two
		// failures are always debug messages: a refusal (ErrNoLeader), which is part of every change of leader, and a
		// connection that the heartbeat has replaced.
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

// waitToRedial pauses before the next dial. failures is the number of failures in a row, and share is a random number
// from 0 to 1.
//
// It sleeps in steps of at most pauseInUseMax, and stops early if the client has been in use, so that a lease never
// runs out during a long pause. A client that is well connected takes the whole pause, because thousands of holders
// would otherwise flood a node that is down.
func (c *connections) waitToRedial(node *connector, failures int, share float64) {
	started, step := time.Now(), time.Duration(float64(pauseInUseMax)*(0.5+0.5*share))
	for left := pause(failures, share); left > 0; left -= step {
		if !sleep(shorter(left, step), node.dialNow, c.running.Done()) {
			return
		}
		c.mu.Lock()
		// The client is in use if a call or a ticket exists now, or if one began during this pause.
		isUrgent := (c.uses > 0 || c.usedAt.After(started)) && !c.routes.isWellConnected()
		c.mu.Unlock()
		if isUrgent {
			return
		}
	}
}

// pause returns the backoff after this many failures in a row: 0 to 100 ms after none, 50 to 100 ms after one, 100 to
// 200 ms after two, and so on up to pauseMax. share is a random number from 0 to 1, which picks the value in that
// range.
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

// dialSession dials the node, and starts a session on the connection. It returns nil if the client was closed
// meanwhile, or if the dial fails. The reason for a failure is then in node.failure.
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

// describe returns the text of a failure without the local port. Equal failures then have equal texts, and get only one
// warning.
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

// dial makes an authenticated connection to the connector's address. It resolves the name each time, because a node
// that moves gets another IP address.
func (c *connector) dial(ctx context.Context) (result dialResult) {
	// isMute is set as soon as plain TCP connects. It stays set only if the dial then fails.
	var hasConnected atomic.Bool
	defer func() { c.isMute.Store(hasConnected.Load() && result.err != nil) }()
	// This cannot fail, because isAddress has checked the address.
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
		// An address such as ":5225" has no host. net.Dialer reads an empty IP address as this machine.
		return []net.IPAddr{{}}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	return net.DefaultResolver.LookupIPAddr(ctx, host)
}

// dialTarget connects to target, which is one IP address of host with its port, and authenticates. If TLS is off, it
// calls onPlainTCP between the two steps.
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

// openSocket connects to target, with TLS if that is configured. The certificate is checked against host, not against
// the IP address, unless the configuration names another server.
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

// reset closes a connection, and makes the kernel discard its unsent bytes, so that they cannot reach the server later.
// It never waits for the other end.
func reset(conn net.Conn) {
	if secure, isTLS := conn.(*tls.Conn); isTLS {
		conn = secure.NetConn()
	}
	if tcp, isTCP := conn.(*net.TCPConn); isTCP {
		_ = tcp.SetLinger(0)
	}
	conn.Close()
}

// isTLSFault reports whether err means that the other end does not speak TLS, or that its certificate is not accepted.
// That is assumed for every error except a network error, a closed connection and a cancellation.
func isTLSFault(err error) bool {
	var network net.Error
	// A network error may be temporary. So may a closed connection: a full or stopping server closes it, and so does a
	// proxy without a backend.
	isEOF := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	return !isEOF && !errors.As(err, &network) && !errors.Is(err, context.Canceled)
}

var errHandshake = errors.New("the handshake failed")

// authenticate reads the server's challenge, and sends the proof of the auth token. The server does not confirm the
// proof, so a wrong token shows only later, as an error on the session.
//
// The results are the fields of a dialResult. On success, they are the time that the challenge took to arrive, and any
// bytes that followed it. On failure, they are the reason, the server's text for an unknown reason, and the error.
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
				// endLost counts only if the write has failed.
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

// handshakeFailure interprets a line that a server has sent instead of its challenge. The text is the server's reason,
// if this client does not know it.
func handshakeFailure(line string) (endReason, string) {
	switch {
	case line == "Enot_active" || line == "Eno_leader":
		return endRefused, ""
	case len(line) > 0 && line[0] == 'E' && !isProtocolFault(line[1:]):
		return endUnknown, line[1:]
	}
	return endProtocol, ""
}
