package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/poison"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/wire"
)

// chunkRows is the most rows in a chunk.
const chunkRows = 4000

var (
	// The tables of a tenant that has just arrived have no statistics yet.
	enterSource = statement(`SELECT f.step, f.state = 'frozen', set_config('enable_seqscan', 'off', true),
    set_config('enable_bitmapscan', 'off', true), set_config('jit', 'off', true)
FROM queen.enter_transfer($1, $2, 'copying', 'frozen') f`)

	readParked = statement(`SELECT int8send(part), columns, data FROM queen.parked_rows
WHERE tenant = $1 AND table_name = $2 AND part > $3 ORDER BY part LIMIT 1`)
)

// read returns the first chunk after the cursor, and as Number the bytes in it that the tenant's limits count, roughly.
func (t *transferStep) read(ctx context.Context) error {
	at := t.in.Cursor
	if at == nil {
		return wire.Errorf(wire.InvalidRequest, "cursor: required")
	}
	var round int64
	var frozen bool
	if err := t.tx.QueryRow(ctx, enterSource, t.tenant, t.in.Attempt).Scan(&round, &frozen, nil, nil, nil); err != nil {
		return err
	}
	tables, err := t.tables(ctx)
	if err != nil {
		return err
	}
	tables = tables[max(0, slices.IndexFunc(tables, func(m movingTable) bool { return m.Name == at.Table })):]
	after := at.After
	for _, table := range tables {
		switch {
		case t.in.Step == movewire.ReadPartitions:
			if table.precopied() {
				after, err = t.readRows(ctx, &table, round, after)
			}
		case (table.Method == "history") != at.History:
		case table.Method != "live":
			after, err = t.readRows(ctx, &table, round, after)
		case frozen:
			after, err = t.readParked(ctx, &table, after)
		}
		if err != nil || t.out.Chunk != nil {
			t.out.Cursor = &movewire.Cursor{History: at.History, MaxBytes: at.MaxBytes, Table: table.Name, After: after}
			return nameTable(table.Name, err)
		}
		after = nil
	}
	return nil
}

func (t *transferStep) readParked(ctx context.Context, table *movingTable, after [][]byte) ([][]byte, error) {
	last := int64(-1)
	if len(after) == 1 && len(after[0]) == 8 {
		last = int64(binary.BigEndian.Uint64(after[0]))
	}
	var part []byte
	var names, data []string
	if err := t.tx.QueryRow(ctx, readParked, t.tenant, table.Name, last).Scan(&part, &names, &data); err == pgx.ErrNoRows {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if !slices.Equal(names, table.Names) {
		return nil, wire.Errorf(wire.PreconditionFailed, "table %s was migrated during the pause", table.Name)
	}
	encoded, err := json.Marshal(data)
	t.out.Chunk = table.newChunk(movewire.EncodingColumns)
	t.out.Chunk.SetData(encoded)
	return [][]byte{part}, err
}

func (m *movingTable) newChunk(encoding string) *movewire.Chunk {
	c := &movewire.Chunk{Table: m.Name, Encoding: encoding}
	for i, name := range m.Names {
		c.Columns = append(c.Columns, movewire.Column{Name: name, Type: m.Types[i]})
	}
	return c
}

// readRows reads the next rows of a table in binary form, which is also that of COPY, and returns the position of the last.
func (t *transferStep) readRows(ctx context.Context, table *movingTable, round int64, after [][]byte) (last [][]byte, err error) {
	chunk, columns := table.newChunk(movewire.EncodingCopy), len(table.Names)
	rawBytes := slices.Index(table.Names, "raw_bytes")
	var data []byte
	result := t.tx.Conn().PgConn().ExecParams(ctx, table.pageSQL(round, len(after) > 0, t.in.Cursor.MaxBytes),
		append([][]byte{t.tenant[:]}, after...), nil, []int16{pgx.BinaryFormatCode}, []int16{pgx.BinaryFormatCode})
	for result.NextRow() {
		if data == nil {
			data = append(make([]byte, 0, 64<<10), movewire.CopyHeader...)
		}
		values := result.Values()
		row, exists, key, position := values[:columns], values[columns][0] == 1, values[columns+1], values[columns+2:]
		last = slices.Grow(last[:0], len(position))[:len(position)]
		for i, v := range position {
			last[i] = append(last[i][:0], v...)
		}
		if key != nil {
			chunk.Deletes = append(chunk.Deletes, bytes.Clone(key))
		}
		if exists {
			data = movewire.AppendCopyRow(data, row)
		}
		if table.Name == "log_segments" {
			t.out.Number += int64(binary.BigEndian.Uint64(row[rawBytes]))
		}
		poison.Bytes(values...)
	}
	if _, err := result.Close(); err != nil || data == nil {
		return nil, err
	}
	if table.Method == "keyed" {
		t.out.Number = int64(len(data))
	}
	chunk.SetData(append(data, movewire.CopyTrailer...))
	t.out.Chunk = chunk
	return last, nil
}

// roundPartitionsSQL selects a round's partitions as c. It leaves out those that the next round copies anyway: their rows
// can be ahead of the log that this round has copied.
func roundPartitionsSQL(round int64, condition string) string {
	return fmt.Sprintf(`(SELECT DISTINCT partition_id FROM queen.transfer_partitions c WHERE tenant = $1 AND round = %d AND %s
    AND NOT EXISTS (SELECT FROM queen.transfer_partitions n WHERE n.tenant = $1 AND n.round = %d AND n.partition_id = c.partition_id OFFSET 0)
    ORDER BY partition_id) c`, round, condition, round+1)
}

// pageSQL returns the query for one chunk of a round. $1 is the tenant and, if resumed, the position follows. A result row has
// the table's columns, whether the row exists, the key to delete at the target, and the position.
func (m *movingTable) pageSQL(round int64, resumed bool, maxBytes int) string {
	ifResumed := func(condition string) string {
		if resumed {
			return condition
		}
		return "true"
	}
	var from string
	exists, key, position := "true", "NULL::text", strings.Split(columnList("t.", m.Key), ", ")
	switch {
	case m.Method == "log":
		// The lateral join keeps the order of the ranges.
		position = []string{"t.partition_id", "t.base_offset"}
		from = fmt.Sprintf(`(SELECT * FROM queen.transfer_ranges WHERE tenant = $1 AND round = %d AND %s ORDER BY partition_id) r
CROSS JOIN LATERAL (SELECT * FROM queen.%s l WHERE l.partition_id = r.partition_id AND l.base_offset >= r.%[4]s_from
    AND l.base_offset < r.%[4]s_below AND %s ORDER BY l.base_offset LIMIT %d) t`,
			round, ifResumed("partition_id >= $2"), m.Name, strings.TrimPrefix(m.Name, "log_"),
			ifResumed("l.base_offset > CASE WHEN r.partition_id = $2 THEN $3::bigint ELSE -1 END"), chunkRows)
	case m.Name == "log_partitions":
		exists, key, position = "t.id IS NOT NULL", "c.partition_id::text", []string{"c.partition_id"}
		from = roundPartitionsSQL(round, ifResumed("partition_id > $2")) + `
LEFT JOIN LATERAL (SELECT * FROM queen.log_partitions l WHERE l.id = c.partition_id OFFSET 0) t ON true`
	case m.Name == "log_consumers":
		position = []string{"t.partition_id", "t.consumer_group"}
		from = roundPartitionsSQL(round, ifResumed("partition_id >= $2")) + fmt.Sprintf(`
CROSS JOIN LATERAL (SELECT * FROM queen.log_consumers l WHERE l.partition_id = c.partition_id AND %s ORDER BY l.consumer_group OFFSET 0) t`,
			ifResumed("(c.partition_id > $2 OR l.consumer_group > $3)"))
	case m.Method == "keyed" && round > 1:
		exists, key, position = "t.tenant_id IS NOT NULL", "c.key::text", []string{"c.digest"}
		from = fmt.Sprintf(`(SELECT * FROM queen.transfer_changes WHERE tenant = $1 AND round = %d AND table_name = '%s' AND %s ORDER BY digest) c
CROSS JOIN LATERAL jsonb_populate_record(NULL::queen.%[2]s, c.key) k
LEFT JOIN LATERAL (SELECT * FROM queen.%[2]s l WHERE l.tenant_id = $1 AND (%[4]s) = (%[5]s) OFFSET 0) t ON true`,
			round, m.Name, ifResumed("digest > $2"), columnList("l.", m.Key), columnList("k.", m.Key))
	default:
		params := make([]string, len(m.Key))
		for i := range params {
			params[i] = fmt.Sprintf("$%d", i+2)
		}
		order := columnList("t.", m.Key)
		from = fmt.Sprintf("queen.%s t WHERE %s AND %s ORDER BY %s",
			m.Name, m.Scope, ifResumed("("+order+") > ("+strings.Join(params, ", ")+")"), order)
	}
	// octet_length does not read a value that is stored out of line.
	size := fmt.Sprintf("%d + 3 * coalesce(octet_length(%s), 0)", 20*len(m.Names), key)
	for i, name := range m.Names {
		switch m.Types[i] {
		case "bytea", "text":
			size += fmt.Sprintf(" + coalesce(octet_length(t.%q), 0)", name)
		case "bigint[]":
			size += fmt.Sprintf(" + 12 * coalesce(cardinality(t.%q), 0)", name)
		}
	}
	var inner, outer strings.Builder
	for i, p := range position {
		fmt.Fprintf(&inner, ", %s AS page_at%d", p, i)
		fmt.Fprintf(&outer, ", page_at%d", i)
	}
	return fmt.Sprintf(`SELECT %s, page_exists, page_key%s FROM (
    SELECT *, sum(page_size) OVER (ROWS UNBOUNDED PRECEDING) AS page_total
    FROM (SELECT %s, %s AS page_exists, %s AS page_key, %s AS page_size%s FROM %s LIMIT %d) page) page
WHERE page_total <= %d OR page_total = page_size`,
		columnList("", m.Names), &outer, columnList("t.", m.Names), exists, key, size, &inner, from, chunkRows, maxBytes)
}
