package cell

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/pg"
)

// discardedPayload replaces the payload of a message whose key is lost. The message stays, because offsets have no gaps.
const discardedPayload = `{"discarded":"the encryption key was lost"}`

// Unreadable counts the payloads of one queue whose key is missing.
type Unreadable struct {
	Tenant uuid.UUID
	Queue  string

	Messages, DeadLetters, Timers, StreamStates int64
}

const (
	sealedPartitionsSQL = `SELECT q.tenant_id, q.name, p.id FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
WHERE p.sealed ORDER BY 1, 2`
	segmentsSQL = `SELECT s.base_offset, s.blob FROM queen.log_segments s JOIN queen.log_partitions p ON p.id = s.partition_id
WHERE p.id = $1 AND s.base_offset >= greatest(p.log_start, $2) ORDER BY s.base_offset LIMIT 16`
	// A segment's raw_bytes must cover its payloads, so it grows by $4.
	rewriteSegmentSQL = `WITH grown AS (
    UPDATE queen.log_partitions SET retained_bytes = retained_bytes + $4 WHERE id = $1 AND log_start <= $2 RETURNING id
), rewritten AS (
    UPDATE queen.log_segments s SET blob = $3, raw_bytes = raw_bytes + $4 FROM grown WHERE s.partition_id = grown.id AND s.base_offset = $2
)
INSERT INTO queen.retained_ledger (tenant_id, bytes) SELECT $5, $4 FROM grown WHERE $4 > 0`

	// lacksKey is true for an envelope whose key id is not in $2. It needs the name of the column.
	lacksKey = `substring(%[1]s FOR 1) = '\x01' AND substring(%[1]s FROM 2 FOR 8) <> ALL ($2)`
)

var (
	lettersSQL = `FROM queen.log_dlq WHERE partition_id = $1 AND ` + fmt.Sprintf(lacksKey, "payload")
	timersSQL  = `FROM queen.timers WHERE partition_id = $1 AND ` + fmt.Sprintf(lacksKey, "payload")
	statesSQL  = `FROM queen.stream_state WHERE partition_uid = (SELECT uid FROM queen.log_partitions WHERE id = $1) AND ` +
		fmt.Sprintf(lacksKey, "value")
)

// FindUnreadable reads all encrypted payloads, and counts those whose key is not in keys. With discard it also replaces the
// payloads of such messages, and deletes such dead letters, timers and stream states. It can be repeated after an error.
func FindUnreadable(ctx context.Context, pool *pgxpool.Pool, keys *seal.Ring, discard bool) (found []Unreadable, err error) {
	rows, _ := pool.Query(ctx, sealedPartitionsSQL) // CollectRows reports the error
	partitions, err := pgx.CollectRows(rows, pgx.RowToStructByPos[seal.Place])
	if err != nil {
		return nil, fmt.Errorf("list encrypted partitions: %w", err)
	}
	s := &keyScan{pool: pool, keys: keys.IDs(), discard: discard}
	for _, at := range partitions {
		if n := len(found); n == 0 || found[n-1].Tenant != at.Tenant || found[n-1].Queue != at.Queue {
			found = append(found, Unreadable{Tenant: at.Tenant, Queue: at.Queue})
		}
		counts := &found[len(found)-1]
		if err = s.scanSegments(ctx, at, counts); err == nil {
			err = s.scanRows(ctx, at, counts)
		}
		if err != nil {
			return nil, fmt.Errorf("queue %q of %s: %w", at.Queue, at.Tenant, err)
		}
	}
	return slices.DeleteFunc(found, func(u Unreadable) bool { return u == Unreadable{Tenant: u.Tenant, Queue: u.Queue} }), nil
}

// discardedError replaces an error text whose key is lost.
const discardedError = "(the encryption key of this error was lost)"

// FindUnreadableValues counts the KV values, error texts and trace data whose key is not in keys. With discard it also deletes such KV
// values, and replaces the others by a notice.
func FindUnreadableValues(ctx context.Context, pool *pgxpool.Pool, keys *seal.Ring, discard bool) ([]ValueCounts, error) {
	known := keys.IDs()
	return rewriteValues(ctx, pool, discard, func(v *storedValue) ([]byte, bool, error) {
		id, sealed := v.Key()
		lost := sealed && !slices.Contains(known, id)
		switch v.source {
		case sourceKV:
			return nil, lost, nil
		case sourceTraces:
			return []byte(discardedPayload), lost, nil
		}
		return []byte(discardedError), lost, nil
	})
}

type keyScan struct {
	pool    *pgxpool.Pool
	keys    []seal.KeyID
	discard bool
}

func (s *keyScan) scanSegments(ctx context.Context, at seal.Place, counts *Unreadable) error {
	for from := int64(0); ; {
		rows, _ := s.pool.Query(ctx, segmentsSQL, at.Partition, from) // CollectRows reports the error
		segments, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct {
			Base int64
			Blob []byte
		}])
		if err != nil || len(segments) == 0 {
			return err
		}
		for _, stored := range segments {
			from = stored.Base + 1
			frames := framesOf(stored.Blob)
			replaced, growth := s.replaceUnreadable(frames)
			counts.Messages += replaced
			if replaced == 0 || !s.discard {
				continue
			}
			if _, err := s.pool.Exec(ctx, rewriteSegmentSQL, at.Partition, stored.Base, segment.Encode(nil, frames), growth, at.Tenant); err != nil {
				return err
			}
		}
	}
}

// replaceUnreadable returns the number of payloads that it has replaced, and by how many bytes the longer ones have grown.
func (s *keyScan) replaceUnreadable(frames []segment.Frame) (replaced, growth int64) {
	for i := range frames {
		f := &frames[i]
		if id, ok := seal.KeyOf(f.Payload); f.Encrypted && ok && !slices.Contains(s.keys, id) {
			replaced++
			growth += int64(max(0, len(discardedPayload)-(len(f.Payload)-seal.Overhead)))
			f.Payload = []byte(discardedPayload)
			f.Encrypted = false
		}
	}
	return replaced, growth
}

// scanRows handles the payloads that are stored outside segments.
func (s *keyScan) scanRows(ctx context.Context, at seal.Place, counts *Unreadable) error {
	keys := [][]byte{}
	for _, id := range s.keys {
		keys = append(keys, id[:])
	}
	var letters, timers, states int64
	query := `SELECT (SELECT count(*) ` + lettersSQL + `), (SELECT count(*) ` + timersSQL + `), (SELECT count(*) ` + statesSQL + `)`
	if err := s.pool.QueryRow(ctx, query, at.Partition, keys).Scan(&letters, &timers, &states); err != nil {
		return err
	}
	counts.DeadLetters += letters
	counts.Timers += timers
	counts.StreamStates += states
	if letters+timers+states == 0 || !s.discard {
		return nil
	}
	return pg.Tx(ctx, s.pool, func(tx pgx.Tx) error {
		var b pgx.Batch
		b.Queue(`SELECT queen.lock_timers($1)`, at.Tenant)
		b.Queue(`SELECT queen.delete_timers($3, array_agg(ctid)) `+timersSQL+` HAVING count(*) > 0`, at.Partition, keys, at.Tenant)
		b.Queue(`DELETE `+lettersSQL, at.Partition, keys)
		b.Queue(`WITH gone AS (DELETE `+statesSQL+` RETURNING tenant_id, bytes)
			INSERT INTO queen.retained_ledger (tenant_id, bytes) SELECT tenant_id, -sum(bytes) FROM gone GROUP BY 1`, at.Partition, keys)
		return tx.SendBatch(ctx, &b).Close()
	})
}
