package wire

import (
	"bytes"
	"slices"
	"strings"
)

// Limits of the headers of one message.
const (
	maxHeaders         = 64
	maxHeaderNameBytes = 64
	maxHeadersBytes    = 16 << 10 // of the JSON object as sent
)

const headersMember = `,"headers":`

// Content returns the message as brokers store it: the payload, followed by `,"headers":{…}` if it has headers. Written
// as the value of a JSON member it adds the headers to the enclosing object (docs/design/storage.md).
func (it *PushItem) Content() []byte {
	if it.Headers == nil {
		return it.Payload
	}
	return slices.Concat(it.Payload, []byte(headersMember), it.Headers)
}

// Size returns the length of Content, which is what the payload limit counts.
func (it *PushItem) Size() int {
	if it.Headers == nil {
		return len(it.Payload)
	}
	return len(it.Payload) + len(headersMember) + len(it.Headers)
}

// freeIDBytes is how much of a transaction id belongs to the fixed overhead of a message. A UUID or a SHA-256 in hex fits.
const freeIDBytes = 64

// StoredSize returns what the storage limit counts: Size, and the transaction id beyond its first 64 bytes.
func (it *PushItem) StoredSize() int { return it.Size() + max(0, len(it.TransactionID)-freeIDBytes) }

// SplitContent is the inverse of PushItem.Content. headers is nil if there are none.
func SplitContent(content []byte) (payload, headers []byte) {
	if !bytes.Contains(content, []byte(headersMember)) && !bytes.Contains(content, []byte(kafkaMember)) {
		return content, nil
	}
	payload, headers, _ = SplitRecord(content)
	return payload, headers
}

// headers consumes the headers of the item at index and returns the object as sent, or nil for null, {} and [].
func (s *scanner) headers(index int) ([]byte, error) {
	switch k, err := s.peek(); {
	case err != nil:
		return nil, err
	case k == kindNull:
		return nil, s.literal("null")
	case k == kindArray && s.emptyArray():
		return nil, nil
	case k != kindObject:
		return nil, bad("headers of item %d must be an object of strings", index)
	}
	start, names := s.i, make([][]byte, 0, maxHeaders)
	err := s.object(nil, 1, func(name []byte) error {
		switch k, err := s.peek(); {
		case err != nil:
			return err
		case !validHeaderName(string(name)):
			return bad("names in headers of item %d must be 1 to %d characters of a-z0-9._- and not begin with queen-", index, maxHeaderNameBytes)
		case k != kindString:
			return bad("values in headers of item %d must be strings", index)
		case slices.ContainsFunc(names, func(n []byte) bool { return bytes.Equal(n, name) }):
			return bad("duplicate key in headers of item %d", index)
		case len(names) == maxHeaders:
			return bad("item %d has more than %d headers", index, maxHeaders)
		}
		names = append(names, name)
		_, _, err := s.str()
		return err
	})
	if err != nil || len(names) == 0 {
		return nil, err
	}
	if s.i-start > maxHeadersBytes {
		return nil, bad("headers of item %d are longer than %d bytes", index, maxHeadersBytes)
	}
	return s.b[start:s.i], nil
}

func validHeaderName(name string) bool {
	return name != "" && len(name) <= maxHeaderNameBytes && !strings.HasPrefix(name, "queen-") &&
		strings.TrimLeft(name, "abcdefghijklmnopqrstuvwxyz0123456789._-") == ""
}
