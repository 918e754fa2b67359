package wire

import (
	"encoding/json"
	"time"

	"github.com/google/uuid"
)

// Limits of the stream routes.
const (
	MaxStateKeyBytes    = 2048
	MaxStateValueBytes  = 16 << 20
	MaxStateOps         = 50_000 // operations of a cycle, and keys of a read
	MaxStreamPartitions = 10_000 // of a claim, and of a page of partitions
)

var streamRoutes = []routeSpec{
	{
		Route: Route{"POST", "/streams/v1/queries", OpRegisterStream, ClassConsume, CostRequest, AccessReadWrite, true, ByTenant, "register a stream query"},
		flow:  FlowWrite, feature: FeatureStreams, id: "registerStream", tag: "streams", body: "StreamRegistration", responses: returns("StreamRegistered"),
	},
	{
		Route: Route{"GET", "/streams/v1/queries", OpListStreams, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "list the stream queries"},
		flow:  FlowRead, feature: FeatureStreams, id: "listStreams", tag: "streams", query: paged(100, queryParam{name: "name", kind: "string"}), responses: returns("StreamList"),
	},
	{
		Route: Route{"DELETE", "/streams/v1/queries/:name", OpDeleteStream, ClassQueueAdmin, CostRequest, AccessAdmin, true, ByTenant, "delete a stream query and its state"},
		flow:  FlowRemove, feature: FeatureStreams, id: "deleteStream", tag: "streams", responses: returns("StreamDeleted"),
	},
	{
		Route: Route{"POST", "/streams/v1/state/get", OpStreamState, ClassConsume, CostRequest, AccessReadOnly, true, ByTenant, "read a query's state in one partition"},
		flow:  FlowOut, feature: FeatureStreams, id: "streamState", tag: "streams", body: "StateRequest", responses: returns("StatePage"),
	},
	{
		Route: Route{"POST", "/streams/v1/state/partitions", OpStreamPartitions, ClassConsume, CostRequest, AccessReadOnly, true, ByTenant, "list the partitions in which a query has state"},
		flow:  FlowOut, feature: FeatureStreams, id: "streamPartitions", tag: "streams", body: "StatePartitionsRequest", responses: returns("StatePartitions"),
	},
	{
		Route: Route{"POST", "/streams/v1/cycle", OpStreamCycle, ClassConsume, CostMixed, AccessReadWrite, true, BySettled, "write state, push and acknowledge in one commit"},
		flow:  FlowMixed, feature: FeatureStreams, id: "streamCycle", tag: "streams", body: "Cycle", responses: returns("CycleResult"),
	},
	{
		Route: Route{"POST", "/streams/v1/claim", OpStreamClaim, ClassConsume, CostRequest, AccessReadWrite, true, BySettled, "lease partitions that have no unread messages"},
		flow:  FlowOut, feature: FeatureStreams, id: "streamClaim", tag: "streams", body: "StreamClaim", responses: returns("StreamClaimed"),
	},
}

// StreamRegistration names a query. ConfigHash is opaque: it identifies the logic that wrote the query's state.
type StreamRegistration struct {
	Name        string `json:"name"`
	SourceQueue string `json:"source_queue"`
	SinkQueue   string `json:"sink_queue,omitempty"`
	ConfigHash  string `json:"config_hash"`
	Reset       bool   `json:"reset,omitempty"` // if the hash differs, delete the state instead of refusing
}

// StreamRegistered is the result of a registration.
type StreamRegistered struct {
	Success    bool      `json:"success"`
	QueryID    uuid.UUID `json:"query_id"`
	Name       string    `json:"name"`
	ConfigHash string    `json:"config_hash"`
	Fresh      bool      `json:"fresh"` // the query was created
	Reset      bool      `json:"reset"` // its state was deleted
}

// StreamQuery is a registered query with the size of its state.
type StreamQuery struct {
	QueryID     uuid.UUID  `json:"query_id"`
	Name        string     `json:"name"`
	SourceQueue string     `json:"source_queue"`
	SinkQueue   string     `json:"sink_queue"`
	ConfigHash  string     `json:"config_hash"`
	CreatedAt   time.Time  `json:"created_at"`
	StateKeys   int64      `json:"state_keys"`
	StateBytes  int64      `json:"state_bytes"`
	LastWriteAt *time.Time `json:"last_write_at"` // nil without state
}

// StateRequest selects state of one partition. A row must pass every filter that is set.
type StateRequest struct {
	QueryID     uuid.UUID `json:"query_id"`
	PartitionID uuid.UUID `json:"partition_id"`
	Keys        []string  `json:"keys,omitempty"`
	KeyPrefix   string    `json:"key_prefix,omitempty"`
	RipeAt      *float64  `json:"ripe_at_or_before,omitempty"` // upper bound of the value's numeric windowEnd
	After       *string   `json:"after,omitempty"`             // Next of the previous page
	Limit       int       `json:"limit,omitempty"`             // 0: all rows
}

// StateRow is one key of a query's state.
type StateRow struct {
	Key       string          `json:"key"`
	Value     json.RawMessage `json:"value"`
	UpdatedAt time.Time       `json:"updated_at"`
}

// StatePage holds rows in byte order of their keys.
type StatePage struct {
	Rows []StateRow `json:"rows"`
	Next *string    `json:"next"` // nil at the end
}

// AppendJSON appends the response, with the values exactly as they were written.
func (p *StatePage) AppendJSON(dst []byte) []byte {
	dst = append(dst, `{"success":true,"rows":[`...)
	for i, r := range p.Rows {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = AppendString(append(dst, `{"key":`...), r.Key)
		dst = append(append(dst, `,"value":`...), r.Value...)
		dst = append(AppendMicros(append(dst, `,"updated_at":`...), r.UpdatedAt), '}')
	}
	if p.Next == nil {
		return append(dst, `],"next":null}`...)
	}
	return append(AppendString(append(dst, `],"next":`...), *p.Next), '}')
}

// StatePartitionsRequest asks for a page of the partitions in which a query has state.
type StatePartitionsRequest struct {
	QueryID         uuid.UUID `json:"query_id"`
	After           uuid.UUID `json:"after,omitzero"`             // Next of the previous page
	Limit           int       `json:"limit,omitempty"`            // 0: 1,000
	UntouchedMillis int64     `json:"untouched_for_ms,omitempty"` // minimum age of a partition's newest row
}

// StatePartitions is a page of partitions with state.
type StatePartitions struct {
	Success    bool              `json:"success"`
	Partitions []StreamPartition `json:"partitions"`
	Next       *uuid.UUID        `json:"next"` // nil at the end
}

// StreamPartition is a source partition of a query.
type StreamPartition struct {
	PartitionID uuid.UUID `json:"partition_id"`
	Partition   string    `json:"partition"`
	Queue       string    `json:"queue"`
	Status      string    `json:"status,omitempty"` // in a claim: claimed, busy, backlog or missing
}

// StreamClaim asks for a lease without messages, under which one runner can flush the windows of idle partitions.
type StreamClaim struct {
	QueryID      uuid.UUID   `json:"query_id"`
	PartitionIDs []uuid.UUID `json:"partition_ids"`
	Group        string      `json:"consumer_group"`
	LeaseSeconds int         `json:"lease_seconds,omitempty"` // 0: 30
}

// StreamClaimed is the result of a claim, with the partitions in request order.
type StreamClaimed struct {
	Success      bool              `json:"success"`
	LeaseID      uuid.UUID         `json:"lease_id"`
	LeaseSeconds int               `json:"lease_seconds"`
	NowMillis    int64             `json:"now_ms"` // the database's clock
	Partitions   []StreamPartition `json:"partitions"`
}

// Cycle is one step of a query on one partition: state changes, sink messages and the source ack.
type Cycle struct {
	QueryID, PartitionID uuid.UUID
	Group                string
	State                []StateOp
	Pushes               []TransactionPush
	Ack                  *CycleAck // nil: no lease is checked or changed
	ReleaseLease         bool
}

// Types of a StateOp.
const (
	StateUpsert = "upsert"
	StateDelete = "delete"
)

// StateOp changes one key. The scanner accepts any Type, because an unknown one fails the cycle with status 200.
type StateOp struct {
	Type, Key string
	Value     []byte // JSON; nil unless Type is StateUpsert
}

// CycleAck settles the source messages of a cycle.
type CycleAck struct {
	LeaseID   string
	Completed bool
	Count     int           // messages to pass when the lease is kept
	Delay     time.Duration // delayMs of an ack that does not complete: how long the redelivery waits
}

// CycleResult is the result of a cycle. Without Success nothing was written, and Error says why.
type CycleResult struct {
	Success      bool            `json:"success"`
	Error        string          `json:"error,omitempty"`
	Code         Code            `json:"code,omitempty"`
	QueryID      uuid.UUID       `json:"query_id"`
	PartitionID  uuid.UUID       `json:"partition_id"`
	Queue        *string         `json:"queueName"` // of the source partition
	StateApplied int             `json:"state_ops_applied"`
	Pushes       []SinkResult    `json:"push_results"`
	Ack          *CycleAckResult `json:"ack_result"`
}

// SinkResult describes a cycle's messages for one partition.
type SinkResult struct {
	Queue      string `json:"queue"`
	Partition  string `json:"partition"`
	Status     string `json:"status"`     // queued, or duplicate if every message was stored before
	BaseOffset int64  `json:"baseOffset"` // of the first message stored, or of an original
}

// CycleAckResult describes what a cycle did to the source cursor.
type CycleAckResult struct {
	Success       bool  `json:"success"`
	Count         int64 `json:"count"`
	LeaseReleased bool  `json:"lease_released"`
	DLQ           bool  `json:"dlq"` // SDKs expect the member; a cycle never dead-letters
}
