package ticketing

import (
	"bytes"
	"encoding/hex"
	"testing"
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

func TestAFrameIsDecodedWhenAllOfItIsThere(t *testing.T) {
	frame := append([]byte("\n\nA"), bytes.Repeat([]byte{'\n'}, 8)...)
	frame = append(frame, 0, 0, 0, 0, 0, 0, 0, 7, 'k', '\n')
	for end := range frame {
		if got, _, err := decode(frame[:end]); got.op != 0 || err != nil {
			t.Errorf("%d bytes: %v, %v", end, got, err)
		}
	}
	got, consumed, err := decode(append(frame, "Lhost:1\n"...))
	if err != nil || consumed != len(frame) || got != (reply{'A', 0x0a0a0a0a0a0a0a0a, 7, "k"}) {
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
