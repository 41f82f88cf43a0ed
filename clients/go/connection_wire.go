package ticketing

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"time"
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

	level4FrameBytesMax = 512
	labelBytesMax       = 128
	holdersMax          = 1024
	holderBytesMax      = 64
	stickyLeaseMax      = 366 * 24 * time.Hour
	// helloKey is the key of the release that asks a node for its level.
	helloKey = "\x00level2"
	// specialFormToken marks an 's' as an acquire or a look-up.
	specialFormToken = math.MaxUint64
	// pingFrame shows a server that the client is alive.
	pingFrame = "p\n"
	// keepAlive is ignored by every server.
	keepAlive = "\n"
)

// A refusalCause is the reason in a 'b'.
type refusalCause byte

const (
	causeLimit refusalCause = iota + 1
	causeQuarantine
	causeDiskFull
	causeForbidden
	causeRepeated
	causeSuperseded
	causeEnded
	causeSilent
	causeHeldByName
	causeStickyLimit
)

// A claimID identifies one call to every leader. It is a secret.
type claimID [16]byte

// A reply is a frame from a server.
type reply struct {
	op byte
	// number is the first number of the header: a token, or an owner if there is no token.
	number uint64
	// second is the owner of an 'A' or a 'g', the version of an 'h', or the token of an 'S'.
	second uint64
	// body is a key, an address, a reason, a label or an attribute.
	body string
	// detail is the short field at the end of a header: a level, a cause, a count, flags or milliseconds.
	detail uint32
	// leftMs is that of an 'S'.
	leftMs uint64
}

func appendRelease(out []byte, token uint64, key string) []byte {
	out = binary.BigEndian.AppendUint64(append(out, 'R'), token)
	return append(append(out, key...), '\n')
}

func appendClaimedAcquire(out []byte, wait uint8, owner uint64, r request, claim claimID, attempt uint32) []byte {
	op := byte('a')
	if r.holder != "" {
		op = 'n'
	}
	out = binary.BigEndian.AppendUint64(append(out, op, wait, uint8(r.lease/time.Second)), owner)
	out = append(binary.BigEndian.AppendUint16(out, r.limit), claim[:]...)
	return appendBody(binary.BigEndian.AppendUint32(out, attempt), r.key, r.holder, r.label)
}

// appendBody ends a frame, and leaves out the words that are empty.
func appendBody(out []byte, key string, words ...string) []byte {
	out = append(out, key...)
	for _, word := range words {
		if word != "" {
			out = append(append(out, ' '), word...)
		}
	}
	return append(out, '\n')
}

func appendStep(out []byte, owner uint64, s step) []byte {
	if s.kind.isOfRun() {
		out = append(out, 'u', runStepNumbers[s.kind])
	} else {
		out = append(out, 's')
	}
	var claim claimID
	switch {
	case s.kind == stepAcquire:
		s.token = specialFormToken
		binary.BigEndian.PutUint16(claim[len(claim)-2:], s.limit)
	case s.kind == stepLookUp:
		s.token, s.lasts = specialFormToken, time.Second
		copy(claim[:], bytes.Repeat([]byte{0xff}, len(claim)))
	case s.kind == stepNameRun:
		// It has no grant, so any claim will do.
		claim[0] = 1
	case s.claim != nil:
		claim = s.claim.id
	}
	// Forever becomes the highest number, which means no end.
	out = binary.BigEndian.AppendUint32(out, uint32(shorter(s.lasts/time.Second, math.MaxUint32)))
	out = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(out, owner), s.token)
	return appendBody(append(out, claim[:]...), s.key, s.name, s.label)
}

func appendReleaseName(out []byte, owner, token uint64, key, holder string) []byte {
	out = binary.BigEndian.AppendUint64(append(out, 'x'), owner)
	return appendBody(binary.BigEndian.AppendUint64(out, token), key, holder)
}

func appendRenew(out []byte, lease uint8, owner, token uint64, claim claimID, key string) []byte {
	out = binary.BigEndian.AppendUint64(append(out, 'r', lease), owner)
	out = append(binary.BigEndian.AppendUint64(out, token), claim[:]...)
	return append(append(out, key...), '\n')
}

// appendWithdraw ends the claim's grant with this token, or with token 0 whatever the claim holds or waits for.
func appendWithdraw(out []byte, owner, token uint64, claim claimID, key string) []byte {
	out = binary.BigEndian.AppendUint64(append(out, 'w'), owner)
	out = append(binary.BigEndian.AppendUint64(out, token), claim[:]...)
	return append(append(out, key...), '\n')
}

func appendWatch(out []byte, wait uint8, owner, version uint64, key string) []byte {
	out = binary.BigEndian.AppendUint64(append(out, 'o', wait), owner)
	out = binary.BigEndian.AppendUint64(out, version)
	return append(append(out, key...), '\n')
}

// layout returns the size of a reply's header, which has up to three numbers of 8 bytes and then a shorter one, and the
// maximum size of its frame. That is 0 for an unknown op.
func layout(op byte) (header, frameMax int) {
	switch op {
	case 'A':
		return 16, frameBytesMax
	case 'T', 'B', 'R', 'N':
		return 8, frameBytesMax
	case 'M', 'L', 'E':
		return 0, frameBytesMax
	case '+':
		return 0, level4FrameBytesMax
	case 'H':
		return 1, level4FrameBytesMax
	case 'g':
		return 20, level4FrameBytesMax
	case 'b', 'd':
		return 9, level4FrameBytesMax
	case 'k':
		return 12, level4FrameBytesMax
	case 'h':
		return 18, level4FrameBytesMax
	case 'S':
		return 25, level4FrameBytesMax
	case 'U':
		return 10, level4FrameBytesMax
	case 'e':
		return 8, level4FrameBytesMax
	}
	return 0, 0
}

// decode returns the first reply in buffer and the number of bytes that it took, with the keep-alives before
// it. If bytes are missing, the op is 0.
func decode(buffer []byte) (reply, int, error) {
	frame := bytes.TrimLeft(buffer, keepAlive)
	start := len(buffer) - len(frame)
	if len(frame) == 0 {
		return reply{}, start, nil
	}
	header, frameMax := layout(frame[0])
	if frameMax == 0 {
		return reply{}, start, fmt.Errorf("unknown frame %#x", frame[0])
	}
	body := 1 + header
	if len(frame) < body {
		return reply{}, start, nil
	}
	// The header may contain newlines, so the search begins behind it.
	end := bytes.IndexByte(frame[body:], '\n')
	if end < 0 && len(frame) > frameMax || body+end > frameMax {
		return reply{}, start, fmt.Errorf("a frame is too long")
	}
	if end < 0 {
		return reply{}, start, nil
	}
	found := reply{op: frame[0], body: string(frame[body : body+end])}
	if header >= 8 {
		found.number = binary.BigEndian.Uint64(frame[1:])
	}
	if header >= 16 {
		found.second = binary.BigEndian.Uint64(frame[9:])
	}
	if header >= 24 {
		found.leftMs = binary.BigEndian.Uint64(frame[17:])
	}
	for _, digit := range frame[body-header%8 : body] {
		found.detail = found.detail<<8 | uint32(digit)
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

// isProtocolFault tells whether a server gives this reason to a client that breaks the protocol.
func isProtocolFault(reason string) bool {
	switch reason {
	case "bad_op", "bad_request", "bad_lease", "bad_key", "line_too_long", "bad_limit", "bad_claim", "bad_label",
		"bad_holder":
		return true
	}
	isPrintable := strings.IndexFunc(reason, func(c rune) bool { return c < ' ' || c > '~' }) < 0
	return reason == "" || !isPrintable
}
