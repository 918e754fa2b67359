package reconcile

import (
	"context"
	"slices"
)

// Repair makes the repair that needs no decision, and describes it. It returns "" for a difference that has none.
// Like the other repairs, it can be repeated after a failure and a new comparison.
func (r *Reconciler) Repair(ctx context.Context, d Difference) (done string, err error) {
	switch {
	case d.Kind == DeletedCluster:
		_, err := r.Control.Exec(ctx, `SELECT queengate.set_cluster_status($1, 'deleting')`, d.owner.ID)
		return "gateways will finish the deletion; if the whole tenant was deleted, also run: queenctl tenants delete " + d.Tenant, err
	case d.Kind == WrongCell:
		return "assigned to cell " + d.Cell, r.assign(ctx, d, d.owner.Cell, d.here)
	case d.Kind == Interrupted && d.here.partial():
		if err := r.audit(ctx, "cell_copy_deleted", d); err != nil {
			return "", err
		}
		return "deleted the incomplete copy", d.here.drop(ctx)
	case d.Kind == Interrupted:
		if err := r.audit(ctx, "cell_copy_reopened", d); err != nil {
			return "", err
		}
		return "the cell serves the cluster", d.here.reopen(ctx, 0)
	}
	return "", nil
}

// audit precedes a change in a cell, so that no data is deleted without an entry.
func (r *Reconciler) audit(ctx context.Context, action string, d Difference) error {
	_, err := r.Control.Exec(ctx, `SELECT queengate.audit(NULL, NULL, $1, $2, jsonb_build_object('cell', $3::text, 'bytes', $4::bigint))`,
		action, d.Stored.ID.String(), d.Cell, d.Stored.RetainedBytes)
	return err
}

// Wipe deletes the data of a Wipeable difference for good.
func (r *Reconciler) Wipe(ctx context.Context, d Difference) error {
	action, remove := "cell_data_wiped", d.here.wipe
	if d.Kind == Misplaced {
		action, remove = "cell_copy_deleted", d.here.drop
		// One database that restarted between two reads would look like two.
		home, _ := d.in(d.owner.Cell)
		for _, held := range []replica{d.here, home} {
			if err := held.checkUnchanged(ctx); err != nil {
				return err
			}
		}
	}
	if err := r.audit(ctx, action, d); err != nil {
		return err
	}
	return remove(ctx)
}

// Attach creates a cluster for Attachable data, and its tenant if that is missing.
func (r *Reconciler) Attach(ctx context.Context, d Difference, tenant, cluster, plan string) error {
	_, err := r.Control.Exec(ctx, `SELECT queengate.attach_cluster($1, $2, $3, $4, $5)`, tenant, cluster, plan, d.Cell, d.Stored.ID)
	moved := slices.ContainsFunc(d.replicas, func(held replica) bool { return held.State != "" })
	if err != nil || !moved && d.Kind == Orphaned && !d.here.cell.rescue {
		return err
	}
	return r.assign(ctx, d, d.Cell, d.here)
}

func (d Difference) in(cell string) (replica, bool) {
	if i := slices.IndexFunc(d.replicas, func(held replica) bool { return held.cell.slug == cell }); i >= 0 {
		return d.replicas[i], true
	}
	return replica{}, false
}

// Assignable reports whether Assign accepts the cell: the cluster's own, or one that has a complete copy.
func (d Difference) Assignable(cell string) bool {
	held, read := d.in(cell)
	return slices.Contains([]Kind{Misplaced, Conflict, WrongCell, Missing}, d.Kind) && read && (held.complete() || cell == d.owner.Cell)
}

// Assign makes a cell serve the cluster with the data that it has, which may be none. Copies in other cells are kept.
func (r *Reconciler) Assign(ctx context.Context, d Difference, cell string) error {
	held, _ := d.in(cell)
	return r.assign(ctx, d, d.owner.Cell, held)
}

// assign records a new arrival, which makes the copy the newest. The cell comes first, so that the cluster never points
// to one that refuses it.
func (r *Reconciler) assign(ctx context.Context, d Difference, from string, to replica) error {
	var arrived int64
	if err := r.Control.QueryRow(ctx, `SELECT queengate.next_attempt($1)`, d.Stored.ID).Scan(&arrived); err != nil {
		return err
	}
	for _, held := range d.replicas {
		arrived = max(arrived, held.Version()+1)
	}
	if err := to.reopen(ctx, arrived); err != nil {
		return err
	}
	_, err := r.Control.Exec(ctx, `SELECT queengate.assign_cluster($1, $2, $3, $4)`, d.Stored.ID, from, to.cell.slug, arrived)
	return err
}
