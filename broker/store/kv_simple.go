package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

var applyKV = hotStatement("kv apply", `SELECT ordinal, counter, version, created_at, updated_at, expires_at
FROM queen.kv_apply(
	p_tenant => $1, p_locks => $2, p_namespaces => $3, p_keys => $4, p_values => $5, p_deltas => $6, p_ttls => $7, p_growth => $8,
	p_limits => $9)`, true)

const (
	// maxDeltaBits keeps the sum of a delta and an 18-digit counter within a bigint.
	maxDeltaBits = 62
	// maxCounterBytes is the length of the longest bigint.
	maxCounterBytes = 20
)

// simple reports whether the call is a single put without a condition, or a single whole-number incr without bounds.
func (c *KVCall) simple() bool {
	if len(c.Ops) != 1 || c.Ops[0].Expect != nil {
		return false
	}
	op := &c.Ops[0]
	return op.Kind == wire.KVPut ||
		op.Kind == wire.KVIncr && op.Min == nil && op.Max == nil && op.Delta.IsInt() && op.Delta.Num().BitLen() <= maxDeltaBits
}

// runSimpleKV runs a batch of simple calls on distinct keys in one round trip. It returns the calls that are left for
// withKV: those that queen.kv_apply skipped, or all of any other batch.
func (s *Store) runSimpleKV(ctx context.Context, tenant uuid.UUID, calls []*KVCall) (left []*KVCall) {
	tx := newKVTx(nil, tenant, len(calls))
	for i, c := range calls {
		if !c.simple() {
			return calls
		}
		if tx.plan(&c.Ops[0]); len(tx.entries) == i {
			return calls
		}
		c.Results, c.Failed, c.Err = nil, -1, nil
	}
	params := newCall()
	defer params.release()
	tx.writeSimple(params, calls)
	results := make([]wire.KVResult, len(calls))
	err := s.run(ctx, applyKV, params, func(r [][]byte) {
		i := asInt8(r[0]) - 1
		op := &calls[i].Ops[0]
		results[i].KVRow = wire.KVRow{
			Key: op.Key, Value: op.Value, Version: asInt8(r[2]), CreatedAt: asTime(r[3]), UpdatedAt: asTime(r[4]), ExpiresAt: asTimeOrZero(r[5]),
		}
		if op.Kind == wire.KVIncr {
			results[i].Value = append([]byte(nil), r[1]...)
		}
	})
	if pg.Retryable(err) {
		return calls
	}
	for i, c := range calls {
		switch {
		case err != nil:
			c.Err = contended(err)
		case results[i].Version == 0:
			left = append(left, c)
		default:
			c.Results = results[i : i+1 : i+1]
		}
	}
	return left
}

func (tx *kvTx) writeSimple(c *call, calls []*KVCall) {
	n, op := len(calls), func(i int) *wire.KVOp { return &calls[i].Ops[0] }
	var growth int
	var limits [2]*int64 // the strictest on keys and on bytes
	for i, call := range calls {
		growth += len(op(i).Namespace) + len(op(i).Key) + max(len(op(i).Value), maxCounterBytes)
		for k, limit := range [2]*int64{call.MaxKeys, call.MaxBytes} {
			if limit != nil && (limits[k] == nil || *limit < *limits[k]) {
				limits[k] = limit
			}
		}
	}
	locks := tx.keyLocks()
	c.uuid(tx.tenant)
	c.int8s(len(locks), func(i int) int64 { return locks[i] })
	c.texts(n, func(i int) string { return op(i).Namespace })
	c.byteas(n, func(i int) []byte { return []byte(op(i).Key) })
	c.nullableBytes(pgtype.ByteaOID, n, func(i int) ([]byte, bool) { return op(i).Value, op(i).Kind == wire.KVPut })
	c.nullableInt8s(n, func(i int) (int64, bool) {
		if op(i).Kind != wire.KVIncr {
			return 0, false
		}
		return op(i).Delta.Num().Int64(), true
	})
	c.nullableInt8s(n, func(i int) (int64, bool) { return op(i).TTL.Microseconds(), op(i).TTL != 0 })
	c.int8(int64(growth))
	c.nullableInt8s(len(limits), func(k int) (int64, bool) {
		if limits[k] == nil {
			return 0, false
		}
		return *limits[k], true
	})
}
