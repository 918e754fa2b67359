package kafkawire

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/wire"
)

// The parts of the "kafka" member, in the order in which they are stored. Only the timestamp is always present.
const (
	timestampPart = `{"timestamp":`
	keyPart       = `,"key":`
	key64Part     = `,"key64":`
	tombstonePart = `,"tombstone":true`
	textPart      = `,"encoding":"text"`
	base64Part    = `,"encoding":"base64"`
	headersPart   = `,"headers":`
)

// AppendContent appends a record as brokers store it: PAYLOAD,"headers":{…},"kafka":{…}. A value that is JSON is the
// payload, and any other becomes a JSON string.
func AppendContent(dst []byte, r *kmsg.Record, timestamp int64) []byte {
	var form string
	switch {
	case r.Value == nil:
		dst, form = append(dst, "null"...), tombstonePart
	case wire.ValidPayload(r.Value):
		dst = append(dst, r.Value...)
	case isText(r.Value):
		dst, form = wire.AppendString(dst, string(r.Value)), textPart
	default:
		dst, form = appendBase64(dst, r.Value), base64Part
	}
	dst, complete := appendHTTPHeaders(dst, r.Headers)
	dst = strconv.AppendInt(append(dst, `,"kafka":`+timestampPart...), timestamp, 10)
	switch {
	case r.Key == nil:
	case isText(r.Key):
		dst = wire.AppendString(append(dst, keyPart...), string(r.Key))
	default:
		dst = appendBase64(append(dst, key64Part...), r.Key)
	}
	dst = append(dst, form...)
	if !complete {
		dst = append(dst, headersPart+"["...)
		for _, h := range r.Headers {
			dst = append(appendBase64(append(dst, '['), []byte(h.Key)), ',')
			dst = append(appendBase64(dst, h.Value), "],"...)
		}
		dst[len(dst)-1] = ']'
	}
	return append(dst, '}')
}

// appendHTTPHeaders appends the headers that a push would accept, and reports whether those are all.
func appendHTTPHeaders(dst []byte, headers []kmsg.Header) (_ []byte, complete bool) {
	if len(headers) == 0 {
		return dst, true
	}
	before := len(dst)
	dst = append(dst, headersPart+"{"...)
	start, names := len(dst)-1, make([]string, 0, 16)
	for _, h := range headers {
		if h.Value == nil || !wire.ValidHeader(h.Key, len(names)+1, len(h.Value)) || !isText(h.Value) || slices.Contains(names, h.Key) {
			continue
		}
		with := append(wire.AppendString(append(wire.AppendString(dst, h.Key), ':'), string(h.Value)), ',')
		if wire.ValidHeader(h.Key, len(names)+1, len(with)-start) {
			dst, names = with, append(names, h.Key)
		}
	}
	if len(names) == 0 {
		return dst[:before], false
	}
	dst[len(dst)-1] = '}'
	return dst, len(names) == len(headers)
}

// isText excludes most control characters, whose escapes are longer than base64.
func isText(b []byte) bool {
	for _, c := range b {
		if c < 0x20 && c != '\n' && c != '\r' && c != '\t' {
			return false
		}
	}
	return utf8.Valid(b)
}

func appendBase64(dst, b []byte) []byte {
	if b == nil {
		return append(dst, "null"...)
	}
	return append(base64.StdEncoding.AppendEncode(append(dst, '"'), b), '"')
}

// ReadContent is the inverse of AppendContent: it sets the key, value and headers of r, which may alias content, and
// returns the timestamp. A message pushed over HTTP has no key and the timestamp storedAt.
func ReadContent(content []byte, storedAt int64, r *kmsg.Record) (timestamp int64, err error) {
	payload, headers, member := wire.SplitRecord(content)
	r.Key, r.Value, r.Headers = nil, payload, r.Headers[:0]
	p := parser{rest: headers}
	for bytes.IndexByte(p.rest, '"') >= 0 {
		r.Headers = append(r.Headers, kmsg.Header{Key: string(p.text()), Value: p.text()})
	}
	if p.rest = member; !p.cut(timestampPart) {
		return storedAt, p.err
	}
	end := max(0, bytes.IndexAny(p.rest, ",}"))
	if timestamp, err = strconv.ParseInt(string(p.rest[:end]), 10, 64); err != nil {
		return 0, err
	}
	switch p.rest = p.rest[end:]; {
	case p.cut(keyPart):
		r.Key = p.text()
	case p.cut(key64Part):
		r.Key = p.base64()
	}
	switch {
	case p.cut(tombstonePart):
		r.Value = nil
	case p.cut(textPart):
		r.Value = p.within(payload, (*parser).text)
	case p.cut(base64Part):
		r.Value = p.within(payload, (*parser).base64)
	}
	if p.cut(headersPart + "[") {
		for r.Headers = r.Headers[:0]; p.cut("["); p.cut("],") {
			h := kmsg.Header{Key: string(p.base64())}
			if !p.cut(",null") {
				h.Value = p.base64()
			}
			r.Headers = append(r.Headers, h)
		}
	}
	return timestamp, p.err
}

// SameRecord reports whether two contents have the same key, value and headers. It ignores their timestamps, because kafkajs
// sets new ones in a retry.
func SameRecord(a, b []byte) bool {
	if bytes.Equal(a, b) {
		return true
	}
	var first, second kmsg.Record
	_, errA := ReadContent(a, 0, &first)
	_, errB := ReadContent(b, 0, &second)
	return errA == nil && errB == nil && bytes.Equal(AppendContent(nil, &first, 0), AppendContent(nil, &second, 0))
}

// parser reads JSON whose shape is known, several times faster than encoding/json. It keeps the first error.
type parser struct {
	rest []byte
	err  error
}

func (p *parser) cut(prefix string) (found bool) {
	p.rest, found = bytes.CutPrefix(p.rest, []byte(prefix))
	return found
}

func (p *parser) fail(err error) []byte {
	if p.rest = nil; p.err == nil {
		p.err = err
	}
	return nil
}

// text returns the next string.
func (p *parser) text() []byte {
	start, escaped := bytes.IndexByte(p.rest, '"'), false
	for i := start + 1; start >= 0 && i < len(p.rest); i++ {
		switch p.rest[i] {
		case '\\':
			escaped = true
			i++
		case '"':
			quoted := p.rest[start : i+1]
			if p.rest = p.rest[i+1:]; !escaped {
				return quoted[1 : len(quoted)-1]
			}
			var s string
			if err := json.Unmarshal(quoted, &s); err != nil {
				return p.fail(err)
			}
			return []byte(s)
		}
	}
	return p.fail(strconv.ErrSyntax)
}

// base64 returns the next string, decoded.
func (p *parser) base64() []byte {
	b, err := base64.StdEncoding.AppendDecode([]byte{}, p.text())
	if err != nil {
		return p.fail(err)
	}
	return b
}

// within applies read to other input.
func (p *parser) within(input []byte, read func(*parser) []byte) []byte {
	rest := p.rest
	p.rest = input
	b := read(p)
	p.rest = rest
	return b
}
