package wire

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"strconv"
	"time"

	"github.com/google/uuid"
)

// Limits of timers. A plan can only lower them.
const (
	MaxTimerOps          = 256 // in one request
	MaxTimerPayloadBytes = 1 << 20
	MaxTimerDelay        = 90 * 24 * time.Hour
)

// HeaderTimersHint carries advice when a broker refuses a request that mixes schedules and cancels.
const HeaderTimersHint = "X-Queen-Timers-Hint"

var timerRoutes = []routeSpec{
	{
		// Declared as a batch of cancels, which no plan blocks. Gateways treat each schedule in it as a push.
		Route: Route{"POST", "/api/v1/timers", OpTimers, ClassProduceOrAdmin, CostRequest, AccessWriteOnly, true, ByQueue, "schedule, replace and cancel timers, and push with a delay"},
		flow:  FlowOut, feature: FeatureTimers, id: "applyTimers", tag: "timers", body: "TimersRequest", responses: returns("TimerResults"),
	},
	{
		Route: Route{"GET", "/api/v1/timers/:queue", OpListTimers, ClassRead, CostRequest, AccessReadOnly, true, ByQueue, "list or count the pending timers of a queue"},
		flow:  FlowRead, feature: FeatureTimers, id: "listTimers", tag: "timers", responses: returns("TimerPage"),
		query: []queryParam{{name: "mode", kind: "list|count"}, {name: "prefix", kind: "string"}, {name: "after", kind: "string"}, {name: "limit", kind: "integer", def: 100}},
	},
	{
		Route: Route{"GET", "/api/v1/timers/:queue/:timerKey", OpGetTimer, ClassRead, CostRequest, AccessReadOnly, true, ByQueue, "read a pending timer"},
		flow:  FlowRead, feature: FeatureTimers, id: "getTimer", tag: "timers", responses: returns("Timer"),
	},
	{
		Route: Route{"DELETE", "/api/v1/timers/:queue/:timerKey", OpCancelTimer, ClassProduceOrAdmin, CostRequest, AccessReadWrite, true, ByQueue, "cancel a timer"},
		flow:  FlowRemove, feature: FeatureTimers, id: "cancelTimer", tag: "timers", responses: returns("TimerResult"),
		query: []queryParam{{name: "txn", kind: "string"}},
	},
}

// TimerOp schedules or cancels the timer that Queue and Key name.
type TimerOp struct {
	PushItem // the message, with its payload decoded; a cancel uses only Queue and TransactionID
	Key      string
	Cancel   bool
	Push     bool          // a delayed push: a schedule that is deduplicated by its transaction id, and whose Key is DelayedPushKey
	Replace  bool          // of a push: it overwrites a delayed push with its id; jobs in the log count only with DedupUntil
	IfAbsent bool          // of a schedule with expect 0: it must not replace a timer that has another transaction id
	Delay    time.Duration // never negative; with At, an estimate by this machine's clock
	At       time.Time     // the requested time, in whole microseconds; zero if only a delay was given
}

// DelayedPushKey returns the key of the timer that holds a delayed push.
func DelayedPushKey(partition, transactionID string) string {
	sum := sha256.Sum256([]byte(partition + "\x00" + transactionID))
	return "push:" + hex.EncodeToString(sum[:16])
}

// TimerStatus is the outcome of a TimerOp.
type TimerStatus string

const (
	TimerScheduled   TimerStatus = "scheduled"
	TimerRescheduled TimerStatus = "rescheduled" // it replaced a pending timer
	TimerCancelled   TimerStatus = "cancelled"   // it will not fire
	TimerAbsent      TimerStatus = "absent"      // nothing to cancel; it may have fired
	TimerDuplicate   TimerStatus = "duplicate"   // a delayed push whose id the partition has already
)

// TimerResult is the result of a TimerOp. MessageID and DeliverAt are those of the timer that is now pending, if any.
type TimerResult struct {
	Status        TimerStatus `json:"status"`
	Queue         string      `json:"queue"`
	Key           string      `json:"timerKey"`
	TransactionID string      `json:"txn"`
	MessageID     uuid.UUID   `json:"messageId"`
	DeliverAt     time.Time   `json:"deliverAt"`
}

// MarshalJSON implements json.Marshaler.
func (r TimerResult) MarshalJSON() ([]byte, error) {
	return append(r.appendMembers([]byte{'{'}), '}'), nil
}

func (r *TimerResult) appendMembers(dst []byte) []byte {
	dst = strconv.AppendBool(append(dst, `"ok":`...), r.Status != TimerAbsent)
	dst = AppendString(append(dst, `,"status":`...), string(r.Status))
	dst = AppendString(append(dst, `,"queue":`...), r.Queue)
	dst = AppendString(append(dst, `,"timerKey":`...), r.Key)
	dst = appendNullable(append(dst, `,"txn":`...), r.TransactionID)
	if r.MessageID != uuid.Nil {
		dst = AppendUUID(append(dst, `,"messageId":`...), r.MessageID)
		dst = AppendMicros(append(dst, `,"deliverAt":`...), r.DeliverAt)
	}
	return dst
}

// Timer is a pending timer. Lists leave out the fields from Found on.
type Timer struct {
	Queue         string    `json:"queue"`
	Key           string    `json:"timerKey"`
	Partition     string    `json:"partition"`
	TransactionID string    `json:"txn"`
	MessageID     uuid.UUID `json:"messageId"`
	ProducerSub   *string   `json:"producerSub"`
	DeliverAt     time.Time `json:"deliverAt"`
	CreatedAt     time.Time `json:"createdAt"`
	UpdatedAt     time.Time `json:"updatedAt"`

	Found           bool              `json:"found,omitempty"`
	Payload         []byte            `json:"payload,omitempty"` // JSON text, in base64 on the wire
	Headers         map[string]string `json:"headers,omitempty"`
	PayloadWithheld bool              `json:"payloadWithheld,omitempty"` // the credential may not read payloads
}

// MarshalJSON writes times with six fraction digits and adds the members of Queen's protocol that never vary here:
// payloads are returned decoded, and firing neither claims a timer nor counts attempts.
func (t Timer) MarshalJSON() ([]byte, error) {
	type fields Timer
	return json.Marshal(struct {
		fields
		DeliverAt   json.RawMessage `json:"deliverAt"`
		CreatedAt   json.RawMessage `json:"createdAt"`
		UpdatedAt   json.RawMessage `json:"updatedAt"`
		PayloadZstd bool            `json:"payloadZstd"`
		Encrypted   bool            `json:"encrypted"`
		Claimed     bool            `json:"claimed"`
		Attempts    int             `json:"attempts"`
		LastError   *string         `json:"lastError"`
	}{fields: fields(t), DeliverAt: AppendMicros(nil, t.DeliverAt), CreatedAt: AppendMicros(nil, t.CreatedAt), UpdatedAt: AppendMicros(nil, t.UpdatedAt)})
}

// TimerPage is a page of a queue's timers, in byte order of their keys.
type TimerPage struct {
	Rows      []Timer `json:"rows"`
	Truncated bool    `json:"truncated"`
	NextAfter *string `json:"nextAfter"` // nil on the last page
}

// TimerQuery selects timers of a queue by key.
type TimerQuery struct {
	Count         bool // count them instead of listing them
	Prefix, After string
	Limit         int
}

const (
	maxTimerPage   = 1000
	maxCountPrefix = 128
)

// ParseTimerQuery parses the query of GET /timers/:queue. Errors are TimersBadRequest.
func ParseTimerQuery(query []byte) (TimerQuery, error) {
	a := ParseArgs(query, "mode", "prefix", "after", "limit")
	mode := cmp.Or(a.Text("mode"), "list")
	limit, ok := clampedInt(cmp.Or(a.Text("limit"), "100"))
	q := TimerQuery{Count: mode == "count", Prefix: a.Name("prefix"), After: a.Name("after"), Limit: int(min(max(limit, 1), maxTimerPage))}
	switch {
	case a.Err() != nil:
		return q, asTimerError(a.Err())
	case !ok:
		return q, badTimers("bad_limit", "limit must be a whole number")
	case !q.Count && mode != "list":
		return q, badTimers("read_mode_unknown", "mode must be list or count")
	case q.Count && (a.Given("after") || a.Given("limit")):
		return q, badTimers("count_paging", "mode=count takes neither after nor limit")
	case q.Count && (q.Prefix == "" || len(q.Prefix) > maxCountPrefix):
		return q, badTimers("count_prefix_required", "mode=count needs a prefix of 1 to %d bytes", maxCountPrefix)
	}
	return q, nil
}

func badTimers(reason, format string, args ...any) *Error {
	e := Errorf(TimersBadRequest, format, args...)
	e.Members = `"reason":"timers_` + reason + `"`
	return e
}

// asTimerError turns InvalidRequest into TimersBadRequest and leaves other errors alone.
func asTimerError(err error) error {
	if e := AsError(err); e != nil && e.Code == InvalidRequest {
		return badTimers("malformed", "%s", e.Detail)
	}
	return err
}
