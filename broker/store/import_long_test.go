//go:build long

package store

import (
	"math"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

func TestAnImportRefusesInvalidRows(t *testing.T) {
	t.Parallel()
	valid, w := exportFilled(t), newWorld(t)
	other := w.fill("other")
	var query, partition uuid.UUID
	w.scan("SELECT query_id, partition_uid FROM queen.stream_state WHERE tenant_id = $1", []any{other.id}, &query, &partition)
	unknown := uuid.New()
	for _, c := range []struct {
		table, column string
		value         []byte
		want          string
	}{
		{"timers", "deliver_at", binary64(math.MinInt64), "timers: deliver_at is out of range"}, // -infinity
		{"timers", "raw_bytes", binary32(0), "timers: raw_bytes"},
		{"timers", "txn", []byte(strings.Repeat("x", 70_000)), "timers: txn"},
		{"timers", "partition_id", binary64(999), "timers: the queue and partition"},
		{"stream_state", "query_id", query[:], "belongs to another cluster"},
		{"stream_state", "partition_uid", partition[:], "belongs to another cluster"},
		{"stream_state", "query_id", unknown[:], "stream_state: the query is not in the file"},
		{"stream_state", "bytes", binary32(-1000), "stream_state: bytes"},
		{"log_segments", "created_at", binary64(1 << 55), "log_segments: created_at"},
		{"log_segments", "raw_bytes", binary64(-1), "log_segments: an offset or raw_bytes"},
		{"log_segments", "raw_bytes", binary64(1<<53 - 1), "the sizes in the file"},
		{"log_txns", "hashes", []byte("short"), "log_txns: the hashes"},
		{"log_dlq", "offset_", []byte("x"), `table "log_dlq": insufficient data`},
		{"log_dlq", "error", []byte("\xc3"), `table "log_dlq": invalid byte sequence`},
		{"message_trace_names", "trace_id", unknown[:], "message_trace_names: the trace event"},
		{"retention_history", "messages", binary64(math.MaxInt64), "retention_history: messages"},
		{"kv", "version", binary64(1<<53 - 1), "KV version"},
		{"queues", "kafka_partitions", []byte("2000000000"), "queues: kafka_partitions"},
		{"queues", "retention_seconds", []byte("-1"), "queues: an option"},
		{"log_consumers", "delivered_to", []byte("1000"), "log_consumers: the cursor"},
		{"log_consumers", "committed", []byte("1000"), "outside its cursor"},
		{"log_consumers", "earlier_deliveries", []byte(`"{0,9000000000,0}"`), "log_consumers: earlier_deliveries"},
		{"log_consumers", "recent_deliveries", []byte(`"{1,2,3}"`), "log_consumers: recent_deliveries"},
		{"log_consumers", "recent_deliveries", []byte(`"{1,-2}"`), "log_consumers: recent_deliveries"},
		{"queues", "rate_limit", []byte(`"1/s"`), "queues: an option is out of range"},
		{"log_consumers", "unfinished", []byte("7"), "log_consumers: the cursor does not match its spans"},
		{"log_spans", "consumer_group", []byte("nobody"), "log_spans: the span overlaps another or is outside its cursor"},
		{"log_spans", "deliveries", []byte("2147483647"), "log_spans: a count"},
		{"cancelled_jobs", "offset_", []byte("1000"), "cancelled_jobs: the job"},
		{"cancelled_jobs", "offset_", []byte("1"), "log_consumers: the cursor does not match its cancelled jobs"},
		{"replay_targets", "last_offset", binary64(1000), "replay_targets: the range"},
		{"held_ids", "offset_", binary64(1000), "held_ids: the job"},
		{"crash_suspects", "queue_id", []byte("999"), "crash_suspects: the partition"},
		{"redrives", "fence", []byte("9223372036854775800"), "redrives: fence"},
		{"redrives", "rate", []byte("1000000"), "redrives: rate"},
		{"paused_groups", "consumer_group", []byte("nobody"), "paused_groups: the group"},
		{"kafka_members", "group_name", []byte("none"), "kafka_members: the group"},
		{"queues", "", nil, "log_partitions: the queue is not in the file"},
	} {
		e := valid.clone()
		if e.set(c.table, c.column, c.value); c.column == "" {
			e.drop(c.table)
			e.drop("timers")
			e.drop("stream_state")
			e.drop("paused_groups")
		}
		if err := w.importFile(e); err == nil || wire.AsError(err).Code != wire.Conflict || !strings.Contains(err.Error(), c.want) {
			t.Fatalf("%s.%s: got %v, want a conflict with %q", c.table, c.column, err, c.want)
		}
	}
	if err := w.importFile(valid); err != nil {
		t.Errorf("the unedited file: %v", err)
	}
}

func TestAnImportLeavesTheSharedSequencesUsable(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	other := w.fill("other").id
	version := func(tenant uuid.UUID) (applied, locked int64) {
		w.scan(`SELECT version FROM queen.kv_apply($1, '{}', '{n}', '{k}', '{1}', '{NULL}', '{NULL}', 1, NULL)`, []any{tenant}, &applied)
		w.scan(`SELECT versions[1] FROM queen.kv_begin($1, NULL, 1)`, []any{tenant}, &locked)
		return applied, locked
	}
	e := exportFilled(t)
	e.manifest.KVVersion, e.manifest.LastID = 1<<52-1, 1<<33-1
	if err := w.importFile(e); err != nil {
		t.Fatal(err)
	}
	applied, locked := version(e.tenant)
	if shared, _ := version(other); applied < 1<<52 || locked <= applied || shared > 100 {
		t.Errorf("the imported tenant gets the versions %d and %d, and another tenant %d", applied, locked, shared)
	}
	if low := w.count("SELECT queen.renumber(nextval('queen.log_partitions_id_seq'), 0)"); low > 100 {
		t.Errorf("the cell's ids continue at %d", low)
	}

	// Both tenants can go on to another cell, where the versions keep rising.
	next := newWorld(t)
	for _, tenant := range []uuid.UUID{other, e.tenant} {
		if err := next.importFile(w.export(tenant)); err != nil {
			t.Fatal(err)
		}
	}
	if w = next; func() int64 { v, _ := version(e.tenant); return v }() <= locked {
		t.Error("the KV version fell in the second import")
	}

	high := exportFilled(t, "INSERT INTO queen.queues (id, tenant_id, name) OVERRIDING SYSTEM VALUE VALUES (8589934591, $1, 'high')")
	if err := w.importFile(high); err == nil || !strings.Contains(err.Error(), "would use up ids") {
		t.Errorf("a high id: got %v", err)
	}
	high.manifest.LastID = 3<<32 - 1
	if err := w.importFile(high); err != nil {
		t.Errorf("a high id that the operator allows: %v", err)
	}
	if err := w.importFile(exportFilled(t)); err != nil {
		t.Errorf("the next import: %v", err)
	}
}
