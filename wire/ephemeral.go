package wire

import (
	"encoding/json"
	"strconv"
	"time"
)

// Error codes of ephemeral queues.
const (
	EphemeralBadRequest    Code = "ephemeral_bad_request"
	EphemeralQuotaExceeded Code = "ephemeral_quota_exceeded"
	EphemeralQueueNotFound Code = "ephemeral_queue_not_found"
	QueueFull              Code = "queue_full"
	EphemeralUnavailable   Code = "ephemeral_unavailable"
	EphemeralDisabled      Code = "ephemeral_disabled"
	EphemeralForwardFailed Code = "ephemeral_forward_failed"
	OwnerMoved             Code = "owner_moved"
)

// Limits of one request to an ephemeral queue.
const (
	MaxEphemeralItems = 10_000 // messages pushed, popped or acknowledged
	MaxEphemeralWait  = 5 * time.Minute
)

// What a full ephemeral queue does with a push.
const (
	EphemeralReject     = "reject"
	EphemeralDropOldest = "dropOldest"
)

// EphemeralOptions configure an ephemeral queue.
type EphemeralOptions struct {
	MaxBytes     int             `json:"maxBytes,omitzero"` // of payloads
	MaxLength    int             `json:"maxLength,omitzero"`
	Policy       string          `json:"policy,omitzero"`
	TTLSeconds   int             `json:"ttlSeconds"` // 0: messages do not expire
	LeaseSeconds int             `json:"leaseSeconds,omitzero"`
	RetryLimit   int             `json:"retryLimit,omitzero"` // deliveries per group, the first included
	Window       EphemeralWindow `json:"windowBuffer"`
}

// EphemeralWindow makes a waiting pop collect a batch: it returns once it has Count messages, or Millis after it saw the
// first. A zero field sets no bound; the zero value turns the window off.
type EphemeralWindow struct {
	Millis int `json:"ms"`
	Count  int `json:"count"`
}

// EphemeralConfig is the request and the response of the configure route.
type EphemeralConfig struct {
	Queue   string           `json:"queue"`
	Options EphemeralOptions `json:"options"`
	Expect  *int64           `json:"-"` // see CheckExpect
}

// EphemeralPush is a parsed push. Payloads alias the request body.
type EphemeralPush struct {
	Queue, Partition string
	Payloads         [][]byte
}

// EphemeralTarget names what a pop reads. An empty Partition means all.
type EphemeralTarget struct{ Queue, Partition string }

// EphemeralMessage is a delivered message.
type EphemeralMessage struct {
	ID        string          `json:"id"`
	Partition string          `json:"partition"`
	Attempts  int             `json:"attempts"` // 1 at the first delivery
	Payload   json.RawMessage `json:"payload"`
}

// EphemeralAcks is a parsed ack request.
type EphemeralAcks struct {
	Queue, Group string
	Acks         []EphemeralAck
}

// EphemeralAck reports the result of one delivery.
type EphemeralAck struct {
	ID     string
	Failed bool
}

// Outcomes of an ack.
const (
	EphemeralAcked       = "acked" // completed, or failed for the last time
	EphemeralRedelivered = "redelivered"
	EphemeralStale       = "stale"   // delivered by a previous owner of the queue
	EphemeralUnknown     = "unknown" // not leased to this group
)

// EphemeralAckResult is the outcome of one ack.
type EphemeralAckResult struct {
	ID      string `json:"id"`
	Outcome string `json:"outcome"`
}

// EphemeralQueue is a row of the queue list.
type EphemeralQueue struct {
	Queue      string           `json:"queue"`
	Tier       string           `json:"tier"`  // declared or implicit
	Depth      int              `json:"depth"` // messages held, leased ones included
	Bytes      int64            `json:"bytes"`
	Partitions int              `json:"partitions"`
	Groups     int              `json:"groups"`
	Drops      EphemeralDrops   `json:"drops"`
	Options    EphemeralOptions `json:"options"`
	Version    int64            `json:"version"` // 0 for an implicit queue
}

// EphemeralDrops counts dropped messages by cause.
type EphemeralDrops struct {
	Bounds int64 `json:"bounds"`
	TTL    int64 `json:"ttl"`
	Retry  int64 `json:"retry"`
}

// EphemeralDepth is the backlog of a queue. Pending messages await their first delivery or a redelivery.
type EphemeralDepth struct {
	Queue             string                    `json:"queue"`
	Group             *string                   `json:"group"` // as requested
	Tier              string                    `json:"tier"`
	Pending           int                       `json:"pending"`
	PartitionsPending int                       `json:"partitionsPending"`
	Bytes             int64                     `json:"bytes"`
	Partitions        []EphemeralPartitionDepth `json:"partitions"`
	Groups            []EphemeralGroupDepth     `json:"groups"`
}

// EphemeralPartitionDepth is the backlog of one partition.
type EphemeralPartitionDepth struct {
	Partition string `json:"partition"`
	Pending   int    `json:"pending"`
	Bytes     int64  `json:"bytes"`
}

// EphemeralGroupDepth is the backlog of one group.
type EphemeralGroupDepth struct {
	Group   string `json:"group"`
	Pending int    `json:"pending"`
	Skipped int64  `json:"skipped"` // dropped before the group received them
}

// AppendEphemeralPop appends the response to a pop. Payloads are copied byte for byte.
func AppendEphemeralPop(dst []byte, queue string, messages []EphemeralMessage) []byte {
	dst = AppendString(append(dst, `{"queue":`...), queue)
	dst = append(dst, `,"messages":[`...)
	for i, m := range messages {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = AppendString(append(dst, `{"id":`...), m.ID)
		dst = AppendString(append(dst, `,"partition":`...), m.Partition)
		dst = strconv.AppendInt(append(dst, `,"attempts":`...), int64(m.Attempts), 10)
		dst = append(append(append(dst, `,"payload":`...), m.Payload...), '}')
	}
	return append(dst, "]}"...)
}
