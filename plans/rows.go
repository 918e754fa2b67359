package plans

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/queengate/queengate/internal/poison"
)

// rawRows holds unparsed rows, by statement and then by the key that the change log uses. The snapshot file stores them, and
// they are parsed by the same functions as rows from the database, so both fail closed alike. See upgrade for how a
// statement may change between releases.
type rawRows map[string]map[string][]byte

// queryList holds the queries of one refresh, in order.
type queryList []query

// query reads a table of the catalogue: whole, or the rows of some keys.
type query struct {
	sql  string
	key  string
	some any      // the keys, as an argument of the statement; nil: all
	keys []string // the same as text
	scan func(pgx.Rows) error
}

// queue adds the statement to the list: whole, for the changed ids, or not at all.
func queue[T any](r *queryList, ch *changes, sql, key string, ids []T, scan func(pgx.Rows) error) {
	q := query{sql: sql, key: key, scan: scan}
	switch {
	case ch.all:
	case len(ids) > 0:
		q.some = ids
		for _, id := range ids {
			q.keys = append(q.keys, fmt.Sprint(id))
		}
	default:
		return
	}
	*r = append(*r, q)
}

// send adds the query to a batch. Its rows are scanned and, unless raw is nil, also saved there unparsed. A requested key
// without rows gets an empty entry.
func (q query) send(b *pgx.Batch, raw rawRows, onRow func()) {
	sql, args := q.sql, []any(nil)
	if q.some != nil {
		sql, args = sql+" WHERE "+q.key+" = ANY ($1)", []any{q.some}
	}
	var kept map[string][]byte
	if raw != nil {
		kept = map[string][]byte{}
		raw[q.sql] = kept
		for _, key := range q.keys {
			kept[key] = nil
		}
	}
	b.Queue(sql, args...).Query(func(rows pgx.Rows) error {
		var fields []pgconn.FieldDescription // available only after the first row, and not after an error
		at := -1
		for rows.Next() {
			onRow()
			if err := q.scan(rows); err != nil {
				return err
			}
			if kept == nil {
				continue
			}
			if fields == nil {
				fields = rows.FieldDescriptions()
				at = slices.IndexFunc(fields, func(f pgconn.FieldDescription) bool { return f.Name == q.key })
			}
			if at < 0 {
				return fmt.Errorf("no column %s among the rows", q.key)
			}
			values := rows.RawValues()
			key := keyText(fields[at], values[at])
			kept[key] = appendRow(kept[key], fields, values)
			poison.Bytes(values...)
		}
		return rows.Err()
	})
}

// keyText returns a text or UUID key in its canonical text form.
func keyText(f pgconn.FieldDescription, value []byte) string {
	if f.DataTypeOID == pgtype.UUIDOID && f.Format == pgx.BinaryFormatCode && len(value) == len(uuid.UUID{}) {
		return uuid.UUID(value).String()
	}
	return string(value)
}

// replay scans the query's saved rows.
func (q query) replay(raw rawRows) error {
	kept, ok := raw[q.sql]
	if !ok {
		return errOtherVersion
	}
	row := savedRow{types: pgtype.NewMap()}
	for _, rows := range kept {
		for len(rows) > 0 {
			var err error
			if rows, err = row.read(rows); err != nil {
				return err
			}
			if err := q.scan(&row); err != nil {
				return fmt.Errorf("read kept row: %w", err)
			}
		}
	}
	return nil
}

// grants lists the statements whose new rows can only add rights. A new row of any other statement, such as a revocation, is
// assumed to remove some.
var grants = map[string]bool{
	sqlTenants: true, sqlCells: true, sqlPlans: true, sqlClusters: true, sqlOperators: true, sqlRoles: true, sqlKeys: true,
	sqlDomains: true, sqlRestrictedKeys: true,
}

// apply replaces the requested keys' rows with those in found, or all rows if all is set. It reports whether anything
// differs, and whether a right may have been removed.
func (r rawRows) apply(all bool, found rawRows) (differs, revokes bool) {
	for sql, rows := range found {
		known := r[sql]
		if known == nil {
			known = make(map[string][]byte, len(rows))
			r[sql] = known
		}
		for key, row := range rows {
			was, had := known[key]
			switch {
			case bytes.Equal(was, row):
			case row == nil:
				differs, revokes = true, true
				delete(known, key)
			default:
				differs, revokes = true, revokes || had || !grants[sql]
				known[key] = row
			}
		}
		if !all {
			continue
		}
		for key := range known {
			if _, still := rows[key]; !still {
				differs, revokes = true, true
				delete(known, key)
			}
		}
	}
	return differs, revokes
}

// A saved row is its column count followed by each column's type, format, length and value. The length is stored plus one;
// zero means NULL.

func appendRow(to []byte, fields []pgconn.FieldDescription, values [][]byte) []byte {
	to = binary.AppendUvarint(to, uint64(len(values)))
	for i, v := range values {
		to = binary.AppendUvarint(to, uint64(fields[i].DataTypeOID))
		to = binary.AppendUvarint(to, uint64(fields[i].Format))
		if v == nil {
			to = binary.AppendUvarint(to, 0)
			continue
		}
		to = binary.AppendUvarint(to, uint64(len(v))+1)
		to = append(to, v...)
	}
	return to
}

// savedRow implements the part of pgx.Rows that the scan functions use, for a saved row.
type savedRow struct {
	pgx.Rows // nil: there is no connection

	types   *pgtype.Map
	columns []column
	plans   []scanPlan
}

// scanPlan caches how a column is scanned, because planning costs several scans.
type scanPlan struct {
	pgtype.ScanPlan
	oid    uint32
	format int16
}

type column struct {
	oid    uint32
	format int16
	value  []byte // nil: NULL
}

var errTornRow = errors.New("a saved row is truncated")

// read decodes the first of the rows and returns the rest.
func (k *savedRow) read(rows []byte) (rest []byte, err error) {
	number := func() uint64 {
		n, size := binary.Uvarint(rows)
		if size <= 0 {
			err = errTornRow
			return 0
		}
		rows = rows[size:]
		return n
	}
	k.columns = k.columns[:0]
	for n := number(); n > 0 && err == nil; n-- {
		c := column{oid: uint32(number()), format: int16(number())}
		if size := number(); size > uint64(len(rows))+1 {
			err = errTornRow
		} else if size > 0 {
			c.value, rows = rows[:size-1:size-1], rows[size-1:]
		}
		k.columns = append(k.columns, c)
	}
	return rows, err
}

// Scan implements pgx.Rows. All rows of a savedRow must be scanned into the same types.
func (k *savedRow) Scan(dest ...any) error {
	if len(dest) != len(k.columns) {
		return errOtherVersion
	}
	if k.plans == nil {
		k.plans = make([]scanPlan, len(dest))
	}
	for i, c := range k.columns {
		if c.oid == absentColumn {
			continue
		}
		p := &k.plans[i]
		if p.ScanPlan == nil || p.oid != c.oid || p.format != c.format {
			*p = scanPlan{k.types.PlanScan(c.oid, c.format, dest[i]), c.oid, c.format}
		}
		if err := p.Scan(c.value, dest[i]); err != nil {
			return err
		}
	}
	return nil
}
