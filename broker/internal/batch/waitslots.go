package batch

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
)

// WaitSlots limits the connections of a broker on which single tenants wait for locks. One tenant gets at most half of them.
type WaitSlots struct{ slots *fair.Bytes[uuid.UUID] }

// minWaitSlots is the smallest limit at which fair.Bytes counts a request of size one.
const minWaitSlots = 4

// NewWaitSlots returns the slots for a connection pool of the given size.
func NewWaitSlots(poolSize int) *WaitSlots {
	return &WaitSlots{fair.NewBytes[uuid.UUID](int64(max(poolSize/4, minWaitSlots)))}
}

// Do calls run in a slot. It returns false if the tenant got none within timeout.
func (s *WaitSlots) Do(tenant uuid.UUID, timeout time.Duration, run func()) bool {
	if !s.slots.Acquire(tenant, 1, timeout, nil) {
		return false
	}
	defer s.slots.Resize(tenant, 1, 0)
	run()
	return true
}
