package edge

import (
	"bytes"
	"unicode/utf8"

	"github.com/queengate/queengate/wire"
)

// SplitTarget splits a request target into its raw path and query. The absolute form must name the same host as the Host
// header.
func SplitTarget(target, host []byte) (path, query []byte, e *wire.Error) {
	if len(target) > 0 && target[0] != '/' {
		rest, ok := cutScheme(target)
		if !ok {
			return nil, nil, Malformed("the request target is malformed")
		}
		authority := rest
		if i := bytes.IndexAny(rest, "/?"); i >= 0 {
			authority, rest = rest[:i], rest[i:]
		} else {
			rest = nil
		}
		if !bytes.EqualFold(authority, host) {
			return nil, nil, Malformed("the request target names another host than the Host header")
		}
		target = rest
		if len(target) == 0 || target[0] != '/' {
			target = append([]byte{'/'}, target...)
		}
	}
	if bytes.IndexByte(target, '#') >= 0 {
		return nil, nil, Malformed("the request target has a fragment")
	}
	path, query, _ = bytes.Cut(target, []byte{'?'})
	return path, query, nil
}

func cutScheme(target []byte) ([]byte, bool) {
	for _, scheme := range [...]string{"http://", "https://"} {
		if len(target) > len(scheme) && bytes.EqualFold(target[:len(scheme)], []byte(scheme)) {
			return target[len(scheme):], true
		}
	}
	return nil, false
}

// AppendHost appends the canonical form of a Host header: lower case, without port, trailing dot or brackets. ok is false
// if it is not a valid host.
func AppendHost(dst, host []byte) (_ []byte, ok bool) {
	if len(host) == 0 || len(host) > 255+len(":65535") {
		return dst, false
	}
	if host[0] == '[' {
		end := bytes.IndexByte(host, ']')
		if end < 0 || !isPort(host[end+1:]) {
			return dst, false
		}
		for _, c := range host[1:end] {
			c = lower(c)
			if !isDigit(c) && (c < 'a' || c > 'f') && c != ':' && c != '.' {
				return dst, false
			}
			dst = append(dst, c)
		}
		return dst, bytes.IndexByte(host[:end], ':') > 0 // only an IPv6 address has brackets
	}
	if i := bytes.IndexByte(host, ':'); i >= 0 {
		if !isPort(host[i:]) {
			return dst, false
		}
		host = host[:i]
	}
	if n := len(host); n > 1 && host[n-1] == '.' {
		host = host[:n-1]
	}
	label := 0 // length of the current one
	for _, c := range host {
		c = lower(c)
		switch {
		case c == '.':
			if label == 0 {
				return dst, false
			}
			label = -1
		case c >= 'a' && c <= 'z', isDigit(c), c == '-', c == '_':
		default:
			return dst, false
		}
		if label++; label > 63 {
			return dst, false
		}
		dst = append(dst, c)
	}
	return dst, label > 0
}

// isPort accepts nothing, or a colon and up to five digits.
func isPort(b []byte) bool {
	if len(b) == 0 {
		return true
	}
	return b[0] == ':' && len(b) <= len(":65535") && (len(b) == 1 || isDecimal(b[1:]))
}

// AppendQuery appends the canonical form of a raw query: every pair decoded once and escaped again, empty pairs
// dropped. ok is false for a bad escape, invalid UTF-8 or a control character.
func AppendQuery(dst, query []byte) (_ []byte, ok bool) {
	first := true
	for len(query) > 0 {
		var pair []byte
		pair, query, _ = bytes.Cut(query, []byte{'&'})
		if len(pair) == 0 {
			continue
		}
		if !first {
			dst = append(dst, '&')
		}
		first = false
		key, value, hasValue := bytes.Cut(pair, []byte{'='})
		if dst, ok = appendReescaped(dst, key); !ok {
			return dst, false
		}
		if hasValue {
			dst = append(dst, '=')
			if dst, ok = appendReescaped(dst, value); !ok {
				return dst, false
			}
		}
	}
	return dst, true
}

func appendReescaped(dst, raw []byte) (_ []byte, ok bool) {
	const upperHex = "0123456789ABCDEF"
	decoded := make([]byte, 0, 64)
	for i := 0; i < len(raw); i++ {
		c := raw[i]
		switch {
		case c == '+':
			c = ' '
		case c == '%':
			if i+2 >= len(raw) || !isHex(raw[i+1]) || !isHex(raw[i+2]) {
				return dst, false
			}
			c = unhex(raw[i+1])<<4 | unhex(raw[i+2])
			i += 2
		}
		if c < ' ' || c == 0x7f {
			return dst, false
		}
		decoded = append(decoded, c)
	}
	if !utf8.Valid(decoded) {
		return dst, false
	}
	for _, c := range decoded {
		switch {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', isDigit(c), c == '-', c == '_', c == '~', c == '.':
			dst = append(dst, c)
		default:
			dst = append(dst, '%', upperHex[c>>4], upperHex[c&15])
		}
	}
	return dst, true
}

func isHex(c byte) bool { return isDigit(c) || lower(c) >= 'a' && lower(c) <= 'f' }

func unhex(c byte) byte {
	if isDigit(c) {
		return c - '0'
	}
	return lower(c) - 'a' + 10
}
