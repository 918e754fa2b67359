package hist

import "time"

// The namespace of a key selects the model that it is checked against.
const (
	RegisterNamespace = "register" // every put has a unique value
	ExpiryNamespace   = "expiry"   // likewise; a key has one client, which abandons it after an unknown outcome
	CounterNamespace  = "counter"
	ClaimNamespace    = "claim"   // written only by putIfAbsent, with unique values
	MultiKeyNamespace = "multi"   // written only by incr 1, so values order the writes
	OutputsNamespace  = "outputs" // counters that transactions increment
)

// KVOp is one key-value operation, as sent. Values are integers, and a put never writes 0.
type KVOp struct {
	Op         string   `json:"op"`
	Namespace  string   `json:"ns"`
	Key        string   `json:"key,omitzero"`
	Keys       []string `json:"keys,omitempty"`
	Value      int64    `json:"value,omitzero"`
	Expect     *int64   `json:"expect,omitzero"` // 0, or a version that a response has shown
	Delta      int64    `json:"delta,omitzero"`
	Min        *int64   `json:"min,omitzero"`
	Max        *int64   `json:"max,omitzero"`
	TTLSeconds int64    `json:"ttlSeconds,omitzero"`
	Forever    bool     `json:"forever,omitzero"`
}

// KVArgs is POST /api/v1/kv.
type KVArgs struct {
	Operations []KVOp `json:"operations"`
}

// KVResult is the result of a KVOp. An absent key has value and version 0.
type KVResult struct {
	Applied bool       `json:"applied,omitzero"`
	Key     string     `json:"key,omitzero"`
	Value   int64      `json:"value,omitzero"`
	Version int64      `json:"version,omitzero"`
	Rows    []KVResult `json:"rows,omitempty"` // the keys that a getMany found
}

// KVAnswer has one result per operation, in order.
type KVAnswer struct {
	Results []KVResult `json:"results"`
}

// TimerOp is one operation on a timer. A key has one client, which abandons it after an unknown outcome.
type TimerOp struct {
	Op            string `json:"op"` // schedule, cancel, or peek for GET /api/v1/timers/:queue/:timerKey
	Queue         string `json:"queue"`
	Key           string `json:"timerKey"`
	Partition     string `json:"partition,omitzero"`
	DelayMs       int64  `json:"delayMs,omitzero"`
	TransactionID string `json:"txn,omitzero"` // unique per schedule
	Payload       []byte `json:"payload,omitempty"`
}

// TimerResult is the result of a schedule or cancel.
type TimerResult struct {
	Status    string    `json:"status,omitzero"` // scheduled, rescheduled, cancelled or absent
	DeliverAt time.Time `json:"deliverAt,omitzero"`
}

// TimerAnswer is the response to a TimerOp.
type TimerAnswer struct {
	Results []TimerResult `json:"results,omitempty"` // one, except for a peek
	Pending string        `json:"txn,omitzero"`      // the schedule that a peek found
}

// StateArgs is POST /streams/v1/state/get, with the names of the source partition.
type StateArgs struct {
	Queue     string `json:"q"`
	Partition string `json:"p"`
}

// StateRow is the only state key of a partition: the sum of offset + 1 over its processed messages.
type StateRow struct {
	Value int64 `json:"value"`
}

// StateAnswer is the state of a partition.
type StateAnswer struct {
	Rows []StateRow `json:"rows"`
}

// Sum returns the stored sum, 0 before the first cycle.
func (a *StateAnswer) Sum() int64 {
	if len(a.Rows) == 0 {
		return 0
	}
	return a.Rows[0].Value
}
