package wire

import (
	"time"

	"github.com/google/uuid"
)

// Delivery is how a group has fared so far with a message that it has not completed.
type Delivery struct {
	Deliveries     int64      `json:"deliveries"`     // including the current lease
	Failures       int        `json:"failures"`       // acks with the status failed
	LastError      *string    `json:"lastError"`      // the first KiB of the last failure's error
	RetryAt        *time.Time `json:"retryAt"`        // nil unless the partition waits for a retry
	LeaseExpiresAt *time.Time `json:"leaseExpiresAt"` // nil unless it is leased
	Next           bool       `json:"next"`           // the group has completed all earlier messages, so it can be dead-lettered

	// Suspect is as in [JobState].
	Suspect bool `json:"suspect,omitempty"`
	// Paused means that the group is paused on the queue, so no poll gets the message.
	Paused bool `json:"paused,omitempty"`
}

// BlockedPartition is a partition on which a group cannot advance, because the message at Offset has failed, waits for a
// retry or is being redelivered.
type BlockedPartition struct {
	Queue       string    `json:"queue"`
	Partition   string    `json:"partition"`
	PartitionID uuid.UUID `json:"partitionId"`
	Group       string    `json:"consumerGroup"`
	Offset      int64     `json:"offset"`
	Lag         int64     `json:"lagMessages"` // the message and those behind it
	LagSeconds  int64     `json:"lagSeconds"`  // since it was pushed
	Delivery
}

// BlockedPartitions lists the blocked partitions with the most deliveries.
type BlockedPartitions struct {
	Partitions []BlockedPartition `json:"partitions"`
	Total      int64              `json:"total"` // including those beyond the limit
}

// BacklogPoint is the highest backlog that was sampled in the bucket that starts at Bucket.
type BacklogPoint struct {
	Bucket     time.Time `json:"bucket"`
	Pending    int64     `json:"pending"`
	Processing int64     `json:"processing"`
}

// TimerQueue is a queue with pending timers.
type TimerQueue struct {
	Queue  string `json:"queue"`
	Timers int64  `json:"timers"` // counted up to 10,000
	More   bool   `json:"more"`   // it has more than that
}

// SearchPage is one step of a message search. It may have no matches although later steps do.
type SearchPage struct {
	Matches          []SearchMatch `json:"matches"`
	Scanned          int64         `json:"scanned"`          // messages and dead letters, in all steps so far
	Total            int64         `json:"total"`            // of both, when the search began
	Unreadable       int64         `json:"unreadable"`       // of Scanned: corrupt, or encrypted with a key that the broker lacks
	PayloadsSearched bool          `json:"payloadsSearched"` // false for a search by id, and for a caller that may not read payloads
	NextCursor       *string       `json:"nextCursor"`       // nil: the search is complete
}

// SearchMatch is a message that a search found.
type SearchMatch struct {
	ID            uuid.UUID `json:"id"`
	TransactionID string    `json:"transactionId"`
	Queue         string    `json:"queue"`
	Partition     string    `json:"partition"`
	PartitionID   uuid.UUID `json:"partitionId"`
	Offset        int64     `json:"offset"`
	CreatedAt     time.Time `json:"createdAt"`
	Status        string    `json:"status"`            // pending, processing, completed or dead_letter
	Matched       string    `json:"matched"`           // messageId, transactionId or payload
	Excerpt       string    `json:"excerpt,omitempty"` // of the payload, around the match, with JSON escapes decoded
	JobState
}

var diagnosisRoutes = []routeSpec{
	{
		Route: Route{"GET", "/api/v1/messages/search", OpSearchMessages, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "one step of a search by message id, transaction id or payload text"},
		flow:  FlowRead, id: "searchMessages", tag: "search", responses: returns("SearchPage"),
		query: append([]queryParam{
			{name: "q", kind: "string", required: true},
			{name: "in", kind: "any|messageId|transactionId|payload", def: "any"},
			{name: "partition", kind: "string"},
			{name: "limit", kind: "integer", def: 50, clamp: 100},
			{name: "cursor", kind: "string"},
		}, ofTime...),
	},
	{
		Route: Route{"GET", "/api/v1/partitions/:partition/messages/:offset", OpGetMessageAt, ClassRead, CostRequest, AccessReadOnly, true, ByPartition, "one message, by its offset"},
		flow:  FlowRead, id: "getMessageAt", tag: "browse", responses: returns("StoredMessage"),
	},
	{
		Route: Route{"GET", "/api/v1/blocked-partitions", OpBlockedPartitions, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "partitions whose next message keeps failing or being redelivered"},
		flow:  FlowRead, id: "blockedPartitions", tag: "groups", responses: returns("BlockedPartitions"),
		query: []queryParam{{name: "queue", kind: "string"}, {name: "consumerGroup", kind: "string"}, {name: "limit", kind: "integer", def: 100, clamp: 1000}},
	},
	{
		Route: Route{"GET", "/api/v1/analytics/backlog", OpBacklogHistory, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "the backlog over time"},
		flow:  FlowRead, id: "backlogHistory", tag: "analytics", query: ofTime, responses: returns("BacklogHistory"),
	},
	{
		Route: Route{"GET", "/api/v1/resources/timers", OpTimerQueues, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "queues that have pending timers"},
		flow:  FlowRead, feature: FeatureTimers, id: "listTimerQueues", tag: "timers", responses: returns("TimerQueueList"),
	},
}

// MaxPreviewBytes is the longest payload preview that a list of messages or dead letters returns.
const MaxPreviewBytes = 4096

// Producer names the credential behind a message's producerSub.
type Producer struct {
	Kind string `json:"kind" enum:"api_key,user"`
	Name string `json:"name" doc:"The key's name or the member's email address."`
}
