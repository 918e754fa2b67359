package cell

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/pg"
)

// ErrNoKeyFits means that the database has encrypted payloads, and CheckKeys has found none for which it has the key.
var ErrNoKeyFits = errors.New("no encryption key fits the stored messages")

// samplePartitionsSQL finds partitions that may hold encrypted payloads. The limits bound its work on a large database: it looks at
// the partitions of encrypted queues, and among some others for queues that were once encrypted.
const samplePartitionsSQL = `SELECT p.id FROM (
    (SELECT p.id, p.uid, p.segments, p.sealed FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id
      WHERE q.encryption_enabled LIMIT 10000)
    UNION ALL (SELECT id, uid, segments, sealed FROM (SELECT * FROM queen.log_partitions LIMIT 100000) some_partitions
      WHERE sealed LIMIT 10000)) p
WHERE p.sealed AND (p.segments > 0
    OR EXISTS (SELECT FROM queen.log_dlq d WHERE d.partition_id = p.id OFFSET 0)
    OR EXISTS (SELECT FROM queen.timers t WHERE t.partition_id = p.id OFFSET 0)
    OR EXISTS (SELECT FROM queen.stream_state s WHERE s.partition_uid = p.uid OFFSET 0))
LIMIT 100`

// sampleSQL returns a partition's newest and oldest segment, and one payload of each other kind. Segments are marked with true.
const sampleSQL = `SELECT v.* FROM queen.log_partitions p CROSS JOIN LATERAL (
    (SELECT true, blob FROM queen.log_segments WHERE partition_id = p.id AND base_offset >= p.log_start
      ORDER BY base_offset DESC LIMIT 1)
    UNION ALL (SELECT true, blob FROM queen.log_segments WHERE partition_id = p.id AND base_offset >= p.log_start
      ORDER BY base_offset LIMIT 1)
    UNION ALL (SELECT false, payload FROM queen.log_dlq WHERE partition_id = p.id ORDER BY failed_at DESC LIMIT 1)
    UNION ALL (SELECT false, payload FROM queen.timers WHERE partition_id = p.id LIMIT 1)
    UNION ALL (SELECT false, value FROM queen.stream_state WHERE partition_uid = p.uid LIMIT 1)) v
WHERE p.id = $1`

// CheckKeys returns ErrNoKeyFits if a sample of the database has encrypted payloads, and keys has the key of none. keys may be nil.
func CheckKeys(ctx context.Context, pool *pgxpool.Pool, keys *seal.Ring) error {
	rows, _ := pg.Wrap(pool).Query(ctx, samplePartitionsSQL) // CollectRows reports the error
	partitions, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	if err != nil {
		return fmt.Errorf("find encrypted partitions: %w", err)
	}
	var missing []seal.KeyID
	for _, partition := range partitions {
		used, err := sampleKeys(ctx, pool, partition)
		if err != nil {
			return fmt.Errorf("read encrypted payloads: %w", err)
		}
		for _, id := range used {
			if slices.Contains(keys.IDs(), id) {
				return nil
			}
		}
		missing = append(missing, used...)
	}
	used, err := sampleValueKeys(ctx, pool)
	if err != nil {
		return fmt.Errorf("read encrypted values: %w", err)
	}
	if slices.ContainsFunc(used, func(id seal.KeyID) bool { return slices.Contains(keys.IDs(), id) }) {
		return nil
	}
	missing = append(missing, used...)
	if len(missing) > 0 {
		return fmt.Errorf("%w, which need the key with the id %s", ErrNoKeyFits, missing[0])
	}
	return nil
}

// sampleValuesSQL returns some values of some tenants. Their first 100 bytes name the key.
const sampleValuesSQL = `SELECT coalesce(v.name, ''), substring(v.value FOR 100)
FROM (SELECT tenant_id FROM queen.tenants WHERE encrypts LIMIT 100) t
CROSS JOIN LATERAL (SELECT * FROM queen.stored_values(t.tenant_id) LIMIT 1000) v`

// sampleValueKeys returns the key ids of some KV values, error texts and trace data.
func sampleValueKeys(ctx context.Context, pool *pgxpool.Pool) (used []seal.KeyID, err error) {
	var name, stored []byte
	rows, _ := pg.Wrap(pool).Query(ctx, sampleValuesSQL) // ForEachRow reports the error
	_, err = pgx.ForEachRow(rows, []any{&name, &stored}, func() error {
		v := seal.Value{KVName: string(name), Stored: stored}
		if id, ok := v.Key(); ok {
			used = append(used, id)
		}
		return nil
	})
	return used, err
}

// sampleKeys returns the key ids of some of a partition's payloads.
func sampleKeys(ctx context.Context, pool *pgxpool.Pool, partition int64) (used []seal.KeyID, err error) {
	note := func(payload []byte) {
		if id, ok := seal.KeyOf(payload); ok {
			used = append(used, id)
		}
	}
	var isSegment bool
	var data []byte
	rows, _ := pg.Wrap(pool).Query(ctx, sampleSQL, partition) // ForEachRow reports the error
	_, err = pgx.ForEachRow(rows, []any{&isSegment, &data}, func() error {
		if !isSegment {
			note(data)
			return nil
		}
		for _, f := range framesOf(data) {
			if f.Encrypted {
				note(f.Payload)
			}
		}
		return nil
	})
	return used, err
}

// framesOf returns the messages of a segment. A corrupt one has none: that is no matter of keys, and pops report it.
func framesOf(blob []byte) (frames []segment.Frame) {
	messages, err := segment.Open(blob)
	if err != nil {
		return nil
	}
	for i := range messages.Len() {
		frames = append(frames, messages.Frame(i))
	}
	return frames
}

// UsesEncryption reports whether a tenant encrypts, or may hold payloads from when it did. It may read all partitions.
func UsesEncryption(ctx context.Context, pool *pgxpool.Pool) (used bool, err error) {
	const query = `SELECT EXISTS (SELECT FROM queen.tenants WHERE encrypts) OR EXISTS (SELECT FROM queen.log_partitions WHERE sealed)`
	err = pg.Wrap(pool).QueryRow(ctx, query).Scan(&used)
	return used, err
}
