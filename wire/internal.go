package wire

import (
	"time"

	"github.com/google/uuid"
)

// MaxUsageTenants bounds one question about usage.
const MaxUsageTenants = 10_000

// UsageQuestion is the body of POST /internal/v1/tenants/usage: the tenants a gateway wants to know about.
type UsageQuestion struct {
	Tenants []uuid.UUID `json:"tenants"`
}

// UsageAnswer answers it; tenants the broker knows nothing of may be left out.
type UsageAnswer struct {
	Tenants []TenantUsage `json:"tenants"`

	Redrives []RedriveUsage `json:"redrives,omitzero"` // those that run or are not fully billed
}

// TenantUsage is what a tenant occupies, as of ComputedAt on the database's clock.
type TenantUsage struct {
	Tenant        uuid.UUID `json:"tenant"`
	RetainedBytes int64     `json:"retained_bytes"` // what the storage limit counts
	Queues        int64     `json:"queues"`
	ComputedAt    time.Time `json:"computed_at"`
	KVBytes       int64     `json:"kv_bytes,omitzero"` // only with MeterQuestion.Meter
}

// MeterQuestion extends UsageQuestion by what only billing needs.
type MeterQuestion struct {
	Tenants []uuid.UUID `json:"tenants"`
	Meter   bool        `json:"meter"`

	Billed []RedriveUsage `json:"billed,omitzero"` // confirms that Moved is in the control database
}

// RedriveUsage is the progress of a redrive that is billed for it, in messages.
type RedriveUsage struct {
	ID        uuid.UUID `json:"id"`
	Tenant    uuid.UUID `json:"tenant"`
	Key       uuid.UUID `json:"key"` // the nil UUID for a token
	Moved     int64     `json:"moved"`
	Billed    int64     `json:"billed"`
	Remaining int64     `json:"remaining"`     // 0 once it has ended
	Stop      bool      `json:"stop,omitzero"` // from the gateway: the monthly quota is used up
}

// NamesPage answers GET /internal/v1/tenants/:tenant/names?limit=&after_queue=&after_partition=: the tenant's queues
// and partitions, in their order. With More the next page begins after the last name.
type NamesPage struct {
	Names []QueuePartition `json:"names"`
	More  bool             `json:"more"`

	// Idle replaces the names if the query has idle_over=N. For each queue of more than N partitions, it counts those that
	// the plan's limit ignores.
	Idle map[string]int64 `json:"idle,omitempty"`
}

// QueuePartition names a partition, or with Partition "" a queue.
type QueuePartition struct {
	Queue     string `json:"queue"`
	Partition string `json:"partition"`
}

// WipeAnswer answers POST /internal/v1/tenants/:tenant/wipe: a few steps of the removal of a tenant were taken. Call again
// until Done.
type WipeAnswer struct {
	Rows          int64  `json:"rows"`           // removed by this call
	What          string `json:"what"`           // where it stands: redrives, dead letters, partitions, queues, log, …
	Done          bool   `json:"done"`           // nothing of the tenant is left
	Queues        int64  `json:"queues"`         // that are left
	RetainedBytes int64  `json:"retained_bytes"` // that are left
}
