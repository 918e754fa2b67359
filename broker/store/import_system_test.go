//go:build system

package store

import (
	"math"
	"strings"
	"testing"
)

func TestAnImportRegistersTheDefaultGroupOfAnOlderFile(t *testing.T) {
	t.Parallel()
	const registered = " FROM queen.group_registrations WHERE consumer_group = '__QUEUE_MODE__'"
	w := newWorld(t)
	if err := w.importFile(exportFilled(t, "DELETE"+registered)); err != nil {
		t.Fatal(err)
	}
	want := w.count(`SELECT count(DISTINCT p.queue_id) FROM queen.log_partitions p JOIN queen.log_consumers k ON k.partition_id = p.id
		WHERE k.consumer_group = '__QUEUE_MODE__'`)
	if got := w.count("SELECT count(*)" + registered); got != want || want == 0 {
		t.Errorf("the default group is registered on %d queues, and has cursors in %d", got, want)
	}
}

func TestAnImportRefusesOffsetsThatCouldOverflow(t *testing.T) {
	t.Parallel()
	e := exportFilled(t, "INSERT INTO queen.log_partitions (queue_id, name) SELECT id, 'Default' FROM queen.queues ON CONFLICT DO NOTHING",
		emptyPartitionAt(math.MaxInt64))
	if err := newWorld(t).importFile(e); err == nil || !strings.Contains(err.Error(), "log_partitions: last_offset is out of range") {
		t.Errorf("got %v", err)
	}
}

func TestAnImportCountsTheRows(t *testing.T) {
	t.Parallel()
	source, target := newWorld(t), newWorld(t)
	tenant := source.fill("exported").id
	want, e := source.counters(tenant), source.export(tenant)
	for table, columns := range map[string][]string{
		"tenants": {"retained_bytes", "queue_count"}, "queues": {"partition_count"}, "log_partitions": {"retained_bytes", "segments"},
		"kv_usage": {"keys", "bytes"}, "timer_counts": {"timers"},
	} {
		for _, column := range columns {
			e.set(table, column, []byte("-1000000"))
		}
	}
	e.set("log_partitions", "oldest_live_at", []byte("NULL"))
	e.set("kv", "size", binary32(0))
	e.set("timers", "shard", binary32(-1))
	e.drop("unregistered_groups")
	e.manifest.RetainedBytes = -1
	if err := target.importFile(e); err != nil {
		t.Fatal(err)
	}
	if got := target.counters(tenant); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
