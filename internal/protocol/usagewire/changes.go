// Package usagewire defines how a gateway asks a cell which tenants' storage has changed.
package usagewire

import "github.com/google/uuid"

// Cursor is a point in the history of a cell's database. Any broker of the cell can continue from it.
type Cursor struct {
	ServerStart int64 `json:"server_start"` // Unix microseconds; differs after a restart, failover or restore
	Transaction int64 `json:"transaction"`  // all earlier transactions had ended
}

// ChangesRequest extends the body of POST /internal/v1/tenants/usage. The first request sends the zero Cursor.
type ChangesRequest struct {
	ChangedSince *Cursor `json:"changed_since"`
}

// Changes lists the tenants whose retained bytes or KV bytes may have changed.
type Changes struct {
	Changed  []uuid.UUID `json:"changed"`
	Complete bool        `json:"complete"` // if false, any tenant may have changed
	Next     Cursor      `json:"next"`
}
