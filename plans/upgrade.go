package plans

import (
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// absentColumn is the type OID of a column that was added after its row was saved. Scanning it leaves the zero value.
const absentColumn = 0

// upgrade adapts the rows of a snapshot file from an earlier release to today's statements, so that an upgraded gateway
// starts while the control database is down. A statement may gain plain columns at the end of its select list, and a
// statement listed in grants may be new. Any other difference is left for parse to reject.
func (r rawRows) upgrade() error {
	_, queries := newQueries(&changes{all: true})
	for _, q := range queries {
		if _, ok := r[q.sql]; ok {
			continue
		}
		changed := false
		for old, rows := range r {
			sameTable, added := compareStatements(old, q.sql)
			changed = changed || sameTable
			if added == 0 {
				continue
			}
			if err := padRows(rows, added); err != nil {
				return err
			}
			delete(r, old)
			r[q.sql] = rows
			break
		}
		if !changed && grants[q.sql] {
			r[q.sql] = map[string][]byte{}
		}
	}
	return nil
}

// compareStatements reports whether two statements read the same table, and how many columns current appends to old.
func compareStatements(old, current string) (sameTable bool, added int) {
	split := func(sql string) (columns, from string) {
		columns, from, _ = strings.Cut(strings.Join(strings.Fields(sql), " "), " FROM ")
		return columns, from
	}
	oldColumns, oldFrom := split(old)
	columns, from := split(current)
	rest, extends := strings.CutPrefix(columns, oldColumns+",")
	if oldFrom != from || !extends {
		return oldFrom == from, 0
	}
	return true, strings.Count(rest, ",") + 1
}

// padRows appends absent columns to every row.
func padRows(table map[string][]byte, added int) (err error) {
	var row savedRow
	for key, rows := range table {
		var padded []byte
		for len(rows) > 0 {
			if rows, err = row.read(rows); err != nil {
				return err
			}
			n := len(row.columns) + added
			fields, values := make([]pgconn.FieldDescription, n), make([][]byte, n)
			for i, c := range row.columns {
				fields[i].DataTypeOID, fields[i].Format, values[i] = c.oid, c.format, c.value
			}
			padded = appendRow(padded, fields, values)
		}
		table[key] = padded
	}
	return nil
}
