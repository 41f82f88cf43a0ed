package ticketing

import (
	"bytes"
	"encoding/hex"
	"testing"
	"time"
)

// The examples are those of docs/reference/PROTOCOL.md.
func TestTheDocumentedExamplesAreEncodedAsDocumented(t *testing.T) {
	frame := appendAcquire(nil, 5, 30, 0x1122334455667788, "order-1")
	if got := hex.EncodeToString(frame); got != "41051e11223344556677886f726465722d310a" {
		t.Errorf("got %s", got)
	}
	if got := string(proof([]byte("secret"), "aB3dEf_g")); got != "WvDLEd0VIA9cVatiwxXYXRGMDSXw0ibHllLgAMBffdg\n" {
		t.Errorf("got %s", got)
	}
	if got, is := nonce("SHA-256 aB3dEf_g"); !is || got != "aB3dEf_g" {
		t.Errorf("got %s", got)
	}
	if _, is := nonce("aB3dEf_g"); is {
		t.Error("this is no challenge")
	}
}

func TestTheDocumentedFramesOfLevel2(t *testing.T) {
	const claimHex = "0102030405060708090a0b0c0d0e0f10"
	claim := claimID{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}
	reader := Options{Lease: 30 * time.Second, Shared: true, Label: "a b"}.request("job")
	for expected, frame := range map[string][]byte{
		"520000000000000000006c6576656c320a":                                 appendRelease(nil, 0, helloKey),
		"61051e000000000000000a0400" + claimHex + "000000026a6f62206120620a": appendClaimedAcquire(nil, 5, 10, reader, claim, 2),
		"721e000000000000000a0000000000000007" + claimHex + "6a6f620a":       appendRenew(nil, 30, 10, 7, claim, "job"),
		"77000000000000000a0000000000000000" + claimHex + "6a6f620a":         appendWithdraw(nil, 10, 0, claim, "job"),
		"6f1e000000000000000a00000000000000006a6f620a":                       appendWatch(nil, 30, 10, 0, "job"),
	} {
		if got := hex.EncodeToString(frame); got != expected {
			t.Errorf("got %s, not %s", got, expected)
		}
	}
	for text, expected := range map[string]reply{
		"48020a": {'H', 0, 0, "", 2, 0},
		"670000000000000007000000000000000a000003e86a6f620a": {'g', 7, 10, "job", 1000, 0},
		"62000000000000000a046a6f620a":                       {'b', 10, 0, "job", 4, 0},
		"6b000000000000000a000075306a6f620a":                 {'k', 10, 0, "job", 30_000, 0},
		"64000000000000000a016a6f620a":                       {'d', 10, 0, "job", 1, 0},
		"68000000000000000a000000000000003300026a6f620a":     {'h', 10, 0x33, "job", 2, 0},
		"6500000000000000076120620a":                         {'e', 7, 0, "a b", 0, 0},
	} {
		frame, _ := hex.DecodeString(text)
		if got, consumed, err := decode(frame); got != expected || consumed != len(frame) || err != nil {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
}

func TestAFrameIsDecodedWhenAllOfItIsThere(t *testing.T) {
	frame := append([]byte("\n\nA"), bytes.Repeat([]byte{'\n'}, 8)...)
	frame = append(frame, 0, 0, 0, 0, 0, 0, 0, 7, 'k', '\n')
	for end := range frame {
		if got, _, err := decode(frame[:end]); got.op != 0 || err != nil {
			t.Errorf("%d bytes: %v, %v", end, got, err)
		}
	}
	got, consumed, err := decode(append(frame, "Lhost:1\n"...))
	if err != nil || consumed != len(frame) || got != (reply{'A', 0x0a0a0a0a0a0a0a0a, 7, "k", 0, 0}) {
		t.Errorf("got %v, %d, %v", got, consumed, err)
	}
}

func TestWhatIsNoFrameIsRefused(t *testing.T) {
	longest := append([]byte{'L'}, bytes.Repeat([]byte{'x'}, frameBytesMax-1)...)
	if got, _, err := decode(append(longest, '\n')); err != nil || len(got.body) != frameBytesMax-1 {
		t.Errorf("got %v, %v", got, err)
	}
	for _, faulty := range [][]byte{[]byte("Zebra\n"), append(longest, 'x'), append(longest, 'x', '\n')} {
		if _, _, err := decode(faulty); err == nil {
			t.Errorf("%q is no frame", faulty)
		}
	}
}
