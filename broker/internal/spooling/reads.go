package spooling

import (
	"context"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/store"
)

// Watch returns a db that lets the drain see whose hashes are being read. The drain can then tell a tenant's long load or search from
// commits that are slow for everybody.
func (s *Spool) Watch(db groupcommit.Pusher) groupcommit.Pusher { return watcher{db, s} }

type watcher struct {
	groupcommit.Pusher
	s *Spool
}

func (w watcher) Sidecar(ctx context.Context, read store.SidecarRead, each func(store.SidecarRow)) (store.Watermark, error) {
	w.s.addReads(read.Tenant, 1)
	defer w.s.addReads(read.Tenant, -1)
	return w.Pusher.Sidecar(ctx, read, each)
}

func (s *Spool) addReads(tenant uuid.UUID, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reads[tenant] += n; s.reads[tenant] == 0 {
		delete(s.reads, tenant)
	}
}

func (s *Spool) isReading(tenant uuid.UUID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reads[tenant] > 0
}
