package client

import (
	"encoding/json"
	"strconv"

	"github.com/queengate/queengate/wire"
)

// As for a pop, the scanner decodes the results of pushes, acks and transactions, and encoding/json gets what it refuses.
// A text that repeats the request's is not allocated again.

// pushResponse is one element of the response to a push.
type pushResponse PushResult

// UnmarshalJSON gives a result without an offset the offset -1.
func (p *pushResponse) UnmarshalJSON(text []byte) error {
	type plain pushResponse
	p.Offset = -1
	return json.Unmarshal(text, (*plain)(p))
}

func (r *reply) decodePushResults(items []*item) ([]pushResponse, error) {
	results := make([]pushResponse, 0, len(items))
	scanErr := wire.WalkList(r.body, func(i int, key, value []byte) error {
		if i >= len(items) {
			return errExtraResult
		}
		if i == len(results) {
			results = append(results, pushResponse{Offset: -1})
		}
		if i >= len(results) {
			return errEmptyObject
		}
		return results[i].set(key, value, items[i])
	})
	if scanErr == nil && len(results) == len(items) {
		return results, nil
	}
	results = nil
	err := r.decode(&results)
	return results, err
}

func (p *pushResponse) set(key, value []byte, sent *item) (err error) {
	switch string(key) {
	case "message_id":
		return setText(&p.MessageID, value, "")
	case "transaction_id":
		return setText(&p.TransactionID, value, sent.TransactionID)
	case "queueName":
		return setText(&p.Queue, value, sent.Queue)
	case "status":
		return setText((*string)(&p.Status), value, string(wire.Queued))
	case "offset":
		p.Offset, err = strconv.ParseInt(string(value), 10, 64)
	case "error":
		return setText(&p.Error, value, "")
	case "code":
		return json.Unmarshal(value, &p.Code)
	case "outcome":
		return json.Unmarshal(value, &p.Outcome)
	default:
		return skipKey(key)
	}
	return err
}

func (r *reply) decodeAckResults(count int) ([]AckResult, error) {
	results := make([]AckResult, 0, count)
	scanErr := wire.WalkList(r.body, func(i int, key, value []byte) error {
		if !growTo(&results, i) {
			return errEmptyObject
		}
		return results[i].set(key, value)
	})
	if scanErr == nil && len(results) == count {
		return results, nil
	}
	results = nil
	err := r.decode(&results)
	return results, err
}

func (r *AckResult) set(key, value []byte) error {
	switch string(key) {
	case "transactionId":
		return setText(&r.TransactionID, value, "")
	case "success":
		return setBool(&r.Success, value)
	case "error":
		return setText(&r.Error, value, "")
	case "leaseReleased":
		return setBool(&r.LeaseReleased, value)
	case "dlq":
		return setBool(&r.DLQ, value)
	case "noop":
		return setBool(&r.Noop, value)
	case "code":
		return json.Unmarshal(value, &r.Code)
	case "outcome":
		return json.Unmarshal(value, &r.Outcome)
	case "cancelledOffset":
		return json.Unmarshal(value, &r.CancelledOffset)
	}
	return skipKey(key)
}

// transactionResponse is the body of a transaction's response.
type transactionResponse struct {
	ID      string            `json:"transactionId"`
	Success bool              `json:"success"`
	Results []OperationResult `json:"results"`
	Order   string            `json:"resultOrder"`

	// Of a rollback.
	Reason          string    `json:"reason"`
	Code            wire.Code `json:"code"`
	Error           string    `json:"error"`
	Index           *int      `json:"failedIndex"`
	CancelledOffset *int64    `json:"cancelledOffset"`
}

// decodeTransaction leaves a rollback to encoding/json too.
func (r *reply) decodeTransaction(t *Transaction) (transactionResponse, error) {
	count := len(t.isPush) + len(t.kv) + len(t.timers)
	got := transactionResponse{Results: make([]OperationResult, 0, count)}
	var likely OperationResult
	scanErr := wire.WalkResponse(r.body, func(list string, i int, key, value []byte) error {
		switch {
		case list == "":
			return got.set(key, value)
		case list != "results":
			return nil
		case i == len(got.Results):
			likely = t.likelyResult(i)
		}
		if !growTo(&got.Results, i) {
			return errEmptyObject
		}
		return got.Results[i].set(key, value, &likely)
	})
	if scanErr == nil && got.Success && len(got.Results) == count {
		return got, nil
	}
	got = transactionResponse{}
	err := r.decode(&got)
	return got, err
}

// likelyResult returns the texts of result i if the broker lists the pushes first, which is its default.
func (t *Transaction) likelyResult(i int) OperationResult {
	if i < len(t.pushed) {
		return OperationResult{Type: "push", TransactionID: t.pushed[i].TransactionID, Queue: t.pushed[i].Queue}
	}
	if ack := i - len(t.pushed); ack < len(t.acks) {
		return OperationResult{Type: "ack", TransactionID: t.acks[ack].TransactionID}
	}
	return OperationResult{}
}

func (t *transactionResponse) set(key, value []byte) error {
	switch string(key) {
	case "transactionId":
		return setText(&t.ID, value, "")
	case "success":
		return setBool(&t.Success, value)
	case "resultOrder":
		return setText(&t.Order, value, "")
	}
	return skipKey(key)
}

func (r *OperationResult) set(key, value []byte, likely *OperationResult) error {
	switch string(key) {
	case "type":
		return setText(&r.Type, value, likely.Type)
	case "transactionId":
		return setText(&r.TransactionID, value, likely.TransactionID)
	case "messageId":
		return setText(&r.MessageID, value, "")
	case "queueName":
		return setText(&r.Queue, value, likely.Queue)
	case "duplicate":
		return setBool(&r.Duplicate, value)
	case "dlq":
		return setBool(&r.DLQ, value)
	case "noop":
		return setBool(&r.Noop, value)
	}
	return skipKey(key)
}
