package plans

import (
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/queengate/queengate/internal/poison"
)

// queryList holds the queries of one refresh, in order.
type queryList []query

// query reads a table of the catalogue: whole, or the rows of some keys.
type query struct {
	sql  string
	kind string          // of its rows in the change log
	key  string          // the first column, by which the change log names them
	some any             // the keys, as an argument of the statement; nil: all
	keys map[string]bool // the same as text
	scan func(pgx.Rows) error
}

// queue adds the statement to the list: whole, for the changed ids, or not at all.
func queue[T any](r *queryList, ch *changes, sql, kind, key string, ids []T, scan func(pgx.Rows) error) {
	q := query{sql: sql, kind: kind, key: key, scan: scan}
	switch {
	case ch.all:
	case len(ids) > 0:
		q.some, q.keys = ids, make(map[string]bool, len(ids))
		for _, id := range ids {
			q.keys[fmt.Sprint(id)] = true
		}
	default:
		return
	}
	*r = append(*r, q)
}

// send adds the query to a batch, which saves its rows in table.
func (q query) send(b *pgx.Batch, table rawTable, onRow func()) {
	sql, args := q.sql, []any(nil)
	if q.some != nil {
		sql, args = sql+" WHERE "+q.key+" = ANY ($1)", []any{q.some}
	}
	b.Queue(sql, args...).Query(func(rows pgx.Rows) error {
		var row []byte
		for rows.Next() {
			onRow()
			fields, values := rows.FieldDescriptions(), rows.RawValues()
			if fields[0].Name != q.key {
				return fmt.Errorf("the first column is not %s", q.key)
			}
			row = appendRow(row[:0], fields, values)
			table.add(column{fields[0].DataTypeOID, fields[0].Format, values[0]}.text(), row)
			poison.Bytes(values...)
		}
		table.trim()
		return rows.Err()
	})
}

// parse scans the rows that the query asks for.
func (q query) parse(raw rawRows) error {
	table, ok := raw[q.sql]
	if !ok {
		return errOtherVersion
	}
	row := savedRow{types: pgtype.NewMap()}
	for _, rows := range table {
		for len(rows) > 0 {
			var err error
			if rows, err = row.read(rows); err == nil && (q.some == nil || q.keys[row.columns[0].text()]) {
				err = q.scan(&row)
			}
			if err != nil {
				return fmt.Errorf("read catalogue: %w", err)
			}
		}
	}
	return nil
}
