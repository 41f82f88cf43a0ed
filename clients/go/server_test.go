package ticketing

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

var options = Options{Wait: time.Minute, Lease: 30 * time.Second}

func newClient(t *testing.T, config Config) *Client {
	t.Helper()
	client, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

// listen calls serve for each connection to a new address, and closes the connection afterwards.
func listen(t *testing.T, serve func(net.Conn)) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				serve(conn)
			}()
		}
	}()
	return listener.Addr().String()
}

type frame struct {
	op     byte
	header []byte
	key    string
}

// readRequests does the handshake, and calls take for each request.
func readRequests(conn net.Conn, take func(frame)) {
	input := bufio.NewReader(conn)
	_, _ = io.WriteString(conn, "SHA-256 aB3dEf_g\n")
	_, _ = input.ReadString('\n')
	readFrames(input, take)
}

func readFrames(input *bufio.Reader, take func(frame)) {
	for {
		op, err := input.ReadByte()
		if err != nil {
			return
		}
		header := make([]byte, map[byte]int{'A': 10, 'R': 8, 'a': 32, 'r': 33, 'w': 32, 'o': 17, 'n': 32, 's': 36, 'x': 16, 'u': 37}[op])
		_, _ = io.ReadFull(input, header)
		key, _ := input.ReadString('\n')
		take(frame{op, header, strings.TrimSuffix(key, "\n")})
	}
}

// follow plays a node that refers every request to the leader.
func follow(leader string) func(net.Conn) {
	return func(conn net.Conn) {
		readRequests(conn, func(frame) { _, _ = io.WriteString(conn, "M"+leader+"\n") })
	}
}

// A server grants every lock. The grants of the key "lost" are over before they are released.
type server struct {
	address string
	// asked and released receive the acquires, and the keys of the releases that ended a grant.
	asked    chan frame
	released chan string

	mu     sync.Mutex
	tokens uint64
	held   map[uint64]bool
}

// newServer starts a server. Unless granting is nil, each grant waits to receive from it.
func newServer(t *testing.T, granting chan struct{}) *server {
	s := &server{asked: make(chan frame, 10_000), released: make(chan string, 10_000), held: map[uint64]bool{}}
	s.address = listen(t, func(conn net.Conn) {
		readRequests(conn, func(r frame) {
			if r.op == 'R' {
				_, _ = conn.Write(s.release(r))
				return
			}
			s.asked <- r
			go func() {
				if granting != nil {
					<-granting
				}
				_, _ = conn.Write(s.grant(r))
			}()
		})
	})
	return s
}

func (s *server) grant(r frame) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tokens++
	s.held[s.tokens] = r.key != "lost"
	return append(append(binary.BigEndian.AppendUint64([]byte{'A'}, s.tokens), r.header[2:]...), r.key+"\n"...)
}

func (s *server) release(r frame) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	op := byte('N')
	if token := binary.BigEndian.Uint64(r.header); s.held[token] {
		op, s.held[token] = 'R', false
		s.released <- r.key
	}
	return append(append([]byte{op}, r.header...), r.key+"\n"...)
}
