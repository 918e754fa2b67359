package store

import (
	"context"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

var (
	lockKV  = statement(`SELECT locked_at, closed, used_keys, used_bytes, versions, sealing FROM queen.kv_begin($1, $2, $3)`)
	readKV  = statement(`SELECT ordinal, size, value, version, created_at, updated_at, expires_at FROM queen.kv_read($1, $2, $3, $4)`)
	writeKV = statement(`SELECT queen.kv_write(
		p_tenant => $1, p_now => $2, p_namespaces => $3, p_keys => $4, p_values => $5, p_sizes => $6, p_versions => $7, p_created => $8,
		p_expires => $9)`)
	accountKV    = statement(`SELECT queen.kv_account($1, $2, $3, $4, $5)`)
	markKVSealed = statement(`UPDATE queen.tenants SET kv_sealed = true WHERE tenant_id = $1`)
)

// The values of `sealing` in queen.kv_begin, besides "yes".
const (
	sealingOff   = "no"
	sealingFirst = "first"
)

const (
	// maxKeyLocks is PostgreSQL's default share of the lock table per session. More keys lock their whole tenant.
	maxKeyLocks = 64
	// maxPermitBytes fits the value of any permit.
	maxPermitBytes = 1024
)

type kvName struct{ namespace, key string }

// kvEntry is the state of one key within a transaction.
type kvEntry struct {
	kvName
	row        wire.KVRow // zero if absent or expired
	size       int32      // counted in the tenant's usage, even if expired; 0 without a stored row
	valueBytes int32      // the longest value that an operation needs to see
	dirty      bool
}

type kvUsage struct{ keys, bytes int64 }

// kvTx is a database transaction that holds the locks of some calls. They are evaluated in memory, so many calls on one
// key cost one row write.
type kvTx struct {
	conn   *pgx.Conn
	tenant uuid.UUID
	keys   *seal.Ring

	entries    []kvEntry
	index      map[kvName]int // into entries
	lockTenant bool
	writes     int
	changes    bool // an operation may write or delete a key

	now               time.Time
	closed            bool
	sealing           string
	versions          []int64 // unused so far
	initial, usage    kvUsage
	maxKeys, maxBytes *int64    // the limits under which usage last grew
	undo              []kvEntry // entries as they were before the current call changed them
}

func newKVTx(conn *pgx.Conn, tenant uuid.UUID, keys int) *kvTx {
	return &kvTx{conn: conn, tenant: tenant, entries: make([]kvEntry, 0, keys), index: make(map[kvName]int, keys)}
}

// withKV begins a transaction on conn, evaluates calls and runs rest. It commits if rest returns true, and otherwise rolls back.
func (s *Store) withKV(ctx context.Context, conn *pgx.Conn, tenant uuid.UUID, calls []*KVCall, rest func() (bool, error)) error {
	ctx = context.WithoutCancel(ctx)
	defer func() {
		if conn.PgConn().TxStatus() != 'I' {
			_, _ = conn.Exec(ctx, "ROLLBACK") // the pool closes a session that stays in a transaction
		}
	}()
	tx := newKVTx(conn, tenant, len(calls))
	tx.keys = s.keys.Load()
	if err := tx.run(ctx, calls); err != nil {
		return rolledBack(pg.Error("kv", err))
	}
	commit, err := rest()
	if err != nil {
		return rolledBack(err)
	}
	if !commit { // a duplicate or an unmet condition may confirm an earlier attempt
		_, err = conn.Exec(ctx, "ROLLBACK; "+pg.AwaitStandby)
		return pg.Error("roll back kv", pg.Confirmed(conn, err))
	}
	return pg.Error("commit kv", pg.Confirmed(conn, tx.commit(ctx)))
}

// rolledBack marks an error from before the COMMIT as having had no effect. It leaves shared error values unchanged.
func rolledBack(err error) error {
	if e := wire.AsError(err); e != nil && e.Outcome == wire.OutcomeUnknown {
		return untouched(e)
	}
	return err
}

func (tx *kvTx) run(ctx context.Context, calls []*KVCall) error {
	var b pgx.Batch
	b.Queue("BEGIN")
	if len(calls) > 0 {
		for _, c := range calls {
			for i := range c.Ops {
				tx.plan(&c.Ops[i])
			}
		}
		b.Queue(lockKV, tx.tenant, tx.keyLocks(), tx.writes).QueryRow(func(r pgx.Row) error {
			return r.Scan(&tx.now, &tx.closed, &tx.initial.keys, &tx.initial.bytes, &tx.versions, &tx.sealing)
		})
		tx.queueRead(&b)
	}
	if err := tx.conn.SendBatch(ctx, &b).Close(); err != nil {
		return err
	}
	if tx.sealing == sealingFirst && tx.writes > 0 { // it locks the tenant's row, which must precede the locks of rest
		if _, err := tx.conn.Exec(ctx, markKVSealed, tx.tenant); err != nil {
			return err
		}
	}
	tx.usage = tx.initial
	for _, c := range calls {
		if tx.evaluate(c) {
			if err := tx.readLists(ctx, c); err != nil {
				return err
			}
		}
	}
	return nil
}

// plan notes the keys that an operation needs locked and read.
func (tx *kvTx) plan(op *wire.KVOp) {
	if op.Kind.Flow() == wire.FlowWrite {
		tx.writes++
	}
	tx.changes = tx.changes || op.Kind.Flow() != wire.FlowRead
	need := func(key string, valueBytes int32) {
		name := kvName{op.Namespace, key}
		i, ok := tx.index[name]
		if !ok {
			i = len(tx.entries)
			tx.index[name], tx.entries = i, append(tx.entries, kvEntry{kvName: name})
		}
		tx.entries[i].valueBytes = max(tx.entries[i].valueBytes, valueBytes)
	}
	switch op.Kind {
	case wire.KVGetPrefix, wire.LockHolders:
		tx.lockTenant = true // no key may appear in the range
	case wire.KVGetMany:
		for _, key := range op.Keys {
			need(key, 0)
		}
	case wire.LockAcquire, wire.LockRenew, wire.LockRelease:
		for i := range op.KeyCount() {
			need(wire.PermitKey(op.Key, op.Slot+i), maxPermitBytes)
		}
	default:
		if op.Kind == wire.KVPut && op.Expect == nil {
			need(op.Key, 0)
		} else {
			need(op.Key, wire.MaxKVValueBytes)
		}
	}
}

// ResponseBytes estimates the most memory that the values read for the call can take.
func (c *KVCall) ResponseBytes() int64 {
	var keys, lists int
	for i := range c.Ops {
		switch op := &c.Ops[i]; {
		case op.Kind.Lists():
			keys += wire.MaxKVValueBytes // the row that crosses the budget
			lists += max(op.Limit, len(op.Keys)) * wire.MaxKVValueBytes
		case op.Kind == wire.LockAcquire:
			keys += op.Limit * maxPermitBytes
		case op.Kind == wire.KVPut && op.Expect == nil:
			keys += len(op.Value)
		default:
			keys += wire.MaxKVValueBytes
		}
	}
	return int64(keys + min(lists, wire.MaxKVListBytes))
}

// keyLocks returns the advisory locks of the keys in lock order, or nil to lock the tenant. All brokers of a cell must
// hash alike, across releases too.
func (tx *kvTx) keyLocks() []int64 {
	if tx.lockTenant || len(tx.entries) > maxKeyLocks {
		return nil
	}
	locks := make([]int64, len(tx.entries))
	for i := range tx.entries {
		locks[i] = int64(xxhash.Sum64String(string(tx.tenant[:]) + tx.entries[i].namespace + "/" + tx.entries[i].key))
	}
	slices.Sort(locks)
	return locks
}

func (tx *kvTx) queueRead(b *pgx.Batch) {
	n := len(tx.entries)
	namespaces, keys, valueBytes := make([]string, n), make([][]byte, n), make([]int32, n)
	for i := range tx.entries {
		e := &tx.entries[i]
		namespaces[i], keys[i] = e.namespace, []byte(e.key)
		if e.valueBytes > 0 {
			valueBytes[i] = e.valueBytes + seal.Overhead
		}
	}
	b.Queue(readKV, tx.tenant, namespaces, pgtype.FlatArray[[]byte](keys), valueBytes).Query(func(rows pgx.Rows) error {
		var ordinal int
		var size int32
		return tx.eachRow(rows, &ordinal, &size, func(row wire.KVRow) error {
			e := &tx.entries[ordinal-1]
			e.size, row.Key = size, e.key
			if row.Expired {
				return nil
			}
			e.row = row
			return tx.open(e.namespace, &e.row)
		})
	})
}

// open decrypts the value of a stored row, if it is encrypted.
func (tx *kvTx) open(namespace string, row *wire.KVRow) error {
	if !seal.Is(row.Value) {
		return nil
	}
	value, err := seal.OpenValue(tx.keys, &seal.Value{Tenant: tx.tenant, KVName: namespace + "/" + row.Key, Stored: row.Value})
	if err != nil {
		return KeyError(err)
	}
	row.Value = value
	return nil
}

// storedValue returns the value of an entry as the table holds it.
func (tx *kvTx) storedValue(e *kvEntry) ([]byte, error) {
	if tx.sealing == sealingOff || e.row.Version == 0 {
		return e.row.Value, nil
	}
	return seal.SealKV(tx.keys, tx.tenant, e.namespace+"/"+e.key, e.row.Value)
}

// eachRow scans rows whose columns are first, second, value, version, created_at, updated_at and expires_at.
func (tx *kvTx) eachRow(rows pgx.Rows, first, second any, each func(wire.KVRow) error) error {
	var row wire.KVRow
	var expires pgtype.Timestamptz
	_, err := pgx.ForEachRow(rows, []any{first, second, &row.Value, &row.Version, &row.CreatedAt, &row.UpdatedAt, &expires}, func() error {
		row.ExpiresAt, row.Expired = expires.Time, expires.Valid && !expires.Time.After(tx.now)
		return each(row)
	})
	return err
}

// queueWrites adds the statement that stores the changed entries, if there are any.
func (tx *kvTx) queueWrites(b *pgx.Batch) error {
	var (
		namespaces       []string
		keys, values     pgtype.FlatArray[[]byte]
		sizes            []int32
		versions         []int64
		created, expires pgtype.FlatArray[pgtype.Timestamptz]
	)
	for i := range tx.entries {
		e := &tx.entries[i]
		if !e.dirty {
			continue
		}
		e.dirty = false
		value, err := tx.storedValue(e)
		if err != nil {
			return KeyError(err)
		}
		namespaces, keys, values = append(namespaces, e.namespace), append(keys, []byte(e.key)), append(values, value)
		sizes, versions = append(sizes, e.size), append(versions, e.row.Version)
		created = append(created, pgtype.Timestamptz{Time: e.row.CreatedAt, Valid: true})
		expires = append(expires, pgtype.Timestamptz{Time: e.row.ExpiresAt, Valid: !e.row.ExpiresAt.IsZero()})
	}
	if len(keys) > 0 {
		b.Queue(writeKV, tx.tenant, tx.now, namespaces, keys, values, sizes, versions, created, expires)
	}
	return nil
}

func (tx *kvTx) commit(ctx context.Context) error {
	var b pgx.Batch
	if err := tx.queueWrites(&b); err != nil {
		return err
	}
	if b.Len() == 0 && tx.changes {
		b.Queue(pg.AwaitStandby)
	}
	if tx.usage != tx.initial {
		b.Queue(accountKV, tx.tenant, tx.usage.keys-tx.initial.keys, tx.usage.bytes-tx.initial.bytes, tx.maxKeys, tx.maxBytes)
	}
	b.Queue("COMMIT")
	return tx.conn.SendBatch(ctx, &b).Close()
}
