package wire

import (
	"time"

	"github.com/google/uuid"
)

// Finding is a current problem of a cluster, as an operator sees it.
type Finding struct {
	ID         string     `json:"id" doc:"The finding_id of events. It is unique within the cluster."`
	ClusterID  uuid.UUID  `json:"cluster_id"`
	Cluster    string     `json:"cluster"`
	Tenant     string     `json:"tenant"`
	Kind       string     `json:"kind"`
	Severity   string     `json:"severity" enum:"critical,warning"`
	Text       string     `json:"text"`
	Queue      string     `json:"queue,omitzero"`
	Group      string     `json:"group,omitzero"`
	Limit      string     `json:"limit,omitzero" doc:"The name of the limit that it is about."`
	LastSeenAt *time.Time `json:"last_seen_at,omitzero" doc:"For refusals and request warnings: the time of the latest."`
	Link       string     `json:"link" doc:"The path of the dashboard page on which the problem can be fixed."`
}

// QueueBacklog is the unfinished work in one queue of a cluster.
type QueueBacklog struct {
	ClusterID     uuid.UUID `json:"cluster_id"`
	Cluster       string    `json:"cluster"`
	Tenant        string    `json:"tenant"`
	Queue         string    `json:"queue"`
	Pending       int64     `json:"pending" doc:"Messages that the slowest group has not finished, or all if no group reads the queue."`
	Delayed       int64     `json:"delayed"`
	DeadLetters   int64     `json:"dead_letters"`
	OldestSeconds int64     `json:"oldest_seconds" doc:"The age of the oldest pending message when it was measured."`
	OldestGroup   string    `json:"oldest_group,omitzero" doc:"The group that has not finished that message."`
	MeasuredAt    time.Time `json:"measured_at"`
}
