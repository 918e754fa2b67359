package store

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

// KVCall is a list of operations that take effect together. The store fills in its outcome.
type KVCall struct {
	Ops               []wire.KVOp
	MaxKeys, MaxBytes *int64 // of the tenant; nil: unlimited

	Results []wire.KVResult // in the order of Ops
	Failed  int             // index of the required operation that undid the call, or -1
	Err     error           // the call was refused or failed; Results and Failed mean nothing
}

// RunKV runs calls of one tenant in shared commits, each atomically and as if it ran alone. ctx bounds the wait for a
// connection.
func (s *Store) RunKV(ctx context.Context, tenant uuid.UUID, calls []*KVCall) {
	calls = s.runSimpleKV(ctx, tenant, calls)
	for attempt := 0; len(calls) > 0; attempt++ {
		err := s.commitKV(ctx, tenant, calls)
		if isKeyError(err) && len(calls) > 1 { // one unreadable value must not fail the other calls
			for i := range calls {
				s.RunKV(ctx, tenant, calls[i:i+1])
			}
			return
		}
		var refused []*KVCall
		for _, c := range calls {
			if err != nil {
				c.Err = err
			} else if overKVQuota(c.Err) {
				refused = append(refused, c)
			}
		}
		if len(refused) == 0 || !s.freeKVQuota(ctx, tenant, attempt) {
			return
		}
		calls = refused
	}
}

func (s *Store) commitKV(ctx context.Context, tenant uuid.UUID, calls []*KVCall) error {
	conn, err := s.acquire(ctx, "kv")
	if err != nil {
		return err
	}
	defer conn.Release()
	for range transactRepeats {
		err = s.withKV(ctx, conn.Conn(), tenant, calls, func() (bool, error) { return true, nil })
		if !pg.Retryable(err) {
			break
		}
	}
	return contended(err)
}

func overKVQuota(err error) bool {
	e, ok := errors.AsType[*wire.Error](err)
	return ok && e.Code == wire.KVQuotaExceeded
}

// freeKVQuota deletes expired keys after a refusal and reports whether to try again. The first attempt is repeated even
// if there were none: another session may just have deleted them.
func (s *Store) freeKVQuota(ctx context.Context, tenant uuid.UUID, attempt int) bool {
	removed, err := s.SweepKV(ctx, tenant)
	return err == nil && (removed > 0 || attempt == 0)
}

// KVSweepStep is the most keys that one SweepKV deletes.
const KVSweepStep = 1000

var sweepKV = statement(`SELECT queen.kv_sweep($1, $2)`)

// SweepKV deletes expired keys of a tenant. It only frees space: operations already treat them as absent.
func (s *Store) SweepKV(ctx context.Context, tenant uuid.UUID) (removed int64, err error) {
	err = s.commit(ctx, "sweep kv", sweepKV, []any{tenant, KVSweepStep}, []any{&removed})
	return removed, err
}

var tenantsWithExpiredKV = statement(`SELECT ARRAY(
  SELECT u.tenant_id FROM (SELECT DISTINCT tenant_id FROM queen.kv_usage) u
  WHERE (SELECT min(k.sweep_at) FROM queen.kv k WHERE k.tenant_id = u.tenant_id AND k.sweep_at IS NOT NULL) <= now())`)

// TenantsWithExpiredKV returns the tenants that SweepKV may have work for.
func (s *Store) TenantsWithExpiredKV(ctx context.Context) (tenants []uuid.UUID, err error) {
	err = s.query(ctx, "find expired kv", tenantsWithExpiredKV, nil, func(r pgx.Rows) error { return r.Scan(&tenants) })
	return tenants, err
}

var kvNamespaces = statement(`SELECT namespace, count(*), sum(size) FROM queen.kv
WHERE tenant_id = $1 AND namespace > $2 AND (expires_at IS NULL OR expires_at > now())
GROUP BY namespace ORDER BY namespace LIMIT $3`)

// KVNamespaces returns, by name, up to limit namespaces that have live keys.
func (s *Store) KVNamespaces(ctx context.Context, tenant uuid.UUID, after string, limit int) ([]wire.KVNamespace, error) {
	all := []wire.KVNamespace{}
	err := s.query(ctx, "list kv namespaces", kvNamespaces, []any{tenant, after, limit}, func(r pgx.Rows) error {
		ns, err := pgx.RowToStructByPos[wire.KVNamespace](r)
		all = append(all, ns)
		return err
	})
	return all, err
}
