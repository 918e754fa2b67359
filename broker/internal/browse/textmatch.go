package browse

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/queengate/queengate/wire"
)

// Bytes of a payload that an excerpt shows, and how many of them come before the match.
const (
	excerptBytes = 200
	excerptLead  = 60
)

// punctuation separates JSON tokens. appendCompact replaces each with a byte from firstMark on, which UTF-8 never uses, so
// that it does not match the same character inside a string.
const (
	punctuation = "{}[]:,"
	firstMark   = 0xF8
)

// textMatcher finds text in JSON payloads, whatever its letter case and however the producer escaped and indented it.
type textMatcher struct {
	needles                [][]byte // the text as typed and, if it differs, with its own escapes decoded
	compactNeedles         [][]byte // the text read as a fragment of JSON, if it spans tokens
	compact, plain, folded []byte   // of the last payload
}

func newTextMatcher(text string) *textMatcher {
	typed := []byte(text)
	m := &textMatcher{needles: [][]byte{appendFolded(nil, typed)}}
	if plain := appendUnescaped(nil, typed); !bytes.Equal(plain, typed) {
		m.needles = append(m.needles, appendFolded(nil, plain))
	}
	for _, startsInString := range []bool{false, true} {
		if compact := appendCompact(nil, typed, startsInString); slices.ContainsFunc(compact, isMark) {
			m.compactNeedles = append(m.compactNeedles, appendFolded(nil, appendUnescaped(nil, compact)))
		}
	}
	return m
}

// findInMessage searches a stored message with its headers. The excerpt shows only the payload: its start, if only the headers match.
func (m *textMatcher) findInMessage(content []byte) (excerpt string, found bool) {
	if excerpt, found = m.find(content); !found {
		return "", false
	}
	payload, _ := wire.SplitContent(content)
	if len(payload) == len(content) {
		return excerpt, true
	}
	if excerpt, found = m.find(payload); !found {
		excerpt = excerptOfStart(content)
	}
	return excerpt, true
}

// excerptOfStart returns the start of a stored message's payload.
func excerptOfStart(content []byte) string {
	payload, _ := wire.SplitContent(content)
	start := payload[:min(len(payload), 8*excerptBytes)] // an escape has up to six bytes
	return excerptAt(appendUnescaped(nil, start), 0)
}

// find returns the part of the payload around the first match.
func (m *textMatcher) find(payload []byte) (excerpt string, found bool) {
	if text, at := m.index(payload, m.needles); at >= 0 {
		return excerptAt(text, at), true
	}
	if len(m.compactNeedles) == 0 {
		return "", false
	}
	m.compact = appendCompact(m.compact[:0], payload, false)
	text, at := m.index(m.compact, m.compactNeedles)
	if at < 0 {
		return "", false
	}
	for i, c := range text {
		if isMark(c) {
			text[i] = punctuation[c-firstMark]
		}
	}
	return excerptAt(text, at), true
}

// index returns the payload with its escapes decoded, and the position of a needle in it or -1.
func (m *textMatcher) index(payload []byte, needles [][]byte) (text []byte, at int) {
	if bytes.IndexByte(payload, '\\') >= 0 {
		m.plain = appendUnescaped(m.plain[:0], payload)
		payload = m.plain
	}
	m.folded = appendFolded(m.folded[:0], payload)
	for _, needle := range needles {
		if at := bytes.Index(m.folded, needle); at >= 0 {
			return payload, at
		}
	}
	return nil, -1
}

func isMark(c byte) bool { return c >= firstMark && int(c-firstMark) < len(punctuation) }

// appendCompact appends a fragment of JSON without the white space between its tokens, and with marks for its punctuation.
func appendCompact(dst, text []byte, inString bool) []byte {
	escaped := false
	for _, c := range text {
		switch {
		case escaped:
			escaped = false
		case c == '"':
			inString = !inString
		case inString:
			escaped = c == '\\'
		case c == ' ' || c == '\t' || c == '\n' || c == '\r':
			continue
		default:
			if i := strings.IndexByte(punctuation, c); i >= 0 {
				c = firstMark + byte(i)
			}
		}
		dst = append(dst, c)
	}
	return dst
}

func excerptAt(text []byte, at int) string {
	from := max(0, min(at-excerptLead, len(text)-excerptBytes))
	to := min(from+excerptBytes, len(text))
	excerpt := strings.ToValidUTF8(string(text[from:to]), "")
	if from > 0 {
		excerpt = "…" + excerpt
	}
	if to < len(text) {
		excerpt += "…"
	}
	return excerpt
}

// appendFolded appends text in lower case. It keeps every byte's position, by leaving the few letters whose lower case has
// another length.
func appendFolded(dst, text []byte) []byte {
	start := len(dst)
	dst = append(dst, text...)
	for rest, size := dst[start:], 0; len(rest) > 0; rest = rest[size:] {
		switch c := rest[0]; {
		case c >= utf8.RuneSelf:
			var r rune
			if r, size = utf8.DecodeRune(rest); utf8.RuneLen(unicode.ToLower(r)) == size {
				utf8.EncodeRune(rest, unicode.ToLower(r))
			}
		case 'A' <= c && c <= 'Z':
			rest[0], size = c+'a'-'A', 1
		default:
			size = 1
		}
	}
	return dst
}

// appendUnescaped appends text with its JSON escapes decoded. A backslash that starts none stays.
func appendUnescaped(dst, text []byte) []byte {
	for {
		i := bytes.IndexByte(text, '\\')
		if i < 0 || i == len(text)-1 {
			return append(dst, text...)
		}
		dst, text = append(dst, text[:i]...), text[i:]
		if short := strings.IndexByte(`"\/bfnrt`, text[1]); short >= 0 {
			dst, text = append(dst, "\"\\/\b\f\n\r\t"[short]), text[2:]
		} else if r, ok := unicodeEscape(text); ok {
			text = text[6:]
			if low, ok := unicodeEscape(text); ok && utf16.DecodeRune(r, low) != utf8.RuneError {
				r, text = utf16.DecodeRune(r, low), text[6:]
			}
			dst = utf8.AppendRune(dst, r)
		} else {
			dst, text = append(dst, '\\'), text[1:]
		}
	}
}

// unicodeEscape reads a \uXXXX at the start of text.
func unicodeEscape(text []byte) (rune, bool) {
	if len(text) < 6 || text[0] != '\\' || text[1] != 'u' {
		return 0, false
	}
	n, err := strconv.ParseUint(string(text[2:6]), 16, 16)
	return rune(n), err == nil
}
