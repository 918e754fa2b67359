package wire

import (
	"time"

	"github.com/google/uuid"
)

// Activity says which clusters and cells are busy, and whose requests are refused.
type Activity struct {
	From       time.Time         `json:"from" doc:"Start of the window, rounded down to a minute or an hour."`
	To         time.Time         `json:"to" doc:"When the figures were computed."`
	ByTraffic  []ClusterActivity `json:"by_traffic" doc:"The ten clusters with the most requests and messages."`
	ByStorage  []ClusterActivity `json:"by_storage" doc:"The ten that store the most."`
	ByRefusals []ClusterActivity `json:"by_refusals" doc:"The ten with the most refused requests."`
	Cells      []CellActivity    `json:"cells" doc:"All cells, ordered by slug."`
	Points     []ActivityPoint   `json:"points,omitempty" doc:"If asked for: the requests of all clusters by minute, or by hour for 24h."`
}

// ActivityPoint counts the requests of one minute or hour. The last point of an Activity is still growing.
type ActivityPoint struct {
	At       time.Time `json:"at" doc:"Start of the minute or hour."`
	Requests int64     `json:"requests" doc:"Served requests."`
	Refusals int64     `json:"refusals" doc:"Refused requests."`
}

// Traffic holds the totals of a window.
type Traffic struct {
	Requests     int64 `json:"requests" doc:"Served requests."`
	Refusals     int64 `json:"refusals" doc:"Refused requests. They are not sampled."`
	Stored       int64 `json:"messages_stored"`
	Delivered    int64 `json:"messages_delivered"`
	BytesIn      int64 `json:"bytes_in"`
	BytesOut     int64 `json:"bytes_out"`
	StorageBytes int64 `json:"storage_bytes" doc:"The highest sample of retained bytes plus that of KV bytes."`
}

// ClusterActivity is one cluster's part of an Activity.
type ClusterActivity struct {
	ClusterID uuid.UUID `json:"cluster_id"`
	Cluster   string    `json:"cluster"`
	Tenant    string    `json:"tenant"`
	Plan      string    `json:"plan"`
	Cell      string    `json:"cell"`
	Traffic
	Cause *RefusalCause `json:"cause,omitzero" doc:"Only in by_refusals: the most frequent cause among the cluster's last 100 kept refusals."`
}

// RefusalCause is a reason for which requests were refused.
type RefusalCause struct {
	Code   Code      `json:"code"`
	Limit  string    `json:"limit,omitzero" doc:"The name of the limit, if one was the cause."`
	LastAt time.Time `json:"last_at"`
}

// CellActivity is the sum over the clusters that are now on a cell.
type CellActivity struct {
	Cell   string `json:"cell"`
	Status string `json:"status"`
	Traffic
	Maintenance *CellMaintenance `json:"maintenance,omitzero" doc:"Absent if the cell is dead or did not respond."`
}
