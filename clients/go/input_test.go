package ticketing

import (
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"unicode/utf16"
)

// readSetting returns what ConfigFromEnv makes of one input, in the notation of input-examples.txt.
func readSetting(t *testing.T, kind, input string) string {
	variables := map[string]string{
		"token-file": "AUTH_TOKEN_FILE", "token": "AUTH_TOKEN", "addresses": "ADDRS", "switch": "FOLLOW", "ca": "CA",
	}
	for _, name := range variables {
		t.Setenv("TICKETING_"+name, "")
	}
	if kind == "token-file" {
		input = writeFile(t, filepath.Join(t.TempDir(), "token"), input)
	}
	t.Setenv("TICKETING_"+variables[kind], input)
	config, err := ConfigFromEnv()
	switch {
	case errors.Is(err, ErrInvalidInput):
		return "-"
	case kind == "token" || kind == "token-file":
		return string(config.token())
	case kind == "addresses":
		return strings.Join(config.Addresses, ",")
	case kind == "switch" && config.FollowLeader != config.NoFollow:
		return strconv.FormatBool(config.FollowLeader)
	}
	t.Fatalf("%s %q: got %v, %v", kind, input, config, err)
	return ""
}

func checkExamples(t *testing.T, examples string) {
	count := 0
	for _, line := range strings.Split(examples, "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 || fields[0] == "#" {
			continue
		}
		input, err := url.PathUnescape(fields[1])
		expectError(t, err, nil)
		expected, err := url.PathUnescape(fields[2])
		expectError(t, err, nil)
		if got := readSetting(t, fields[0], input); got != expected {
			t.Errorf("%s: got %q", line, got)
		}
		count++
	}
	expect(t, count > 0, true)
}

func TestTheSharedExamplesOfInput(t *testing.T) {
	examples, err := os.ReadFile("../input-examples.txt")
	expectError(t, err, nil)
	checkExamples(t, string(examples))
}

func TestAVariableThatIsNoTextOrOnlyQuotesStaysAsItIs(t *testing.T) {
	checkExamples(t, `
		token %20%FF %20%FF
		token "" ""`)
}

func TestAnAmbiguousLineIsNamedButNotQuoted(t *testing.T) {
	_, err := parseTokenFile([]byte("# rotated\r\nfirst\r\n#s3cret\r\n"))
	message := fmt.Sprint(err)
	expect(t, strings.HasPrefix(message, "line 3 ") && !strings.Contains(message, "s3cret"), true)
}

func TestAListWithoutAnAddressIsRefused(t *testing.T) {
	expect(t, readSetting(t, "addresses", " , "), "-")
}

func TestATokenInCodeIsNotCleaned(t *testing.T) {
	config, err := Config{Addresses: []string{"a:1"}, AuthToken: []byte(" 'a'\n")}.checked()
	expectError(t, err, nil)
	expect(t, string(config.AuthToken), " 'a'\n")
}

func TestACAFileMayHaveAnyUsualEncoding(t *testing.T) {
	one, _ := os.ReadFile("testdata/cert.pem")
	other, _ := os.ReadFile("testdata/other.pem")
	both, expected := string(one)+string(other), x509.NewCertPool()
	expect(t, expected.AppendCertsFromPEM([]byte(both)), true)
	inUTF16 := func(order binary.AppendByteOrder, text string) string {
		var out []byte
		for _, unit := range utf16.Encode([]rune(text)) {
			out = order.AppendUint16(out, unit)
		}
		return string(out)
	}
	for name, text := range map[string]string{
		"a mark before each part": "\ufeff" + string(one) + "\ufeff" + string(other),
		"carriage returns":        strings.ReplaceAll(both, "\n", "\r"),
		"a comment in Latin-1":    "ge\xe4ndert\n" + both,
		"UTF-16 with a mark":      inUTF16(binary.LittleEndian, "\ufeff"+strings.ReplaceAll(both, "\n", "\r\n")),
		"big-endian UTF-16":       inUTF16(binary.BigEndian, "\ufeff"+both),
	} {
		file := writeFile(t, filepath.Join(t.TempDir(), "ca"), text)
		config, err := Config{Addresses: []string{"a:1"}, CAFile: file}.checked()
		if err != nil || !config.TLS.RootCAs.Equal(expected) {
			t.Errorf("%s: got %v, or other certificates", name, err)
		}
	}
}
