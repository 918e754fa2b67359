package usage

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
)

// saveTimeout bounds one round of saves.
const saveTimeout = 2 * time.Second

// BlockStore keeps plans.Cluster.StorageBlockLimit: it is the control database.
type BlockStore interface {
	SaveStorageBlock(ctx context.Context, cluster uuid.UUID, limit *int64) error
}

// BlockSaver saves the storage blocks that measurements set and release. The limiter never waits for that, so pushes are blocked and
// resume while the control database is down. It is safe for concurrent use.
type BlockSaver struct {
	log      *slog.Logger
	measurer quota.Measurer
	store    BlockStore
	wake     chan struct{}

	mu      sync.Mutex
	unsaved map[uuid.UUID]*int64
}

// NewBlockSaver returns a saver that sees the results of measurer. If store is nil, it saves nothing.
func NewBlockSaver(log *slog.Logger, measurer quota.Measurer, store BlockStore) *BlockSaver {
	return &BlockSaver{log: log, measurer: measurer, store: store, wake: make(chan struct{}, 1), unsaved: map[uuid.UUID]*int64{}}
}

// Measure implements quota.Measurer.
func (s *BlockSaver) Measure(ctx context.Context, c *plans.Cluster) (quota.Usage, error) {
	u, err := s.measurer.Measure(ctx, c)
	if err == nil {
		s.note(*c, u.RetainedBytes)
	}
	return u, err
}

// note queues a save if a measurement changes the cluster's block.
func (s *BlockSaver) note(c plans.Cluster, retainedBytes int64) {
	if s.store == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if limit, ok := s.unsaved[c.ID]; ok {
		c.StorageBlockLimit = limit
	}
	blocks := quota.BlocksPushes(&c, retainedBytes)
	switch {
	case blocks && !c.StorageBlocked():
		s.unsaved[c.ID] = c.Limits.MaxRetainedBytes
	case !blocks && c.StorageBlockLimit != nil:
		s.unsaved[c.ID] = nil
	default:
		return
	}
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Run saves until ctx ends, and then once more. It repeats a failed save after the pause retry.
func (s *BlockSaver) Run(ctx context.Context, retry time.Duration) error {
	var retryAt <-chan time.Time
	for ctx.Err() == nil {
		select {
		case <-s.wake:
		case <-retryAt:
		case <-ctx.Done():
		}
		if err := s.save(context.WithoutCancel(ctx)); err != nil {
			s.log.Warn("cannot save a storage block; will retry", "err", err)
			retryAt = time.After(retry)
		}
	}
	return nil
}

// save stops at the first error.
func (s *BlockSaver) save(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	s.mu.Lock()
	unsaved := maps.Clone(s.unsaved)
	s.mu.Unlock()
	for id, limit := range unsaved {
		if err := s.store.SaveStorageBlock(ctx, id, limit); err != nil {
			return err
		}
		s.mu.Lock()
		if s.unsaved[id] == limit { // otherwise a later measurement has changed it
			delete(s.unsaved, id)
		}
		s.mu.Unlock()
	}
	return nil
}
