package store

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/internal/pg"
)

var (
	findLeasesCall = hotStatement("find leases", `SELECT ordinal, partition_id, uid, consumer_group, first_offset, last_offset, due, expiries
FROM queen.find_leases($1, $2, $3, $4, $5)`, false)

	renewLeasesCall = hotStatement("renew leases", `SELECT ordinal, until, busy, late
FROM queen.renew_leases(
	p_tenant => $1, p_lease => $2, p_partition => $3, p_group => $4, p_first => $5, p_last => $6, p_due => $7, p_expiries => $8,
	p_seconds => $9, p_wait_for => $10)`, true)

	// OFFSET 0 keeps the planner from reading the cursors of the whole cell.
	sqlSearchLeases = statement(`SELECT k.worker_id, k.partition_id, k.consumer_group
  FROM queen.queues q
 CROSS JOIN LATERAL (SELECT p.id FROM queen.log_partitions p WHERE p.queue_id = q.id OFFSET 0) p
 CROSS JOIN LATERAL (SELECT * FROM queen.log_consumers k WHERE k.partition_id = p.id AND k.worker_id = ANY ($2::uuid[]) OFFSET 0) k
 WHERE q.tenant_id = $1`)
)

// FindLeases reads leases by index, and never waits for a row lock. Result i answers lookups[i], and is nil if the lease was not
// live or is another tenant's.
func (s *Store) FindLeases(ctx context.Context, lookups []lease.Lookup) ([]*lease.Held, error) {
	conn, err := s.acquire(needsHeartbeat(ctx), findLeasesCall.op)
	if err != nil {
		return nil, err
	}
	defer conn.Release()
	c, n := newCall(), len(lookups)
	defer c.release()
	c.uuids(n, func(i int) uuid.UUID { return lookups[i].Tenant })
	c.uuids(n, func(i int) uuid.UUID { return lookups[i].ID })
	c.int8s(n, func(i int) int64 { return lookups[i].Partition })
	c.texts(n, func(i int) string { return lookups[i].Group })
	c.int8s(n, func(i int) int64 { return time.Since(lookups[i].Arrived).Milliseconds() })
	found := make([]*lease.Held, n)
	err = runOn(ctx, conn.Conn(), findLeasesCall, c, func(r [][]byte) {
		i := asInt8(r[0]) - 1
		found[i] = &lease.Held{
			Tenant: lookups[i].Tenant, ID: lookups[i].ID,
			Cursor: lease.Cursor{Partition: asInt8(r[1]), Group: string(r[3])}, PartitionUID: uuid.UUID(r[2]),
			First: asInt8(r[4]), Last: asInt8(r[5]), Expires: asTime(r[6]), Expiries: asInt8(r[7]),
		}
	})
	return found, untouched(err)
}

// SearchLeases reads all cursors of a tenant once, and returns those of each lease on ordered queues.
func (s *Store) SearchLeases(ctx context.Context, tenant uuid.UUID, ids []uuid.UUID) (map[uuid.UUID][]lease.Cursor, error) {
	found := map[uuid.UUID][]lease.Cursor{}
	err := s.query(ctx, "search leases", sqlSearchLeases, []any{tenant, ids}, func(rows pgx.Rows) error {
		var id uuid.UUID
		var c lease.Cursor
		err := rows.Scan(&id, &c.Partition, &c.Group)
		found[id] = append(found[id], c)
		return err
	})
	return found, untouched(err)
}

// RenewLeases extends leases in one commit, with results in input order. It skips locked cursors. With wait, it first waits up to a
// second for one cursor, chosen at random so that a stuck one cannot starve the others.
func (s *Store) RenewLeases(ctx context.Context, renewals []lease.Renewal, wait bool) ([]lease.Result, error) {
	conn, err := s.acquire(ctx, renewLeasesCall.op)
	if err != nil {
		return nil, err
	}
	defer conn.Release()
	c, n := newCall(), len(renewals)
	defer c.release()
	c.uuids(n, func(i int) uuid.UUID { return renewals[i].Tenant })
	c.uuids(n, func(i int) uuid.UUID { return renewals[i].ID })
	c.int8s(n, func(i int) int64 { return renewals[i].Partition })
	c.texts(n, func(i int) string { return renewals[i].Group })
	c.int8s(n, func(i int) int64 { return renewals[i].First })
	c.int8s(n, func(i int) int64 { return renewals[i].Last })
	c.nullableTimes(n, func(i int) (time.Time, bool) { return renewals[i].Expires, true })
	c.int8s(n, func(i int) int64 { return renewals[i].Expiries })
	c.int4s(n, func(i int) int32 { return renewals[i].Seconds })
	var waitFor int64
	if wait && n > 0 {
		waitFor = 1 + rand.Int64N(int64(n))
	}
	c.int8(waitFor)
	results, began := make([]lease.Result, n), time.Now()
	err = runOn(ctx, conn.Conn(), renewLeasesCall, c, func(r [][]byte) {
		results[asInt8(r[0])-1] = lease.Result{Expires: asTimeOrZero(r[1]), Busy: asBool(r[2]), Late: asBool(r[3])}
	})
	if pg.State(err) == lockNotAvailable {
		return slices.Repeat([]lease.Result{{Busy: true}}, n), nil
	}
	if err == nil && !wait && slices.ContainsFunc(results, func(r lease.Result) bool { return !r.Expires.IsZero() }) {
		s.commits.observe(time.Since(began))
	}
	return results, err
}
