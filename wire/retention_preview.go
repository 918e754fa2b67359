package wire

// RetentionPreview counts the messages that a queue's retention would delete at once.
type RetentionPreview struct {
	Messages   int64 `json:"messages"`
	Unfinished int64 `json:"unfinished"` // those of them that some group has not completed, or all if there is no group
	Partial    bool  `json:"partial"`    // the counts are lower bounds, because too many partitions have old messages

	// CeilingSeconds is the retention that the plan would add, which the counts include; 0 if it adds none.
	CeilingSeconds int `json:"ceilingSeconds,omitzero"`
}

// QueueStorage says why a queue's messages are still stored. CompletedBytes and HeldBy are estimated from the average
// size of each partition's messages. The bytes of dead letters and timers are not part of RetainedBytes.
type QueueStorage struct {
	RetainedBytes             int64          `json:"retainedBytes"`
	CompletedBytes            int64          `json:"completedBytes"` // that no group holds any more
	DeadLetterBytes           int64          `json:"deadLetterBytes"`
	TimerBytes                int64          `json:"timerBytes"`                // including delayed jobs
	CompletedRetentionSeconds int            `json:"completedRetentionSeconds"` // 0 unless it is in force
	HeldBy                    []GroupStorage `json:"heldBy"`                    // the largest first
	Partial                   bool           `json:"partial"`                   // some partitions, dead letters or timers were left out
}

// GroupStorage is what a group keeps from completed retention: in each partition, its oldest unfinished message and all
// later ones.
type GroupStorage struct {
	Group      string `json:"group"`
	Bytes      int64  `json:"bytes"`
	Messages   int64  `json:"messages"`
	Partitions int64  `json:"partitions"`
}

var retentionPreviewRoutes = []routeSpec{{
	Route: Route{"GET", "/api/v1/resources/queues/:queue/retention-preview", OpPreviewRetention, ClassRead, CostRequest, AccessReadOnly, true, ByQueue, "count the messages that other retention options would delete"},
	flow:  FlowRead, id: "previewRetention", tag: "queues", responses: returns("RetentionPreview"),
	query: []queryParam{
		{name: "retentionEnabled", kind: "boolean"},
		{name: "retentionSeconds", kind: "integer"},
		{name: "completedRetentionSeconds", kind: "integer"},
		{name: "maxWaitTimeSeconds", kind: "integer"},
		{name: "retentionSinkHold", kind: "string"},
		{name: "retentionSinkHoldMaxSeconds", kind: "integer"},
	},
}, {
	Route: Route{"GET", "/api/v1/resources/queues/:queue/storage", OpQueueStorage, ClassRead, CostRequest, AccessReadOnly, true, ByQueue, "which consumer groups hold a queue's bytes"},
	flow:  FlowRead, id: "queueStorage", tag: "queues", responses: returns("QueueStorage"),
}}
