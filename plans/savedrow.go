package plans

import (
	"encoding/binary"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
)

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

// text returns a text or UUID column in its canonical text form.
func (c column) text() string {
	if c.oid == pgtype.UUIDOID && c.format == pgx.BinaryFormatCode && len(c.value) == len(uuid.UUID{}) {
		return uuid.UUID(c.value).String()
	}
	return string(c.value)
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
