package ticketing

// This file parses tokens, lists and CA files as people write them: with quotes, comments, invisible characters,
// Windows line endings or UTF-16. config.go calls it, and docs/reference/INPUT.md has the rules.

import (
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

const byteOrderMark = "\ufeff"

var (
	// Word processors make the last two pairs.
	quotePairs  = [][2]string{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"‘", "’"}}
	lineEndings = strings.NewReplacer("\r\r\n", "\n", "\r\n", "\n", "\r", "\n")
)

// decodeText converts a file to UTF-8 if a byte order mark says that it is UTF-16, and reports whether it is valid.
func decodeText(file []byte) (text string, isValid bool) {
	var order binary.ByteOrder
	switch text = string(file); {
	case strings.HasPrefix(text, "\xff\xfe"):
		order = binary.LittleEndian
	case strings.HasPrefix(text, "\xfe\xff"):
		order = binary.BigEndian
	default:
		return text, utf8.ValidString(text)
	}
	units := make([]uint16, len(file)/2)
	for index := range units {
		units[index] = order.Uint16(file[2*index:])
	}
	decoded := utf16.Decode(units)
	// Decode replaces half a surrogate pair without an error, so encode the text again to detect that.
	return string(decoded), len(file)%2 == 0 && reflect.DeepEqual(utf16.Encode(decoded), units)
}

// isBlank reports whether c is whitespace, a control character, or an invisible one that comes with pasted text.
func isBlank(c rune) bool {
	return unicode.IsSpace(c) || unicode.IsControl(c) || c >= '\u200b' && c <= '\u200f' || c == '\u2060' || c == '\ufeff'
}

// cleanValue removes blank characters and one pair of quotes from both ends. Bytes that are not UTF-8 stay as they are.
func cleanValue(value string) string {
	if !utf8.ValidString(value) {
		return value
	}
	value = strings.TrimFunc(value, isBlank)
	for _, pair := range quotePairs {
		if rest := strings.TrimPrefix(value, pair[0]); rest != value && strings.HasSuffix(rest, pair[1]) {
			return strings.TrimFunc(strings.TrimSuffix(rest, pair[1]), isBlank)
		}
	}
	return value
}

// splitList splits at commas, semicolons and blanks, and removes the quotes around each entry. No entry is empty.
func splitList(list string) (entries []string) {
	for _, entry := range strings.FieldsFunc(list, func(c rune) bool { return c == ',' || c == ';' || isBlank(c) }) {
		if entry = strings.Trim(entry, `"'“”‘’`); entry != "" {
			entries = append(entries, entry)
		}
	}
	return entries
}

// normalisePEM converts a CA file to UTF-8 with plain newlines and no byte order marks, which is what package pem
// reads.
func normalisePEM(file []byte) []byte {
	// Invalid text is no error, because the text between the sections may be in any encoding. Each part of a
	// concatenated file may have its own mark.
	text, _ := decodeText(file)
	return []byte(lineEndings.Replace(strings.ReplaceAll(text, byteOrderMark, "")))
}

// parseToken returns the token in a variable.
func parseToken(value string) []byte {
	if clean := cleanValue(value); clean != "" {
		return []byte(clean)
	}
	// A value of only spaces or quotes stays as it is, so that it cannot pass for no token.
	return []byte(value)
}

// parseTokenFile returns the first token in a file. Its errors quote no line, because that may be a secret.
func parseTokenFile(file []byte) ([]byte, error) {
	text, isValid := decodeText(file)
	if !isValid {
		return nil, errors.New("the file is not UTF-8, or UTF-16 with a byte order mark: save it as UTF-8")
	}
	if strings.IndexFunc(text, isForbiddenControl) >= 0 {
		return nil, errors.New("the file has a control character: save it as UTF-8, without colour codes")
	}
	first := ""
	for index, line := range strings.Split(lineEndings.Replace(text), "\n") {
		line = strings.TrimFunc(line, isBlank)
		token := cleanValue(line)
		switch isQuoted := token != line; {
		case isComment(line):
		case !isQuoted && isAmbiguous(line):
			return nil, fmt.Errorf("line %d may be a token or not: put a comment on its own line with a space after #, "+
				"put a token in quotes, and remove the fence of a code block", index+1)
		case first == "":
			first = token
		}
	}
	if first == "" {
		return nil, errors.New("the file has no token: comments and blank lines do not count")
	}
	return []byte(first), nil
}

func isForbiddenControl(c rune) bool {
	return c < ' ' && c != '\t' && c != '\r' && c != '\n' || c == '\x7f'
}

// isComment reports whether a line of a token file is surely a comment. It must begin with a comment marker, and
// contain either whitespace or no letter or digit. So "# note" and "####" are comments, but "#abc" could be a token.
func isComment(line string) bool {
	isMarked := strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") || strings.HasPrefix(line, "//")
	isAlphanumeric := func(c rune) bool { return unicode.IsLetter(c) || unicode.IsNumber(c) }
	return isMarked && (strings.IndexFunc(line, unicode.IsSpace) >= 0 || strings.IndexFunc(line, isAlphanumeric) < 0)
}

// isAmbiguous reports whether a line that is not a comment may still be meant as something other than a token, such as
// "#abc", "abc # note", or the fence of a code block.
func isAmbiguous(line string) bool {
	return strings.HasPrefix(line, "#") || strings.HasPrefix(line, "```") || strings.Contains(line, " #") ||
		strings.Contains(line, "\t#")
}
