package ticketing

// This file is the codec of docs/reference/PROTOCOL.md. A frame is an op, which is one letter, then a header whose size
// depends on the op, a body and a newline. Each append function encodes one kind of request. decode reads any reply
// into the same struct, and layout lists the replies' ops.
//
// The owner in a request is an id that the client picks, and that the reply repeats. A claim is the random secret of
// one acquire call. A step is a request about a sticky lock, which belongs to a holder name, or about a run of Once.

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
	// helloKey is the key of a hello: the release of token 0 that asks a node for its protocol level.
	helloKey = "\x00level2"
	// specialFormToken marks a step of a sticky lock ('s') as an acquire or a look-up.
	specialFormToken = math.MaxUint64
	// pingFrame shows a server that the client is alive.
	pingFrame = "p\n"
	// keepAlive is ignored by every server.
	keepAlive = "\n"
)

// A refusalCause is the reason in the refusal of one request ('b'). PROTOCOL.md explains each value.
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

// A reply is a frame from a server. The meaning of its fields depends on the op.
type reply struct {
	op byte
	// number is the first number of the header: a token, or an owner if there is no token.
	number uint64
	// second is the second number: the owner of a grant, the version of a key's holders, or the token of a sticky
	// grant.
	second uint64
	// body is a key, an address, a reason, a label or an attribute.
	body string
	// detail is the short field at the end of a header: a level, a cause, a count, flags or milliseconds.
	detail uint32
	// leftMs is the third number, which only a sticky grant has: what is left of its lease.
	leftMs uint64
}

func appendRelease(out []byte, token uint64, key string) []byte {
	out = binary.BigEndian.AppendUint64(append(out, 'R'), token)
	return append(append(out, key...), '\n')
}

// appendClaimedAcquire appends an acquire with a claim: an 'a', or an 'n' if the grant is to become sticky. wait is in
// seconds.
func appendClaimedAcquire(out []byte, wait uint8, owner uint64, r request, claim claimID, attempt uint32) []byte {
	op := byte('a')
	if r.holder != "" {
		op = 'n'
	}
	out = binary.BigEndian.AppendUint64(append(out, op, wait, uint8(r.lease/time.Second)), owner)
	out = append(binary.BigEndian.AppendUint16(out, r.limit), claim[:]...)
	return appendBody(binary.BigEndian.AppendUint32(out, attempt), r.key, r.holder, r.label)
}

// appendBody ends a frame with the key and the words, separated by spaces. It leaves out the words that are empty.
func appendBody(out []byte, key string, words ...string) []byte {
	out = append(out, key...)
	for _, word := range words {
		if word != "" {
			out = append(append(out, ' '), word...)
		}
	}
	return append(out, '\n')
}

// appendStep appends a step of a run ('u') or of a sticky lock ('s').
func appendStep(out []byte, owner uint64, s step) []byte {
	if s.kind.isOfRun() {
		out = append(out, 'u', runStepNumbers[s.kind])
	} else {
		out = append(out, 's')
	}
	// The token and the claim select the form of a sticky step. An acquire has its limit in place of a claim, a look-up
	// has all bits set, and a renewal by name leaves both zero.
	var claim claimID
	switch {
	case s.kind == stepAcquire:
		s.token = specialFormToken
		binary.BigEndian.PutUint16(claim[len(claim)-2:], s.limit)
	case s.kind == stepLookUp:
		// The server ignores the lease of a look-up, but refuses 0.
		s.token, s.lasts = specialFormToken, time.Second
		copy(claim[:], bytes.Repeat([]byte{0xff}, len(claim)))
	case s.kind == stepNameRun:
		// This step only asks for the id of a scheduled run. It needs no grant, so any claim that is not zero will do.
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

// appendWithdraw appends a request that ends the claim's grant with this token. With token 0 it ends whatever the claim
// holds or waits for.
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

// layout returns the size of a reply's header, and the maximum size of its frame. Both are 0 for an unknown op. A
// header has up to three numbers of 8 bytes, and then a shorter one. For example, the 20 bytes of a grant are its
// token, its owner, and 4 bytes for the time that it waited.
func layout(op byte) (header, frameMax int) {
	switch op {
	case 'A': // a grant at level 1
		return 16, frameBytesMax
	case 'T', 'B', 'R', 'N': // a timeout; busy at level 1; "released"; "not current"
		return 8, frameBytesMax
	case 'M', 'L', 'E': // a refusal that names the leader; an announcement of the leader; an error
		return 0, frameBytesMax
	case '+': // an attribute of the next reply
		return 0, level4FrameBytesMax
	case 'H': // an offer of a protocol level
		return 1, level4FrameBytesMax
	case 'g': // a grant
		return 20, level4FrameBytesMax
	case 'b', 'd': // the refusal of one request; the result of a withdrawal or of a release by name
		return 9, level4FrameBytesMax
	case 'k': // a renewal
		return 12, level4FrameBytesMax
	case 'h': // the version and the number of a key's holders
		return 18, level4FrameBytesMax
	case 'S': // a sticky grant
		return 25, level4FrameBytesMax
	case 'U': // the result of a run's step
		return 10, level4FrameBytesMax
	case 'e': // one holder
		return 8, level4FrameBytesMax
	}
	return 0, 0
}

// decode returns the first reply in buffer, and the number of bytes that it consumed, including the keep-alives before
// it. If the reply is incomplete, its op is 0.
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
	// The header may contain newlines, so the search begins after it.
	end := bytes.IndexByte(frame[body:], '\n')
	// A frame is too long if its newline lies beyond the limit, or is still missing there.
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
	// The header's bytes after its 8-byte numbers are the detail.
	for _, digit := range frame[body-header%8 : body] {
		found.detail = found.detail<<8 | uint32(digit)
	}
	return found, start + body + end + 1, nil
}

// nonce returns the nonce in the server's challenge, or false if line is no challenge. line has no newline.
func nonce(line string) (string, bool) {
	text := strings.TrimPrefix(line, challengePrefix)
	return text, len(text) == nonceBytes && len(line) == len(challengePrefix)+nonceBytes
}

// proof returns the reply to a challenge, which proves that the client has the auth token without sending it.
func proof(authToken []byte, nonce string) []byte {
	digest := sha256.Sum256(append(append([]byte{}, authToken...), nonce...))
	return append([]byte(base64.RawURLEncoding.EncodeToString(digest[:])), '\n')
}

// isProtocolFault reports whether the reason in an error frame means that the client broke the protocol, or is itself
// malformed.
func isProtocolFault(reason string) bool {
	switch reason {
	case "bad_op", "bad_request", "bad_lease", "bad_key", "line_too_long", "bad_limit", "bad_claim", "bad_label",
		"bad_holder":
		return true
	}
	isPrintable := strings.IndexFunc(reason, func(c rune) bool { return c < ' ' || c > '~' }) < 0
	return reason == "" || !isPrintable
}
