package rehearsal

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
)

const (
	partitions = `queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id`
	// Segments below log_start wait for their deletion.
	liveSegment = `s.partition_id = p.id AND s.end_offset >= p.log_start`
	segmentsSQL = `SELECT q.tenant_id, q.name, p.id, s.end_offset - s.base_offset + 1, s.blob FROM ` + partitions + ` JOIN queen.log_segments s ON ` + liveSegment
	// A cluster that is being moved or deleted may lack segments.
	partitionsSQL = `SELECT q.tenant_id, q.name, p.segments - (SELECT count(*) FROM queen.log_segments s WHERE ` + liveSegment + `) FROM ` + partitions + `
WHERE q.tenant_id NOT IN (SELECT tenant FROM queen.fences WHERE state <> 'active' UNION ALL SELECT tenant FROM queen.closed_tenants)`
)

// payloads are stored outside segments. Each query returns the seal.Place, the id that a payload is bound to, and the payload.
var payloads = []struct{ what, query string }{
	{"dead letters", `SELECT tenant_id, queue, partition_id, convert_to(transaction_id, 'UTF8'), payload FROM queen.log_dlq`},
	{"timers and delayed jobs", `SELECT tenant_id, queue, partition_id, convert_to(txn, 'UTF8'), payload FROM queen.timers`},
	{"stream states", `SELECT q.tenant_id, q.name, p.id, decode('00', 'hex') || uuid_send(s.query_id) || s.key, s.value
		FROM ` + partitions + ` JOIN queen.stream_state s ON s.partition_uid = p.uid`},
}

// valuesSQL returns the encrypted values besides payloads, with their table in the place of a queue.
const valuesSQL = `SELECT t.tenant_id, v.source, coalesce(v.name, ''), v.value
FROM queen.tenants t CROSS JOIN LATERAL queen.stored_values(t.tenant_id) v WHERE t.encrypts`

// checkMessages decodes and decrypts everything that a cell could deliver.
func checkMessages(ctx context.Context, r *report, subject string, db *pgxpool.Pool, keys *seal.Ring) {
	var (
		t        tally
		at       seal.Place
		count    int64
		id, data []byte
	)
	fail := func(n int64, err error) { t.fail(n, fmt.Sprintf("in queue %q of %s", at.Queue, at.Tenant), err) }
	decrypt := func(id string, envelope []byte) {
		if _, err := keys.Open(nil, &at, id, envelope); errors.Is(err, seal.ErrKey) {
			key, _ := seal.KeyOf(envelope)
			fail(1, fmt.Errorf("the encryption key %s is missing", key))
		} else if err != nil {
			fail(1, err)
		}
	}
	scan := func(what, query string, columns []any, check func()) {
		t = tally{}
		rows, _ := db.Query(ctx, query) // ForEachRow reports the error
		_, err := pgx.ForEachRow(rows, append([]any{&at.Tenant, &at.Queue}, columns...), func() error { check(); return nil })
		fact, err := t.result(what, err)
		r.add(subject, fact, err)
	}

	scan("partitions", partitionsSQL, []any{&count}, func() {
		if t.read++; count > 0 {
			fail(1, fmt.Errorf("missing segments: %d", count))
		}
	})
	scan("messages", segmentsSQL, []any{&at.Partition, &count, &data}, func() {
		t.read += count
		messages, err := segment.Open(data)
		if err == nil && int64(messages.Len()) != count {
			err = fmt.Errorf("a segment has %d messages for %d offsets", messages.Len(), count)
		}
		if err != nil {
			fail(count, err)
			return
		}
		for i := range messages.Len() {
			if f := messages.Frame(i); f.Encrypted {
				decrypt(f.TransactionID, f.Payload)
			}
		}
	})
	for _, kind := range payloads {
		scan(kind.what, kind.query, []any{&at.Partition, &id, &data}, func() {
			if t.read++; seal.Is(data) {
				decrypt(string(id), data)
			}
		})
	}
	scan("KV values, error texts and trace events of encrypting clusters", valuesSQL, []any{&id, &data}, func() {
		t.read++
		if _, err := seal.OpenValue(keys, &seal.Value{Tenant: at.Tenant, KVName: string(id), Stored: data}); err != nil {
			t.fail(1, fmt.Sprintf("in table %s of %s", at.Queue, at.Tenant), err)
		}
	})
}
