package store

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// export is the content of an export file, after its checksums.
type export struct {
	tenant   uuid.UUID
	chunks   []movewire.Chunk
	manifest movewire.Manifest
}

// exportFilled exports a tenant that has rows in every table, after the edits. An edit may use $1 for the tenant.
func exportFilled(t *testing.T, edits ...string) *export {
	t.Helper()
	w := newWorld(t)
	tenant := w.fill("exported").id
	for _, sql := range edits {
		w.exec("WITH tenant AS (SELECT $1::uuid) "+sql, tenant)
	}
	return w.export(tenant)
}

func (w *world) export(tenant uuid.UUID) *export {
	w.t.Helper()
	step := func(in movewire.Message) *movewire.Message {
		w.t.Helper()
		out, err := w.transfer(tenant, in)
		if err != nil {
			w.t.Fatalf("%s: %v", in.Step, err)
		}
		return out
	}
	e := &export{tenant: tenant}
	step(movewire.Message{Step: movewire.Begin})
	step(movewire.Message{Step: movewire.Pause})
	e.manifest = *step(movewire.Message{Step: movewire.Freeze, Number: 1}).Manifest
	for _, history := range []bool{true, false} {
		at := &movewire.Cursor{History: history, MaxBytes: 1 << 20}
		for read := step(movewire.Message{Step: movewire.Read, Cursor: at}); read.Chunk != nil; read = step(movewire.Message{Step: movewire.Read, Cursor: read.Cursor}) {
			e.chunks = append(e.chunks, *read.Chunk)
		}
	}
	step(movewire.Message{Step: movewire.Release})
	e.manifest.PausedAt, e.manifest.LastID = nil, 1<<30
	return e
}

// transfer takes a step of the attempt that the cell is at, or of the next one if the step starts an attempt.
func (w *world) transfer(tenant uuid.UUID, in movewire.Message) (*movewire.Message, error) {
	w.scan("SELECT coalesce(max(attempt), 0) FROM queen.fences WHERE tenant = $1", []any{tenant}, &in.Attempt)
	if in.Step == movewire.Begin || in.Step == movewire.Discard {
		in.Attempt++
	}
	for {
		if out, err := w.store.Transfer(w.ctx, tenant, &in); err == nil || wire.AsError(err).Code != wire.BrokerOverloaded {
			return out, err
		}
	}
}

func (w *world) mustTransfer(tenant uuid.UUID, step movewire.Step) *movewire.Message {
	w.t.Helper()
	out, err := w.transfer(tenant, movewire.Message{Step: step})
	if err != nil {
		w.t.Fatalf("%s: %v", step, err)
	}
	return out
}

func (w *world) discard(tenant uuid.UUID) {
	w.t.Helper()
	w.mustTransfer(tenant, movewire.Discard)
	for !w.mustTransfer(tenant, movewire.Clear).Done {
	}
}

// importFile imports in small chunks. After a refusal it cleans up as the mover does, and requires that nothing is left.
func (w *world) importFile(e *export) (err error) {
	w.t.Helper()
	const logRows = "SELECT (SELECT count(*) FROM queen.log_segments) + (SELECT count(*) FROM queen.log_txns) + (SELECT count(*) FROM queen.log_partitions)"
	before, written := w.count(logRows), int64(0)
	w.discard(e.tenant)
	w.mustTransfer(e.tenant, movewire.Receive)
	for i := 0; i < len(e.chunks) && err == nil; i++ {
		err = e.chunks[i].Split(400, func(part *movewire.Chunk) error {
			written++
			return only(w.transfer(e.tenant, movewire.Message{Step: movewire.Write, Number: written, Chunk: part}))
		})
	}
	if err == nil {
		_, err = w.transfer(e.tenant, movewire.Message{Step: movewire.Finish, Number: written, Manifest: &e.manifest})
	}
	if err == nil {
		w.mustTransfer(e.tenant, movewire.Activate)
		return nil
	}
	w.discard(e.tenant)
	rows, _ := w.pool.Query(w.ctx, `SELECT format('SELECT count(*) FROM queen.%I WHERE tenant_id = $1', l.name)
		FROM queen.transfer_tables() l, queen.transfer_columns(l.name) c WHERE c.name = 'tenant_id'`)
	counts, listErr := pgx.CollectRows(rows, pgx.RowTo[string])
	if listErr != nil {
		w.t.Fatal(listErr)
	}
	if left := w.count("SELECT ("+strings.Join(counts, ") + (")+")", e.tenant) + w.count(logRows) - before; left != 0 {
		w.t.Errorf("a refused import has left %d rows: %v", left, err)
	}
	return err
}

// set changes a column in every row of a table: to text in a live table, and to a binary value in the others.
func (e *export) set(table, column string, value []byte) {
	for i := range e.chunks {
		c := &e.chunks[i]
		at := slices.IndexFunc(c.Columns, func(c movewire.Column) bool { return c.Name == column })
		if c.Table != table || at < 0 {
			continue
		}
		if c.Encoding == movewire.EncodingColumns {
			var literals []string
			_ = json.Unmarshal(c.Data, &literals) // written by the store
			rows := strings.Count(slices.MinFunc(literals, func(a, b string) int { return strings.Count(a, ",") - strings.Count(b, ",") }), ",") + 1
			literals[at] = "{" + strings.Join(slices.Repeat([]string{string(value)}, rows), ",") + "}"
			data, _ := json.Marshal(literals)
			c.SetData(data)
			continue
		}
		data := []byte(movewire.CopyHeader)
		movewire.EachCopyRow(c.Data, len(c.Columns), func(row [][]byte) {
			row[at] = value
			data = movewire.AppendCopyRow(data, row)
		})
		c.SetData(append(data, movewire.CopyTrailer...))
	}
}

func (e *export) clone() *export {
	return &export{tenant: e.tenant, chunks: slices.Clone(e.chunks), manifest: e.manifest}
}

func (e *export) drop(table string) {
	e.chunks = slices.DeleteFunc(e.chunks, func(c movewire.Chunk) bool { return c.Table == table })
}

func binary64(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }
func binary32(n int32) []byte { return binary.BigEndian.AppendUint32(nil, uint32(n)) }

// emptyPartitionAt moves the offsets of the partition "Default" of every queue.
func emptyPartitionAt(next int64) string {
	return fmt.Sprintf("UPDATE queen.log_partitions SET log_start = %[1]d, txns_start = %[1]d, last_offset = %[1]d - 1 WHERE name = 'Default'", next)
}

// counters lists what an import derives from the rows.
func (w *world) counters(tenant uuid.UUID) (all string) {
	w.t.Helper()
	levels, err := w.store.Levels(w.ctx, []uuid.UUID{tenant})
	if err != nil {
		w.t.Fatal(err)
	}
	w.scan(`SELECT concat_ws(' ', (SELECT queue_count FROM queen.tenants WHERE tenant_id = $1), (SELECT min(shard) FROM queen.timers WHERE tenant_id = $1),
		string_agg(ROW(q.partition_count, p.segments, p.retained_bytes, p.oldest_live_at, p.oldest_txn_at)::text, ' ' ORDER BY p.uid))
		FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id WHERE q.tenant_id = $1`, []any{tenant}, &all)
	return fmt.Sprint(levels[tenant], all)
}

func TestTheWorkOfAnImportIsBoundedByItsRows(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	e := exportFilled(t, "DELETE FROM queen.log_consumers")
	for _, column := range []string{"log_start", "txns_start"} {
		e.set("log_partitions", column, []byte("1000000000"))
	}
	e.set("log_partitions", "last_offset", []byte("999999999"))
	w := newWorld(t)
	if err := w.importFile(e); err != nil {
		t.Fatal(err)
	}
	if trims := w.count("SELECT count(*) FROM queen.log_trims"); trims != 3 {
		t.Errorf("%d trims for three partitions", trims)
	}
	if _, err := w.store.SweepTrimmed(w.ctx, w.task(TaskRetention), 1_000_000); err != nil || w.count("SELECT count(*) FROM queen.log_segments") != 0 {
		t.Errorf("the sweep left segments, error %v", err)
	}
}

// FuzzImport gives any value to any column of an export. The import is refused and leaves nothing, or the cell's shared work
// still succeeds, with counters that are not negative.
func FuzzImport(f *testing.F) {
	for i, value := range []string{"", "-1", "NULL", "infinity", "9223372036854775807", string(binary64(math.MaxInt64)), string(binary64(1)), string(binary32(-1))} {
		f.Add(uint16(37*i), []byte(value))
	}
	var valid *export
	f.Fuzz(func(t *testing.T, column uint16, value []byte) {
		if valid == nil {
			valid = exportFilled(t, "UPDATE queen.timers SET deliver_at = now()")
		}
		var columns [][2]string
		for _, c := range valid.chunks {
			for _, column := range c.Columns {
				columns = append(columns, [2]string{c.Table, column.Name})
			}
		}
		e, edited := valid.clone(), columns[int(column)%len(columns)]
		e.set(edited[0], edited[1], value)
		w := worldOn(t, pgtest.Reused(t))
		if err := w.importFile(e); err != nil {
			if !strings.Contains(err.Error(), "malformed") && wire.AsError(err).Code != wire.Conflict {
				t.Fatalf("%s: the refusal would be retried: %v", edited, err)
			}
			return
		}
		due, _ := w.store.RetentionFirm(w.ctx, 10)
		_, trimErr := w.store.Trim(w.ctx, w.task(TaskRetention), due, 10, false)
		_, fireErr := w.store.FireTimers(w.ctx, w.dueTimers(10, 1<<20), false)
		levels, err := w.store.Levels(w.ctx, []uuid.UUID{e.tenant})
		if trimErr != nil || fireErr != nil || err != nil || only(w.store.ReclaimPartitions(w.ctx, w.task(TaskPartitions), time.Second, 10)) != nil {
			t.Fatalf("%s: trim: %v; fire: %v; levels: %v", edited, trimErr, fireErr, err)
		}
		for limit, level := range levels[e.tenant] {
			if level < 0 {
				t.Errorf("%s: %s is %d", edited, limit, level)
			}
		}
	})
}
