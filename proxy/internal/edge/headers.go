package edge

import (
	"bytes"
	"slices"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// Headers holds the request headers that the gateway uses. Its slices point into the request and are valid as long as it
// is.
type Headers struct {
	Host          []byte
	Authorization []byte
	ActCluster    []byte // X-Queen-Act-Cluster
	Traceparent   []byte
	Origin        string
	PopID         uuid.UUID // zero if X-Pop-Id is absent or invalid
	RepeatKey     uuid.UUID // zero if Idempotency-Key is absent or not of the queue API's form
	Gzip          bool      // Content-Encoding
	BadEncoding   bool      // any other Content-Encoding, or gzip twice
	HasActCluster bool
	Conditional   bool // If-Match, If-None-Match or If-Unmodified-Since
	Forwarded     bool // one of the headers that ApplyForwarded reads
	HasBody       bool // declares a body: Content-Length above 0, or chunked
}

// Clone returns a copy that stays valid after the request ends.
func (h Headers) Clone() Headers {
	all := slices.Concat(h.Host, h.Authorization, h.ActCluster, h.Traceparent)
	next := func(b []byte) (c []byte) {
		c, all = all[:len(b):len(b)], all[len(b):]
		return c
	}
	h.Host, h.Authorization, h.ActCluster, h.Traceparent = next(h.Host), next(h.Authorization), next(h.ActCluster), next(h.Traceparent)
	return h
}

// Malformed returns a 400 that also closes the connection.
func Malformed(detail string) *wire.Error {
	return &wire.Error{Code: wire.InvalidRequest, Detail: detail, Close: true}
}

// ParseHeaders parses a raw header block strictly, to prevent request smuggling. Lines end in CRLF and are not folded.
// Host, Content-Length, Transfer-Encoding and Authorization appear at most once, and Content-Length excludes
// Transfer-Encoding. Trailers are refused. Every error closes the connection, whose framing can no longer be trusted.
func ParseHeaders(raw []byte, http11 bool, maxHeaders int) (Headers, *wire.Error) {
	var h Headers
	var hosts, lengths, encodings, credentials, acts, count int
	for len(raw) > 0 {
		i := bytes.IndexByte(raw, '\n')
		if i < 1 || raw[i-1] != '\r' {
			return h, Malformed("a header line does not end in CRLF")
		}
		line := raw[:i-1]
		raw = raw[i+1:]
		if len(line) == 0 {
			break
		}
		if count++; count > maxHeaders {
			return h, &wire.Error{Code: wire.HeadersTooLarge, Close: true}
		}
		if line[0] == ' ' || line[0] == '\t' {
			return h, Malformed("a header line is folded")
		}
		colon := bytes.IndexByte(line, ':')
		if colon < 1 || !isToken(line[:colon]) {
			return h, Malformed("a header name is malformed")
		}
		name, value := line[:colon], trimBlanks(line[colon+1:])
		if bytes.IndexByte(value, '\r') >= 0 || bytes.IndexByte(value, 0) >= 0 {
			return h, Malformed("a header value is malformed")
		}
		if name[0]|0x20 == 'i' && (EqualLower(name, "if-match") || EqualLower(name, "if-none-match") || EqualLower(name, "if-unmodified-since")) {
			h.Conditional = true
		}
		h.Forwarded = h.Forwarded || isForwardingHeader(name)
		switch len(name) {
		case len("Host"):
			if EqualLower(name, "host") {
				hosts++
				h.Host = value
			}
		case len("Origin"):
			if EqualLower(name, "origin") {
				h.Origin = string(value)
			}
		case len("Trailer"):
			if EqualLower(name, "trailer") {
				return h, Malformed("trailers are not accepted")
			}
		case len(wire.HeaderPopID):
			if EqualLower(name, "x-pop-id") {
				h.PopID = wire.ParsePopID(value)
			}
		case len(wire.HeaderIdempotencyKey):
			if EqualLower(name, "idempotency-key") {
				h.RepeatKey = wire.ParseIdempotencyKey(value)
			}
		case len("Traceparent"):
			if EqualLower(name, "traceparent") {
				h.Traceparent = value
			}
		case len("Authorization"):
			if EqualLower(name, "authorization") {
				credentials++
				h.Authorization = value
			}
		case len("Content-Length"):
			if EqualLower(name, "content-length") {
				lengths++
				if !isDecimal(value) {
					return h, Malformed("the content length is malformed")
				}
				h.HasBody = h.HasBody || len(bytes.TrimLeft(value, "0")) > 0
			}
		case len("Content-Encoding"):
			if EqualLower(name, "content-encoding") && len(value) > 0 && !EqualLower(value, "identity") {
				gzip := EqualLower(value, "gzip") || EqualLower(value, "x-gzip")
				h.Gzip, h.BadEncoding = gzip, h.BadEncoding || h.Gzip || !gzip
			}
		case len("Transfer-Encoding"):
			if EqualLower(name, "transfer-encoding") {
				encodings++
				if !EqualLower(value, "chunked") {
					return h, Malformed("the transfer encoding is not chunked")
				}
				h.HasBody = true
			}
		case len(wire.HeaderActCluster):
			if EqualLower(name, "x-queen-act-cluster") {
				acts++
				h.ActCluster, h.HasActCluster = value, true
			}
		}
	}
	switch {
	case hosts > 1 || hosts == 0 && http11:
		return h, Malformed("send exactly one Host header")
	case lengths > 1:
		return h, Malformed("the content length is given twice")
	case encodings > 1:
		return h, Malformed("the transfer encoding is given twice")
	case lengths > 0 && encodings > 0:
		return h, Malformed("content length and transfer encoding exclude each other")
	case credentials > 1:
		return h, Malformed("send only one Authorization header")
	case acts > 1:
		return h, Malformed("send only one X-Queen-Act-Cluster header")
	}
	return h, nil
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func isDecimal(b []byte) bool {
	for _, c := range b {
		if !isDigit(c) {
			return false
		}
	}
	return len(b) > 0
}

func lower(c byte) byte {
	if c >= 'A' && c <= 'Z' {
		return c | 0x20
	}
	return c
}

// EqualLower reports whether b equals the lower-case name, ignoring ASCII case.
func EqualLower(b []byte, name string) bool {
	if len(b) != len(name) {
		return false
	}
	for i := range b {
		if lower(b[i]) != name[i] {
			return false
		}
	}
	return true
}

// tokenBytes are the bytes of a header name (RFC 9110, 5.6.2).
var tokenBytes = func() (t [256]bool) {
	for c := 'a'; c <= 'z'; c++ {
		t[c], t[c-0x20] = true, true
	}
	for c := '0'; c <= '9'; c++ {
		t[c] = true
	}
	for _, c := range "!#$%&'*+-.^_`|~" {
		t[c] = true
	}
	return t
}()

func isToken(b []byte) bool {
	for _, c := range b {
		if !tokenBytes[c] {
			return false
		}
	}
	return true
}

func trimBlanks(b []byte) []byte {
	for len(b) > 0 && (b[0] == ' ' || b[0] == '\t') {
		b = b[1:]
	}
	for len(b) > 0 && (b[len(b)-1] == ' ' || b[len(b)-1] == '\t') {
		b = b[:len(b)-1]
	}
	return b
}
