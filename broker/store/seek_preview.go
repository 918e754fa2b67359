package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// previewSeek finds each position as queen.seek_group does. A group skips the copies that were replayed for other groups.
var previewSeek = statement(`WITH target AS MATERIALIZED (
    SELECT p.id, p.last_offset, p.last_replay,
           CASE WHEN $5::timestamptz IS NULL THEN p.last_offset ELSE queen.offset_before(p.id, $5) END AS committed
      FROM (SELECT p.id, p.last_offset, p.last_replay FROM queen.log_partitions p
             WHERE p.queue_id = (SELECT q.id FROM queen.queues q WHERE q.tenant_id = $1 AND q.id = $2)
               AND ($4::text IS NULL OR p.name = $4)
             LIMIT $6) p
)
SELECT coalesce(sum(t.last_offset - t.committed - CASE WHEN t.last_replay > t.committed
                    THEN queen.count_skipped(t.id, $3, t.committed + 1, t.last_replay) ELSE 0 END), 0)::bigint,
       count(*), count(*) = $6, coalesce($5 > now(), false)
  FROM target t`)

// PreviewSeek counts what a group would have to read after a Seek with the same arguments. One read, no lock.
func (s *Store) PreviewSeek(ctx context.Context, q *Queue, group, partition string, to wire.Seek) (p wire.SeekPreview, err error) {
	from := &to.At
	if to.ToEnd {
		from = nil
	}
	args := []any{q.Tenant, q.ID, group, orNull(partition), from, previewPartitions}
	_, err = s.queryIn(ctx, q.Incarnation, "preview seek", previewSeek, args, func(rows pgx.Rows) error {
		return rows.Scan(&p.Backlog, &p.Partitions, &p.Partial, &p.Future)
	})
	return p, err
}
