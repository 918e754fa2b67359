package wire

import (
	"bytes"
	"slices"
)

// Options of Queen 2.x that change which messages go where. Ignoring them would lose or misroute messages.

var (
	errPopFilter = Errorf(InvalidRequest, "where is not supported: filtered consumer groups are a feature of Queen 2.x; filter in the consumer")

	readingQueueOptions = []string{"from", "where", "partitionBy", "start"}
)

func linkUnsupported(index int) error {
	return bad("operation %d has type link, a feature of Queen 2.x that is not supported; push the payload instead", index)
}

// explainBinaryBody replaces the scan error of a body in one of Queen 2.x's binary formats with one that names the cause.
func explainBinaryBody(body []byte, err error) error {
	if bytes.HasPrefix(body, []byte("QPB1")) || bytes.HasPrefix(body, []byte("QTB1")) {
		return bad("the binary format of Queen 2.x is not supported; turn off the SDK's binary_push option to send JSON")
	}
	return err
}

// foreignOption handles a key of a configure body that is none of our queue options.
func (s *scanner) foreignOption(key []byte) error {
	if !slices.Contains(readingQueueOptions, string(key)) {
		return errUnknownKey
	}
	if k, _ := s.peek(); k == kindNull {
		return s.literal("null")
	}
	return bad("option %s is not supported: reading queues are a feature of Queen 2.x", key)
}
