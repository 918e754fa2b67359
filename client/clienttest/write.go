package clienttest

import (
	"encoding/json"
	"io"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

// Write is one operation of a transaction. Fields that its Op lacks are zero.
type Write struct {
	Op   string // push, schedule, cancel, or a KV operation such as put or incr. Once is putIfAbsent
	Key  string // of a timer or a KV operation
	Data string // the payload or KV value, as JSON

	Queue         string
	Partition     string
	TransactionID string // generated, unless the handler has set it
	Headers       client.Headers
	DedupUntil    wire.DedupUntil
	Replace       bool
	Delay         time.Duration
	At            time.Time `json:"runAt"`

	Namespace       string `json:"ns"`
	TTL             time.Duration
	Expect          *int64
	Delta, Min, Max json.Number
}

type ack struct {
	TransactionID string
	Status        client.Status
}

// transaction is a request's body. Most members decode straight into a Write.
type transaction struct {
	Operations []struct {
		ack
		Type  string
		Items []struct {
			Write
			Payload json.RawMessage
		}
	}
	KV []struct {
		Write
		Value      json.RawMessage
		TTLSeconds int64
		Forever    bool
	}
	Timers []struct {
		Write
		TimerKey, Txn string
		Payload       []byte
		DelayMs       float64
	}
}

func decodeTransaction(body io.Reader) (writes []Write, acks []ack, err error) {
	var t transaction
	if err := json.NewDecoder(body).Decode(&t); err != nil {
		return nil, nil, err
	}
	for _, operation := range t.Operations {
		if operation.Type == "ack" {
			acks = append(acks, operation.ack)
		}
		for _, item := range operation.Items {
			item.Op, item.Data = "push", string(item.Payload)
			writes = append(writes, item.Write)
		}
	}
	for _, kv := range t.KV {
		if kv.Op == string(wire.KVPut) || kv.Op == string(wire.KVPutIfAbsent) {
			kv.Data = string(kv.Value)
		}
		kv.TTL = time.Duration(kv.TTLSeconds) * time.Second
		if kv.Forever {
			kv.TTL = client.Forever
		}
		writes = append(writes, kv.Write)
	}
	for _, timer := range t.Timers {
		timer.Key, timer.TransactionID, timer.Data = timer.TimerKey, timer.Txn, string(timer.Payload)
		timer.Delay = time.Duration(timer.DelayMs * float64(time.Millisecond))
		writes = append(writes, timer.Write)
	}
	return writes, acks, nil
}
