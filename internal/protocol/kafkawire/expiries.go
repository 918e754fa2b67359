package kafkawire

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/protocol/epoch"
)

// ExpiriesRequest makes a cell's usage route list expired groups instead of usage.
type ExpiriesRequest struct {
	Expiries    bool        `json:"expiries"`
	Reported    []uuid.UUID `json:"reported,omitzero"`    // expiries and epochs that are in the audit log
	EpochsSince *time.Time  `json:"epochsSince,omitzero"` // also list the reported epochs that began later
}

// ExpiriesResponse lists the oldest expiries, of all the cell's tenants, and the epochs that no gateway has reported.
type ExpiriesResponse struct {
	Expiries []Expiry      `json:"expiries"`
	Epochs   []epoch.Event `json:"epochs,omitempty"`
}

// Expiry is the deletion of an unused group to make room for a new one.
type Expiry struct {
	ID       uuid.UUID `json:"id"`
	Tenant   uuid.UUID `json:"tenant"`
	Group    string    `json:"group"`
	LastUsed time.Time `json:"lastUsed"`
	At       time.Time `json:"at"`
}
