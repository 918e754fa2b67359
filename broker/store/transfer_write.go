package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/wire"
)

var (
	enterTarget = statement(`SELECT f.step, f.block, set_config('enable_seqscan', 'off', true), set_config('jit', 'off', true)
FROM queen.enter_transfer($1, $2, 'incoming') f`)

	writeParked = statement(`INSERT INTO queen.parked_rows VALUES ($1, $2, $3, $4, $5)`)

	// Stream state is keyed by UUIDs alone, so a row could take the place of another tenant's before the import is validated.
	hasForeignUUIDs = statement(`SELECT EXISTS (SELECT FROM queen.stream_queries WHERE id = ANY ($2) AND tenant_id <> $1)
    OR EXISTS (SELECT FROM queen.log_partitions WHERE uid = ANY ($2) AND id >> 34 <> $3)`)

	deleteCopiedPartitions = statement(`DELETE FROM queen.log_partitions WHERE id = ANY ($1)`)
	acceptPartitions       = statement(`SELECT queen.accept_partitions($1, $2)`)

	// Triggers account for the rows that arrive, but the tenant's total arrives too.
	countChunk = statement(`WITH uncounted AS (DELETE FROM queen.retained_ledger WHERE tenant_id = $1)
UPDATE queen.fences SET step = $2 WHERE tenant = $1`)
)

func badChunk(c *movewire.Chunk, format string, args ...any) error {
	return wire.Errorf(wire.Conflict, "table %q: %s", c.Table, fmt.Sprintf(format, args...))
}

// nameTable adds the table to an error that its rows have caused. Other errors stay as they are.
func nameTable(table string, err error) error {
	// 08P01: a binary value is too short for its type, which must not pass for a broken connection. 21000: a partition's rows are
	// scattered over a chunk. 54000: a key is too long for its index.
	if pe, ok := errors.AsType[*pgconn.PgError](err); ok && (pg.BadData(err) || slices.Contains([]string{"08P01", "21000", "54000"}, pe.Code)) {
		return wire.Errorf(wire.Conflict, "table %q: %s", table, pe.Message)
	}
	return err
}

// write stores a chunk exactly once, and only after all earlier ones. It changes the chunk's data.
func (t *transferStep) write(ctx context.Context) error {
	c := t.in.Chunk
	if c == nil {
		return wire.Errorf(wire.InvalidRequest, "chunk: required")
	}
	var written, block int64
	switch err := t.tx.QueryRow(ctx, enterTarget, t.tenant, t.in.Attempt).Scan(&written, &block, nil, nil); {
	case err != nil || t.in.Number <= written:
		return err
	case t.in.Number > written+1:
		return wire.Errorf(wire.PreconditionFailed, "the target database has lost chunks %d to %d", written+1, t.in.Number-1)
	}
	table, names, err := t.tableOf(ctx, c)
	switch {
	case err != nil:
	case t.in.Step == movewire.WritePartitions && table.precopied() && c.Encoding == movewire.EncodingCopy:
		err = t.writePartitions(ctx, table, names, block)
	case table.Method == "live" && c.Encoding == movewire.EncodingColumns:
		var data []string
		if json.Unmarshal(c.Data, &data) != nil || len(data) != len(names) {
			return badChunk(c, "want one array for each column")
		}
		_, err = t.tx.Exec(ctx, writeParked, t.tenant, c.Table, t.in.Number, names, data)
	case table.Method != "live" && c.Encoding == movewire.EncodingCopy:
		err = t.writeRows(ctx, table, names, block)
	default:
		err = badChunk(c, "encoding %q is not supported", c.Encoding)
	}
	if err == nil {
		_, err = t.tx.Exec(ctx, countChunk, t.tenant, t.in.Number)
	}
	return nameTable(c.Table, err)
}

// tableOf checks the chunk's table and columns against the catalog, which makes their names safe to use in SQL.
func (t *transferStep) tableOf(ctx context.Context, c *movewire.Chunk) (table *movingTable, names []string, err error) {
	tables, err := t.tables(ctx)
	if err != nil {
		return nil, nil, err
	}
	i := slices.IndexFunc(tables, func(m movingTable) bool { return m.Name == c.Table })
	if i < 0 {
		return nil, nil, badChunk(c, "this cell does not have it; upgrade the cell")
	}
	table = &tables[i]
	for _, column := range c.Columns {
		if i := slices.Index(table.Names, column.Name); i < 0 || table.Types[i] != column.Type {
			return nil, nil, badChunk(c, "this cell has no column %q of type %q; upgrade the cell", column.Name, column.Type)
		}
		names = append(names, column.Name)
	}
	return table, names, nil
}

// renumber is queen.renumber.
func renumber(id, block int64) int64 { return block<<34 | id&(1<<34-1) }

// writePartitions stores a chunk of partitions or of cursors. Replacing a partition deletes its cursors, which arrive after it.
func (t *transferStep) writePartitions(ctx context.Context, table *movingTable, names []string, block int64) error {
	c := t.in.Chunk
	ids := make([]int64, len(c.Deletes))
	for i, key := range c.Deletes {
		if err := json.Unmarshal(key, &ids[i]); err != nil {
			return badChunk(c, "a key to delete is not a partition's id")
		}
		ids[i] = renumber(ids[i], block)
	}
	// A foreign key check that was planned for an empty table would scan it for every row.
	if _, err := t.tx.Exec(ctx, "DISCARD PLANS"); err != nil {
		return err
	}
	if _, err := t.tx.Exec(ctx, deleteCopiedPartitions, ids); err != nil {
		return err
	}
	if err := t.writeRows(ctx, table, names, block); err != nil {
		return err
	}
	_, err := t.tx.Exec(ctx, acceptPartitions, t.tenant, ids)
	return err
}

// logRange is an unbroken range of offsets.
type logRange struct{ partition, from, below int64 }

// writeRows gives the rows this tenant's id and ids in its block, so that no chunk can write to another tenant, and stores them.
func (t *transferStep) writeRows(ctx context.Context, table *movingTable, names []string, block int64) error {
	c := t.in.Chunk
	renumbered := make([]bool, len(names))
	for i, name := range names {
		renumbered[i] = table.Renumbered[slices.Index(table.Names, name)]
	}
	var ranges []logRange
	var stateUUIDs [][16]byte
	ok := movewire.EachCopyRow(c.Data, len(names), func(row [][]byte) {
		var r logRange
		for i, v := range row {
			if names[i] == "tenant_id" {
				copy(v, t.tenant[:])
			}
			if table.Name == "stream_state" && len(v) == 16 && (names[i] == "query_id" || names[i] == "partition_uid") {
				stateUUIDs = append(stateUUIDs, [16]byte(v))
			}
			if len(v) != 8 {
				continue
			}
			n := int64(binary.BigEndian.Uint64(v))
			if renumbered[i] {
				n = renumber(n, block)
				binary.BigEndian.PutUint64(v, uint64(n))
			}
			switch names[i] {
			case "partition_id":
				r.partition = n
			case "base_offset":
				r.from = n
			case "end_offset":
				r.below = n + 1
			}
		}
		if n := len(ranges) - 1; n >= 0 && ranges[n].partition == r.partition {
			if ranges[n].below == r.from {
				r.from = ranges[n].from
			}
			ranges = ranges[:n]
		}
		ranges = append(ranges, r)
	})
	if !ok {
		return badChunk(c, "the rows are malformed")
	}
	if len(stateUUIDs) > 0 {
		var foreign bool
		if err := t.tx.QueryRow(ctx, hasForeignUUIDs, t.tenant, stateUUIDs, block).Scan(&foreign); err != nil || foreign {
			return cmp.Or(err, badChunk(c, "a row's query or partition belongs to another cluster"))
		}
	}
	if len(c.Deletes) > 0 && !table.precopied() {
		if table.Method != "keyed" {
			return badChunk(c, "its rows cannot be deleted")
		}
		// The lateral subquery forces one index lookup per key.
		sql := fmt.Sprintf(`DELETE FROM queen.%[1]s WHERE ctid = ANY (ARRAY(SELECT t.ctid FROM jsonb_populate_recordset(NULL::queen.%[1]s, $2) k,
    LATERAL (SELECT l.ctid FROM queen.%[1]s l WHERE l.tenant_id = $1 AND (%s) = (%s) OFFSET 0) t))`,
			table.Name, columnList("l.", table.Key), columnList("k.", table.Key))
		if _, err := t.tx.Exec(ctx, sql, t.tenant, c.Deletes); err != nil {
			return err
		}
	}
	sql := fmt.Sprintf("COPY queen.%s (%s) FROM STDIN (FORMAT binary)", table.Name, columnList("", names))
	if _, err := t.tx.Conn().PgConn().CopyFrom(ctx, bytes.NewReader(c.Data), sql); err != nil || table.Method != "log" {
		return err
	}
	return t.noteRanges(ctx, table, ranges)
}

// noteRanges extends each partition's last unbroken range, or replaces it after a gap that retention left.
func (t *transferStep) noteRanges(ctx context.Context, table *movingTable, ranges []logRange) error {
	var partitions, from, below []int64
	for _, r := range ranges {
		partitions, from, below = append(partitions, r.partition), append(from, r.from), append(below, r.below)
	}
	_, err := t.tx.Exec(ctx, fmt.Sprintf(`INSERT INTO queen.transfer_ranges AS r (tenant, partition_id, %[1]s_from, %[1]s_below)
SELECT $1, * FROM unnest($2::bigint[], $3::bigint[], $4::bigint[])
ON CONFLICT (tenant, partition_id) DO UPDATE SET %[1]s_below = excluded.%[1]s_below,
    %[1]s_from = CASE WHEN r.%[1]s_below = excluded.%[1]s_from THEN r.%[1]s_from ELSE excluded.%[1]s_from END`,
		strings.TrimPrefix(table.Name, "log_")), t.tenant, partitions, from, below)
	return err
}
