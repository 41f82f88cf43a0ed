package ticketing

// Files and variables as people write them: see docs/reference/INPUT.md.

import (
	"encoding/binary"
	"errors"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

const (
	byteOrderMark = "\ufeff"
	// generatedBytesMin is the length from which a line that begins with # can look generated.
	generatedBytesMin = 16
	// commentedOutBytesMin is the length from which hex or base64 after a # is a token that was commented out.
	commentedOutBytesMin = 32
	base64Alphabet       = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/=-_"
)

var (
	// Word processors make the last two pairs.
	quotePairs  = [][2]string{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"‘", "’"}}
	lineEndings = strings.NewReplacer("\r\r\n", "\n", "\r\n", "\n", "\r", "\n")
)

// decodeText converts UTF-8 or UTF-16 to UTF-8, without a byte order mark and with \n as the only line ending. It returns
// any other file unchanged, and false.
func decodeText(file []byte) (text string, isText bool) {
	text = string(file)
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if decoded, isUTF16 := decodeUTF16(file, order); isUTF16 {
			text = decoded
		}
	}
	if !utf8.ValidString(text) {
		return text, false
	}
	return lineEndings.Replace(strings.TrimLeft(text, byteOrderMark)), true
}

// decodeUTF16 recognises UTF-16 by its byte order mark, or by ASCII with a zero byte beside each character.
func decodeUTF16(file []byte, order binary.ByteOrder) (text string, isUTF16 bool) {
	units, isASCII := make([]uint16, len(file)/2), true
	for index := range units {
		units[index] = order.Uint16(file[2*index:])
		isASCII = isASCII && units[index] < utf8.RuneSelf
	}
	text = string(utf16.Decode(units))
	// Little-endian UTF-32 begins with the same mark, but has zero units.
	return text, len(file)%2 == 0 && !strings.Contains(text, "\x00") && (isASCII || strings.HasPrefix(text, byteOrderMark))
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

// normalisePEM returns a CA file in the only encoding that package pem reads.
func normalisePEM(file []byte) []byte {
	// The text between the sections may be in any encoding, and each part of a concatenated file may have a mark.
	text, _ := decodeText(file)
	return []byte(lineEndings.Replace(strings.ReplaceAll(text, byteOrderMark, "")))
}

// parseToken returns the token in a variable.
func parseToken(value string) []byte {
	if clean := cleanValue(value); clean != "" {
		return []byte(clean)
	}
	// Older servers accept a token of only spaces or quotes.
	return []byte(value)
}

// parseTokenFile returns the first token in a file.
func parseTokenFile(file []byte) ([]byte, error) {
	text, isText := decodeText(file)
	if !isText && strings.Count(text, "\x00") > len(text)/4 {
		return nil, errors.New("the file is UTF-32 or broken UTF-16: save it as UTF-8")
	}
	// They would hide the # of a comment.
	if isText && strings.Contains(text, "\x1b[") {
		return nil, errors.New("the file has terminal colour codes: remove them")
	}
	var fallback []byte
	for _, line := range strings.Split(text, "\n") {
		line = strings.TrimSuffix(line, "\r")
		switch kind := classifyLine(line); {
		case kind == lineToken:
			return []byte(cleanValue(line)), nil
		case kind == lineProbablyComment && fallback == nil:
			fallback = []byte(cleanValue(line))
		}
	}
	if fallback == nil {
		return nil, errors.New("the file has no token: comments and blank lines do not count (put a token that begins " +
			"with # in quotes)")
	}
	// Unlike the server, this takes even a short word such as #Secret, because released libraries do.
	return fallback, nil
}

// A lineKind is the meaning of a line in a token file.
type lineKind int

const (
	// lineComment is a comment or a blank line.
	lineComment lineKind = iota
	// lineProbablyComment is # and one word that does not look generated.
	lineProbablyComment
	lineToken
)

func classifyLine(line string) lineKind {
	if !utf8.ValidString(line) {
		// Control bytes mean a random token. Without them, it is Latin-1 or a relative.
		var latin1 []rune
		for _, c := range []byte(line) {
			if c < ' ' && c != '\t' || c == 0x7f {
				return lineToken
			}
			latin1 = append(latin1, rune(c))
		}
		line = string(latin1)
	}
	line = strings.TrimFunc(line, isBlank)
	// The second is the fence of a pasted code block.
	if cleanValue(line) == "" || line == "```" {
		return lineComment
	}
	isMarked := line[0] == '#' || line[0] == ';' || strings.HasPrefix(line, "//")
	isSign := func(c rune) bool { return !unicode.IsLetter(c) && !unicode.IsNumber(c) }
	if isMarked && (strings.IndexFunc(line, unicode.IsSpace) >= 0 || hasOnly(line, isSign)) {
		return lineComment
	}
	if line[0] != '#' {
		return lineToken
	}
	rest := line[1:]
	isCommentedOut := len(rest) >= commentedOutBytesMin && strings.Trim(rest, base64Alphabet) == ""
	if len(line) < generatedBytesMin || isWords(rest) || isCommentedOut {
		return lineProbablyComment
	}
	return lineToken
}

// isWords reports whether text is like TODO or rotated-2031-12-01.
func isWords(text string) bool {
	for _, word := range strings.FieldsFunc(text, func(c rune) bool { return strings.ContainsRune("#!-_.,:/=", c) }) {
		initial, size := utf8.DecodeRuneInString(word)
		isCapitalised := unicode.IsLetter(initial) && hasOnly(word[size:], unicode.IsLower)
		isWord := isCapitalised || hasOnly(word, unicode.IsUpper) || hasOnly(word, unicode.IsNumber)
		if !isWord || len(word) >= generatedBytesMin {
			return false
		}
	}
	return true
}

func hasOnly(text string, matches func(rune) bool) bool {
	return strings.TrimLeftFunc(text, matches) == ""
}
