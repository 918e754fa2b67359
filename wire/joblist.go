package wire

import (
	"time"

	"github.com/google/uuid"
)

// The states of a job. The first five can be listed and counted.
const (
	JobStateDelayed   = "delayed"  // a pending timer; it has no offset yet and belongs to all groups
	JobStateWaiting   = "waiting"  // never delivered
	JobStateRunning   = "running"  // under a live lease
	JobStateRetrying  = "retrying" // delivered before, and waiting to be delivered again
	JobStateDead      = "dead"     // a dead letter
	JobStateReplayed  = "replayed" // its dead letter was replayed as a new message
	JobStateCancelled = "cancelled"
	JobStateCompleted = "completed" // the group has passed it: acknowledged, skipped or dropped, or its dead letter was deleted
)

// JobState is how far a consumer group has come with a message.
type JobState struct {
	State        string     `json:"state"`
	Group        *string    `json:"consumerGroup"` // nil for a message that is merely waiting or completed
	Attempts     int64      `json:"attempts"`      // deliveries; a dead letter remembers only those that failed
	Failures     int64      `json:"failures"`
	LastError    *string    `json:"lastError"`
	RetryAt      *time.Time `json:"retryAt"` // nil for a retry that is due
	DeadLetterID *uuid.UUID `json:"deadLetterId"`
	FailedAt     *time.Time `json:"failedAt"` // when it became a dead letter
	Replay       *JobReplay `json:"replay,omitempty"`

	// Suspect says that the job's leases have expired repeatedly, so it waits for its turn among such jobs. It is false while
	// the job runs.
	Suspect bool `json:"suspect,omitempty"`

	// Only a delayed job has these.
	DeliverAt *time.Time `json:"deliverAt,omitempty"`
	TimerKey  string     `json:"timerKey,omitempty"`
}

// JobReplay is the latest replay of a message's dead letter.
type JobReplay struct {
	Group      string    `json:"consumerGroup"` // whose dead letter it was, which may not be the group that has fared worst
	ReplayedAt time.Time `json:"replayedAt"`
	Copy       *JobCopy  `json:"copy"` // nil if its partition was deleted, or is outside the queue that the request names
}

// JobCopy is the message that a replay created or, if that was replayed too, the last copy.
type JobCopy struct {
	Queue         string    `json:"queue"`
	Partition     string    `json:"partition"`
	PartitionID   uuid.UUID `json:"partitionId"`
	Offset        int64     `json:"offset"`
	TransactionID string    `json:"transactionId"`
	State         string    `json:"state"`
}

// JobCounts counts a group's jobs in a queue.
type JobCounts struct {
	Waiting  int64 `json:"waiting"`
	Running  int64 `json:"running"`
	Retrying int64 `json:"retrying"`
	Dead     int64 `json:"dead"`    // counted up to 100,000
	Delayed  int64 `json:"delayed"` // likewise
}

// JobWait is a queue option or a hold that keeps a group from getting its due jobs.
type JobWait struct {
	Reason     string     `json:"reason"`     // rateLimit, maxLeases or hold
	Limit      string     `json:"limit"`      // the option's value; "" for a hold
	Partitions int64      `json:"partitions"` // how many are at the limit
	Until      *time.Time `json:"until"`      // when the first of them may deliver again; nil for maxLeases
}

var jobListRoutes = []routeSpec{{
	Route: Route{"GET", "/api/v1/jobs", OpListJobs, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "a group's delayed, waiting, running, retrying or dead jobs, with their counts"},
	flow:  FlowRead, id: "listJobs", tag: "browse", responses: returns("JobPage"),
	query: []queryParam{
		{name: "queue", kind: "string", required: true},
		{name: "consumerGroup", kind: "string"},
		{name: "state", kind: "waiting|running|retrying|dead|delayed", def: JobStateWaiting},
		{name: "partition", kind: "string"},
		{name: "limit", kind: "integer", def: 100, clamp: 1000},
		{name: "cursor", kind: "string"},
		{name: "counts", kind: "boolean", def: true},
		previewParam,
	},
}}
