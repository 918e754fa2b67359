package schedule

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/wire"
)

const reencryptPage = 200 // rows

// payloadName binds an encrypted payload to its row.
func payloadName(cluster uuid.UUID, name string) string { return cluster.String() + "/" + name }

func (s *Service) decrypt(cluster uuid.UUID, name string, encrypted []byte) ([]byte, error) {
	payload, _, err := s.keys.Decrypt(payloadName(cluster, name), encrypted)
	if err != nil {
		s.log.Error("cannot decrypt a schedule's payload; check acme.storage_keys", "cluster", cluster, "schedule", name)
		return nil, wire.Errorf(wire.Internal, "cannot decrypt the payload: save the schedule again, or ask the operator to restore the storage key")
	}
	return payload, nil
}

// reencrypt moves the payloads that are stored under older storage keys to the first one. It retries until it has seen
// them all, or ctx ends.
func (s *Service) reencrypt(ctx context.Context) {
	var after rowKey
	for {
		more, err := s.reencryptAfter(ctx, &after)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil && !more:
			if len(s.keys) > 1 {
				s.log.Info("schedules are re-encrypted with the first storage key")
			}
			return
		case err != nil:
			s.log.Warn("cannot re-encrypt the payloads of schedules; will retry", "err", err)
			wait.Sleep(ctx, time.Minute)
		}
	}
}

type rowKey struct {
	cluster uuid.UUID
	name    string
}

// reencryptAfter handles one page, and moves after to its end.
func (s *Service) reencryptAfter(ctx context.Context, after *rowKey) (more bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	var (
		row       rowKey
		encrypted []byte
		updates   pgx.Batch
	)
	rows, _ := s.pool.Query(ctx, `SELECT cluster_id, name, payload FROM queengate.schedules
		WHERE (cluster_id, name) > ($1, $2) AND key_id <> $3 ORDER BY cluster_id, name LIMIT $4`,
		after.cluster, after.name, s.keyID, reencryptPage) // ForEachRow reports the error
	read, err := pgx.ForEachRow(rows, []any{&row.cluster, &row.name, &encrypted}, func() error {
		if payload, err := s.decrypt(row.cluster, row.name, encrypted); err == nil {
			updates.Queue("UPDATE queengate.schedules SET payload = $4, key_id = $5 WHERE cluster_id = $1 AND name = $2 AND payload = $3",
				row.cluster, row.name, encrypted, s.keys.Encrypt(payloadName(row.cluster, row.name), payload), s.keyID)
		}
		return nil
	})
	if err == nil {
		err = s.pool.ExecBatch(ctx, &updates)
	}
	if err == nil {
		*after = row
	}
	return read.RowsAffected() == reencryptPage, err
}
