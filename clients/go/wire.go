package ticketing

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"strings"
)

// Sizes and limits of the protocol, see docs/reference/PROTOCOL.md.
const (
	keyBytesMax           = 128
	leaseSecondsMax       = 250
	waitSecondsMax        = 255
	frameBytesMax         = 192
	handshakeLineBytesMax = 256
	challengePrefix       = "SHA-256 "
	nonceBytes            = 8
)

// A reply is a frame from a server.
type reply struct {
	op byte
	// number is the first number of the header: a token, or an owner if there is no token.
	number uint64
	// owner is that of an 'A'.
	owner uint64
	// body is a key, an address or a reason.
	body string
}

func appendAcquire(out []byte, wait, lease uint8, owner uint64, key string) []byte {
	out = append(out, 'A', wait, lease)
	out = binary.BigEndian.AppendUint64(out, owner)
	return append(append(out, key...), '\n')
}

func appendRelease(out []byte, token uint64, key string) []byte {
	out = binary.BigEndian.AppendUint64(append(out, 'R'), token)
	return append(append(out, key...), '\n')
}

func headerBytes(op byte) (int, bool) {
	switch op {
	case 'A':
		return 16, true
	case 'T', 'B', 'R', 'N':
		return 8, true
	case 'M', 'L', 'E':
		return 0, true
	}
	return 0, false
}

// decode returns the first reply in buffer and the number of bytes that it took, with the keep-alives before
// it. If bytes are missing, the op is 0.
func decode(buffer []byte) (reply, int, error) {
	start := 0
	for start < len(buffer) && buffer[start] == '\n' {
		start++
	}
	frame := buffer[start:]
	if len(frame) == 0 {
		return reply{}, start, nil
	}
	header, isKnown := headerBytes(frame[0])
	if !isKnown {
		return reply{}, start, fmt.Errorf("unknown frame %#x", frame[0])
	}
	body := 1 + header
	if len(frame) < body {
		return reply{}, start, nil
	}
	// The header may contain newlines, so the search begins behind it.
	end := bytes.IndexByte(frame[body:], '\n')
	if end < 0 && len(frame) > frameBytesMax || body+end > frameBytesMax {
		return reply{}, start, fmt.Errorf("a frame is too long")
	}
	if end < 0 {
		return reply{}, start, nil
	}
	found := reply{op: frame[0], body: string(frame[body : body+end])}
	if header >= 8 {
		found.number = binary.BigEndian.Uint64(frame[1:])
	}
	if header == 16 {
		found.owner = binary.BigEndian.Uint64(frame[9:])
	}
	return found, start + body + end + 1, nil
}

// nonce returns the nonce in the server's challenge, a line without its newline.
func nonce(line string) (string, bool) {
	text := strings.TrimPrefix(line, challengePrefix)
	return text, len(text) == nonceBytes && len(line) == len(challengePrefix)+nonceBytes
}

// proof returns the line that proves the auth token.
func proof(authToken []byte, nonce string) []byte {
	digest := sha256.Sum256(append(append([]byte{}, authToken...), nonce...))
	return append([]byte(base64.RawURLEncoding.EncodeToString(digest[:])), '\n')
}

// isFault tells whether a server gives this reason to a client that breaks the protocol.
func isFault(reason string) bool {
	switch reason {
	case "bad_op", "bad_request", "bad_lease", "bad_key", "line_too_long":
		return true
	}
	isPrintable := strings.IndexFunc(reason, func(c rune) bool { return c < ' ' || c > '~' }) < 0
	return reason == "" || !isPrintable
}
