package recovery

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// dayOfHashes is a day of the 200 messages a second that the plan pro allows.
const dayOfHashes = 200 * 86_400

// seedHashes gives the Go worker's unordered queue a window of a day, full of own ids whose messages were removed. It returns when
// they are indexed, as they would be had they been pushed.
func (r *run) seedHashes(ctx context.Context) error {
	const queue, perRow = "go", 100
	if err := r.call(ctx, "/configure", object{"queue": queue, "options": object{"dedupWindowSeconds": 86_400}}, new(any)); err != nil {
		return err
	}
	db := r.lab.Current()
	_, err := db.Query(ctx, `WITH p AS (
	INSERT INTO queen.log_partitions (queue_id, name, last_offset, log_start, last_created_at, oldest_txn_at)
	SELECT id, $2, $3::bigint - 1, $3, now(), now() - interval '23 hours' FROM queen.queues WHERE name = $1
	ON CONFLICT (queue_id, name) DO UPDATE
	SET last_offset = excluded.last_offset, log_start = excluded.log_start, last_created_at = now(), oldest_txn_at = excluded.oldest_txn_at RETURNING id
), t AS (
	INSERT INTO queen.log_txns (partition_id, base_offset, end_offset, created_at, hashes, id_ranges)
	SELECT p.id, n, n + $4 - 1, now() - interval '23 hours' * (1 - n::float8 / $3),
		(SELECT string_agg(int8send(hashint8extended(i, 0)) || int8send(i), '') FROM generate_series(n, n + $4 - 1) i), '\x00'
	FROM p, generate_series(0, $3 - 1, $4::bigint) n
) SELECT id::text FROM p`, queue, defaultPartition, dayOfHashes, perRow)
	if err != nil {
		return fmt.Errorf("seed the hashes: %w", err)
	}
	r.firstOffsets = map[partition]int64{{queue, defaultPartition}: dayOfHashes}
	if found, err := db.Query(ctx, "SELECT (to_regclass('queen.dedup_runs') IS NOT NULL)::text"); found != "true" {
		return err // a release without the index
	}
	r.push(ctx, queue, 1, 0) // its load starts the indexing
	ctx, cancel := context.WithTimeout(ctx, 5*patience)
	defer cancel()
	for indexed := ""; indexed != "true"; sleep(ctx, time.Second) {
		indexed, err = db.Query(ctx, `SELECT coalesce(max(end_offset) >= $1::bigint - 4096 AND bool_and(state = 'ready'), false)::text FROM queen.dedup_runs`, dayOfHashes)
		if err != nil {
			return errors.Join(errors.New("the hashes were not indexed"), err)
		}
	}
	return nil
}

// restart stops PostgreSQL for five seconds, which empties the brokers' caches.
func (r *run) restart(ctx context.Context) error { return stopFor(ctx, r.lab.Primary, 5*time.Second) }
