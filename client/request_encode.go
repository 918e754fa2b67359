package client

import (
	"strconv"

	"github.com/queengate/queengate/wire"
)

// Pushes, acks and transactions are encoded here, because encoding/json would scan each payload again and takes several times
// as long. Their types keep their JSON tags, with which the tests compare the two.

// encodedBody is a request's body that is already JSON.
type encodedBody []byte

// Typical sizes without the payload, for the capacity of a body.
const (
	itemBytes = 128
	ackBytes  = 224
)

func encodePush(items []*item) encodedBody {
	size := len(`{"items":[]}`)
	for _, i := range items {
		size += i.size() + itemBytes
	}
	body := append(make([]byte, 0, size), `{"items":[`...)
	for _, i := range items {
		body = i.appendJSON(separate(body))
	}
	return append(body, `]}`...)
}

func encodeAcks(list []Settlement, group string) encodedBody {
	body := append(make([]byte, 0, len(list)*ackBytes), `{"acknowledgments":[`...)
	for i := range list {
		a := list[i].encode()
		body = a.appendJSON(separate(body))
	}
	body = append(body, ']')
	body = appendOptional(body, `,"consumerGroup":`, group)
	return append(body, '}')
}

// encode lists the operations in the order in which they were added. Consecutive items form one push.
func (t *Transaction) encode() (encodedBody, error) {
	size := (len(t.acks) + 1) * ackBytes
	for i := range t.pushed {
		size += t.pushed[i].size() + itemBytes
	}
	body := append(make([]byte, 0, size), `{"operations":[`...)
	pushed, acks := t.pushed, t.acks
	for i, isPush := range t.isPush {
		if !isPush {
			body = acks[0].appendJSON(separate(body))
			acks = acks[1:]
			continue
		}
		if i == 0 || !t.isPush[i-1] {
			body = append(separate(body), `{"type":"push","items":[`...)
		}
		body = pushed[0].appendJSON(separate(body))
		pushed = pushed[1:]
		if i+1 == len(t.isPush) || !t.isPush[i+1] {
			body = append(body, `]}`...)
		}
	}
	body = append(body, ']')
	rest, err := marshal(struct {
		Leases []string  `json:"requiredLeases,omitempty"`
		KV     []KVOp    `json:"kv,omitempty"`
		Timers []timerOp `json:"timers,omitempty"`
	}{t.leases, t.kv, t.timers})
	if err != nil {
		return nil, err
	}
	if string(rest) != "{}" {
		body = append(body, ',')
	}
	return append(body, rest[1:]...), nil
}

func (i *item) appendJSON(dst []byte) []byte {
	dst = appendText(dst, `{"queue":`, i.Queue)
	dst = appendOptional(dst, `,"partition":`, i.Partition)
	dst = appendText(dst, `,"transactionId":`, i.TransactionID)
	dst = append(dst, `,"payload":`...)
	dst = append(dst, i.Payload...)
	dst = appendOptional(dst, `,"traceId":`, i.TraceID)
	if len(i.Headers) > 0 {
		headers, _ := marshal(i.Headers) // a map of strings always encodes
		dst = append(dst, `,"headers":`...)
		dst = append(dst, headers...)
	}
	dst = appendOptional(dst, `,"dedupUntil":`, string(i.DedupUntil))
	return append(dst, '}')
}

func (a *ack) appendJSON(dst []byte) []byte {
	dst = append(dst, '{')
	if a.Type != "" { // first, because the server looks for it first
		dst = appendText(dst, `"type":`, a.Type)
		dst = append(dst, ',')
	}
	dst = appendText(dst, `"transactionId":`, a.TransactionID)
	dst = appendText(dst, `,"partitionId":`, a.PartitionID)
	dst = appendText(dst, `,"status":`, string(a.Status))
	dst = appendOptional(dst, `,"error":`, a.Error)
	dst = appendOptional(dst, `,"leaseId":`, a.LeaseID)
	if a.DelayMs != 0 {
		dst = append(dst, `,"delayMs":`...)
		dst = strconv.AppendInt(dst, a.DelayMs, 10)
	}
	if a.HoldPartition {
		dst = append(dst, `,"holdPartition":true`...)
	}
	if a.Unstarted {
		dst = append(dst, `,"unstarted":true`...)
	}
	dst = appendOptional(dst, `,"consumerGroup":`, a.Group)
	return append(dst, '}')
}

// separate appends a comma, unless the next element is the first of its array.
func separate(dst []byte) []byte {
	if dst[len(dst)-1] == '[' {
		return dst
	}
	return append(dst, ',')
}

func appendText(dst []byte, prefix, text string) []byte {
	return wire.AppendString(append(dst, prefix...), text)
}

func appendOptional(dst []byte, prefix, text string) []byte {
	if text == "" {
		return dst
	}
	return appendText(dst, prefix, text)
}
