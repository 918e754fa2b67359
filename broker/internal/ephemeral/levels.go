package ephemeral

import (
	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// AddLevels sets a tenant's queues and bytes in levels, if this broker owns them.
func (s *Service) AddLevels(id uuid.UUID, levels map[string]int64) {
	s.mu.RLock()
	t := s.owners[id].local
	s.mu.RUnlock()
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.queues != nil {
		levels[wire.LimitEphemeralQueues] = int64(len(t.queues))
		levels[wire.LimitEphemeralBytes] = max(t.used.payload, t.used.overhead-overheadAllowance)
	}
}
