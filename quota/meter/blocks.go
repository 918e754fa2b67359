package meter

import (
	"context"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
)

const sqlSaveStorageBlock = `SELECT queengate.save_storage_block($1, $2)`

// SaveStorageBlock stores plans.Cluster.StorageBlockLimit. It ignores a cluster that does not exist. One commit.
func (s *Store) SaveStorageBlock(ctx context.Context, cluster uuid.UUID, limit *int64) error {
	_, err := s.pool.Exec(ctx, sqlSaveStorageBlock, cluster, limit)
	return pg.Error("save storage block", err)
}
