package store

import (
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/wire"
)

// addKeys gives the tenant $1 the keys 1 to $2 in the KV store, in the state of the query and partition $1, and as dead letters.
const addKeys = `
WITH kv AS (
    INSERT INTO queen.kv (tenant_id, version, created_at, updated_at, size, namespace, key, value)
    SELECT $1, 1, now(), now(), 1, $1::uuid::text, n::text::bytea, '1' FROM generate_series(1, $2::integer) n
), state AS (
    INSERT INTO queen.stream_state (query_id, partition_uid, tenant_id, updated_at, bytes, key, value)
    SELECT $1, $1, $1, now(), 1, n::text::bytea, '1' FROM generate_series(1, $2) n)
INSERT INTO queen.log_dlq (id, tenant_id, queue, partition_id, partition_name, consumer_group, offset_, error, retry_count)
SELECT gen_random_uuid(), $1, 'orders', $3, 'p', 'g', n, '', 0 FROM generate_series(1, $2) n`

// PostgreSQL expects one row of a tenant that is missing from its statistics, and then prefers a scan of the tenant's rows to lookups.
func TestListsOfKeysAreLookedUpDespiteOldStatistics(t *testing.T) {
	t.Parallel()
	const rows, wanted = 500, 4
	w := newSingleSessionWorld(t)
	from, to := w.lane("from"), w.lane("to")
	for _, table := range []string{"kv", "stream_state", "log_dlq"} {
		w.exec("ALTER TABLE queen." + table + " SET (autovacuum_enabled = false)")
	}
	w.exec(addKeys, uuid.New(), 4*rows, from.id)
	w.exec("ANALYZE queen.kv, queen.stream_state, queen.log_dlq")
	w.exec(addKeys, w.tenant, rows, from.id)
	var keys []string
	var ids []uuid.UUID
	w.scan("SELECT array_agg(offset_::text), array_agg(id) FROM queen.log_dlq WHERE tenant_id = $1 AND offset_ % $2 = 0",
		[]any{w.tenant, rows / wanted}, &keys, &ids)
	keys = append(keys, keys[0], "absent")

	for _, c := range []struct {
		name  string
		found func() int
	}{
		{"getMany", func() int {
			return len(w.runKV(wire.KVOp{Kind: wire.KVGetMany, Namespace: w.tenant.String(), Keys: keys}).Results[0].Rows)
		}},
		{"stream state", func() int {
			state, _, err := w.store.StreamState(w.ctx, w.tenant, &wire.StateRequest{QueryID: w.tenant, PartitionID: w.tenant, Keys: keys}, 1<<20)
			return len(noError(state, err))
		}},
		{"dead letters", func() int { return len(noError(w.store.LettersByID(w.ctx, w.tenant, ids))) }},
		{"replay", func() int {
			s := w.encoded(to, sizedFrames(wanted, 1), segment.EncodeSplit)
			m := Move{Tenant: w.tenant, Letters: ids, Partition: Partition{ID: to.id}, RawBytes: s.RawBytes, Blob: s.Blob, Hashes: s.Hashes}
			return int(noError(w.store.MoveLetters(w.ctx, &m)).LastOffset) + 1
		}},
	} {
		var found int
		for relation, read := range w.rowsRead(func() { found = c.found() }) {
			if read >= rows/2 {
				t.Errorf("%s: read %d rows of %s for %d keys", c.name, read, relation, wanted)
			}
		}
		if found != wanted {
			t.Errorf("%s: found %d keys, want %d", c.name, found, wanted)
		}
	}
}
