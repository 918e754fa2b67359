package store

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// kvRowOverhead stands for the JSON around a row, so that the byte budget also bounds lists of small values.
const kvRowOverhead = 128

// kvListStatement selects up to $3 rows of source that expire after $4. A row fits while those before it take less than $5 bytes,
// at $6 each plus their keys and values. Values are read only if $7, and count with their size before encryption.
func kvListStatement(source string) string {
	return statement(`SELECT key, fits, CASE WHEN fits AND $7 THEN value END, version, created_at, updated_at, expires_at
FROM (SELECT *, coalesce(sum($6 + CASE WHEN $7 THEN size - octet_length(namespace) ELSE octet_length(key) END)
                  OVER (ORDER BY key ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), 0) < $5 AS fits
      FROM (SELECT * FROM ` + source + ` k WHERE (expires_at > $4) IS NOT FALSE ORDER BY key LIMIT $3) page) sized
ORDER BY key`)
}

var (
	listKVKeys  = kvListStatement(`queen.kv_rows($1, $2, $8)`)
	listKVRange = kvListStatement(`(SELECT * FROM queen.kv WHERE tenant_id = $1 AND namespace = $2 AND key >= $8 AND key < $9)`)
)

// readLists runs the operations of a call that read several rows. They see its writes and share one byte budget.
func (tx *kvTx) readLists(ctx context.Context, c *KVCall) error {
	budget := wire.MaxKVListBytes
	for i := range c.Ops {
		op, r := &c.Ops[i], &c.Results[i]
		if !op.Kind.Lists() {
			continue
		}
		// Every list gets its first row, so that paging always advances.
		if err := tx.readList(ctx, op, r, max(budget, 1)); err != nil {
			return err
		}
		for _, row := range r.Rows {
			budget -= kvRowOverhead + len(row.Key) + len(row.Value)
		}
		for _, key := range op.Keys {
			if tx.entry(op, key).row.Version == 0 {
				r.Missing = append(r.Missing, key)
			}
		}
		if op.Kind == wire.LockHolders {
			r.Rows = slices.DeleteFunc(r.Rows, func(row wire.KVRow) bool { return row.Slot() < 0 })
			slices.SortFunc(r.Rows, func(a, b wire.KVRow) int { return a.Slot() - b.Slot() })
		}
	}
	return nil
}

func (tx *kvTx) readList(ctx context.Context, op *wire.KVOp, r *wire.KVResult, budget int) error {
	limit, liveAt := max(op.Limit, len(op.Keys)), &tx.now
	if op.IncludeExpired {
		liveAt = nil
	}
	sql, keys := selectKeys(op)
	args := append([]any{tx.tenant, op.Namespace, limit + 1, liveAt, budget, kvRowOverhead, !op.KeysOnly}, keys...)
	var b pgx.Batch
	if err := tx.queueWrites(&b); err != nil {
		return err
	}
	b.Queue(sql, args...).Query(func(rows pgx.Rows) error {
		var key []byte
		var fits bool
		return tx.eachRow(rows, &key, &fits, func(row wire.KVRow) error {
			r.Truncated = !fits || len(r.Rows) == limit
			if r.Truncated {
				return nil
			}
			row.Key = string(key)
			err := tx.open(op.Namespace, &row)
			r.Rows = append(r.Rows, row)
			return err
		})
	})
	return tx.conn.SendBatch(ctx, &b).Close()
}

// selectKeys returns the statement of a list and its arguments from $8 on.
func selectKeys(op *wire.KVOp) (sql string, args []any) {
	prefix := op.Key
	switch op.Kind {
	case wire.KVGetMany:
		keys := make([][]byte, len(op.Keys))
		for i, key := range op.Keys {
			keys[i] = []byte(key)
		}
		return listKVKeys, []any{keys}
	case wire.LockHolders:
		prefix += "#"
	}
	// UTF-8 has no byte 0xff, so the upper bound follows every key with the prefix.
	return listKVRange, []any{[]byte(max(prefix, op.After+"\x00")), []byte(prefix + "\xff")}
}
