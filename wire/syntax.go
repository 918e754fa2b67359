package wire

import (
	"bytes"
	"regexp"
	"unicode/utf8"
)

// foreignLiteral matches the values that other languages print and JSON does not have. Other text is quoted by its
// first character only, so that an error holds neither payload data nor the words that SDKs search for.
var foreignLiteral = regexp.MustCompile(`^(?i:NaN|Infinity|Inf|undefined|None|nil|true|false|null)\b`)

// syntax describes what stands at the scanner's position in place of valid JSON.
func (s *scanner) syntax() error {
	if s.i >= len(s.b) {
		return bad("unexpected end of the JSON text")
	}
	switch head := s.b[:min(len(s.b), 2)]; {
	case string(head) == "\x1f\x8b":
		return bad("the body is gzip-compressed; send uncompressed JSON")
	case string(head) == "\xff\xfe", string(head) == "\xfe\xff", bytes.IndexByte(head, 0) >= 0:
		return bad("the body looks like UTF-16 or UTF-32; send UTF-8")
	}
	rest := s.b[s.i:]
	found := foreignLiteral.Find(rest)
	if found == nil {
		_, n := utf8.DecodeRune(rest)
		found = rest[:n]
	}
	return bad("unexpected byte at position %d: found %+q, which is not valid JSON there", s.i, found)
}

// badEscape describes the invalid escape at the scanner's position.
func (s *scanner) badEscape() error {
	rest := s.b[s.i:]
	if isUnicodeEscape(rest) {
		return bad("invalid escape at position %d: %s is an unpaired surrogate, as left by cutting a string inside an emoji", s.i, rest[:6])
	}
	return bad("invalid escape at position %d: found %#q; a backslash is written as two", s.i, rest[:min(len(rest), 2)])
}

// isUnicodeEscape reports whether the escape at the start of b is \u and four hexadecimal digits.
func isUnicodeEscape(b []byte) bool {
	if len(b) < 6 || b[1] != 'u' {
		return false
	}
	_, ok := hex4(b[2:])
	return ok
}
