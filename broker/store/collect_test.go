package store

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/wire"
)

// These helpers collect the rows that the store passes to callbacks.

func allPending(ctx context.Context, s *Store, q *Queue, group string, delay time.Duration) (all []Pending, err error) {
	err = s.EachPending(ctx, q, group, delay, func(p *Pending) { all = append(all, *p) })
	return all, err
}

func allPendingIn(ctx context.Context, s *Store, q *Queue, group string) (all []Pending, err error) {
	err = s.EachPendingIn(ctx, q.Tenant, []int64{q.ID}, group, func(p *Pending) { all = append(all, *p) })
	return all, err
}

func allPartitions(ctx context.Context, s *Store, q *Queue) (all []PartitionDetail, err error) {
	err = s.EachPartition(ctx, q, func(p *PartitionDetail) { all = append(all, *p) })
	return all, err
}

func allGroupLanes(ctx context.Context, s *Store, tenant uuid.UUID, group string) (all []GroupPartition, err error) {
	err = s.EachGroupPartition(ctx, tenant, group, "", wire.Page{}, func(l *GroupPartition) { all = append(all, *l) })
	return all, err
}

func allLaggingLanes(ctx context.Context, s *Store, tenant uuid.UUID, least time.Duration) (all []GroupPartition, err error) {
	err = s.EachLaggingPartition(ctx, tenant, least, wire.Page{}, func(l *GroupPartition) { all = append(all, *l) })
	return all, err
}

func allChanges(ctx context.Context, s *Store, window time.Duration) ([]Change, Shared, error) {
	return s.NewChanges(ctx, window, func(int64, int64) bool { return false })
}

type groupDepth struct {
	Conflation bool
	Partitions []PartitionDepth
}

func depthOf(ctx context.Context, s *Store, q *Queue, group string) (d groupDepth, err error) {
	d.Conflation, err = s.EachDepth(ctx, q, group, 0, func(p PartitionDepth) { d.Partitions = append(d.Partitions, p) })
	return d, err
}

// modelled returns the counts that the models compute. Due and Leases are estimates, so they stay, and fail the comparison, only if
// they are out of bounds.
func modelled(d PartitionDepth) PartitionDepth {
	if d.Due >= 0 && d.Due <= d.Pending && d.Leases >= 0 && d.Leases <= d.Pending {
		d.Due, d.Leases = 0, 0
	}
	return d
}

// extendLease makes the calls of a broker that did not grant the lease. It returns the new expiry of each renewed part.
func extendLease(ctx context.Context, s *Store, tenant, id uuid.UUID, seconds int32) (expiries []time.Time, err error) {
	cursors, err := s.SearchLeases(ctx, tenant, []uuid.UUID{id})
	if err != nil {
		return nil, err
	}
	lookups := []lease.Lookup{{Tenant: tenant, ID: id, Arrived: time.Now()}} // finds a lease on an unordered queue
	for _, c := range cursors[id] {
		lookups = append(lookups, lease.Lookup{Cursor: c, Tenant: tenant, ID: id, Arrived: time.Now()})
	}
	found, err := s.FindLeases(ctx, lookups)
	if err != nil {
		return nil, err
	}
	for _, held := range found {
		if held == nil {
			continue
		}
		results, err := s.RenewLeases(ctx, []lease.Renewal{{Held: held, Seconds: seconds}}, true)
		if err != nil {
			return nil, err
		}
		if !results[0].Expires.IsZero() {
			expiries = append(expiries, results[0].Expires)
		}
	}
	return expiries, nil
}

// deletePartitions runs the routine by which clearing a queue and reclaiming idle partitions delete them.
func deletePartitions(ctx context.Context, s *Store, tenant uuid.UUID, partitions []int64) (deleted []int64, err error) {
	err = s.commit(ctx, "delete partitions", `SELECT queen.delete_partitions($1, $2)`, []any{tenant, partitions}, []any{&deleted})
	return deleted, err
}
