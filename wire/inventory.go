package wire

import "github.com/google/uuid"

// TenantInventory answers GET /internal/v1/tenants?after=: the broker tenants that a cell has data of or has deleted, by id.
// With More, the next page begins after the last id.
type TenantInventory struct {
	Tenants []StoredTenant `json:"tenants"`
	More    bool           `json:"more"`
}

// StoredTenant is what a cell knows of one broker tenant.
type StoredTenant struct {
	ID            uuid.UUID `json:"id"`
	Closed        bool      `json:"closed"` // its deletion has begun, and it can never store anything again
	HasData       bool      `json:"has_data"`
	RetainedBytes int64     `json:"retained_bytes"`
	Queues        []string  `json:"queues"` // the first three names, by which its owner can be recognised
}
