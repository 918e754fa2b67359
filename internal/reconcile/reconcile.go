// Package reconcile finds and repairs the differences between the control database and the cells that restoring one of them
// leaves behind. It reaches a cell through its brokers, with the cell key.
package reconcile

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/wire"
)

// Kind says how the databases disagree about a broker tenant.
type Kind string

const (
	// Orphaned data belongs to no cluster. Only the operator knows whether to attach or wipe it.
	Orphaned Kind = "orphaned"
	// DeletedData is data of a cluster that was deleted.
	DeletedData Kind = "deleted-data"
	// DeletedCluster is a cluster that the control database offers although its cell has deleted it.
	DeletedCluster Kind = "deleted-cluster"
	// Misplaced data belongs to a cluster of another cell. It is never repaired, because two cells may share a database.
	Misplaced Kind = "misplaced"
)

// Difference is one disagreement. Tenant and Cluster are slugs, or empty where unknown.
type Difference struct {
	Kind            Kind
	Cell            string
	Tenant, Cluster string
	Stored          wire.StoredTenant

	clusterID uuid.UUID
}

// Reconciler compares and repairs.
type Reconciler struct {
	Control *pgxpool.Pool
	Key     ed25519.PrivateKey
	Brokers map[string][]string // addresses by cell, instead of those in the control database

	cells map[string]*cell
}

// Compare returns the differences of every cell that can be read, and an error that names the others.
func (r *Reconciler) Compare(ctx context.Context) (found []Difference, err error) {
	rows, _ := r.Control.Query(ctx, `SELECT slug, base_url FROM queengate.cells WHERE status <> 'dead' ORDER BY slug`) // CollectRows reports the error
	cells, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Slug, BaseURL string }])
	if err != nil {
		return nil, fmt.Errorf("list the cells: %w", err)
	}
	r.cells = map[string]*cell{}
	for _, row := range cells {
		c := &cell{slug: row.Slug, key: r.Key, brokers: r.Brokers[row.Slug]}
		if len(c.brokers) == 0 {
			c.brokers = strings.Split(row.BaseURL, ",")
		}
		r.cells[c.slug] = c
		// The cell is read first, so that a cluster created meanwhile does not look like an orphan.
		stored, cellErr := c.inventory(ctx)
		if cellErr != nil {
			err = errors.Join(err, fmt.Errorf("cannot compare cell %s: %w", c.slug, cellErr))
			continue
		}
		differences, dbErr := r.classify(ctx, c.slug, stored)
		if dbErr != nil {
			return nil, fmt.Errorf("read the control database: %w", dbErr)
		}
		found = append(found, differences...)
	}
	return found, err
}

// ownersSQL returns the cluster of each broker tenant. The audit log remembers those of deleted clusters.
const ownersSQL = `WITH deleted AS (
    SELECT meta ->> 'broker_tenant_uuid' AS id, target AS slug FROM queengate.operations WHERE action = 'cluster_deleted'
    UNION ALL
    SELECT c ->> 'broker_tenant_uuid', c ->> 'slug' FROM queengate.operations, jsonb_array_elements(meta -> 'clusters') c
    WHERE action = 'tenant_deleted'
)
SELECT DISTINCT ON (s.n) c.id, coalesce(c.slug, d.slug, ''), coalesce(t.slug::text, ''), coalesce(c.cell::text, ''),
    coalesce('deleting' IN (c.status, t.status), false)
FROM unnest($1::uuid[]) WITH ORDINALITY s (id, n)
LEFT JOIN queengate.clusters c ON c.broker_tenant_uuid = s.id
LEFT JOIN queengate.tenants t ON t.id = c.tenant_id
LEFT JOIN deleted d ON d.id = s.id::text
ORDER BY s.n`

type owner struct {
	ID                    *uuid.UUID // nil: no cluster exists
	Cluster, Tenant, Cell string
	Deleting              bool
}

func (r *Reconciler) classify(ctx context.Context, cell string, stored []wire.StoredTenant) (found []Difference, err error) {
	ids := make([]uuid.UUID, len(stored))
	for i := range stored {
		ids[i] = stored[i].ID
	}
	rows, _ := r.Control.Query(ctx, ownersSQL, ids) // CollectRows reports the error
	owners, err := pgx.CollectRows(rows, pgx.RowToStructByPos[owner])
	for i, o := range owners {
		d := Difference{Cell: cell, Tenant: o.Tenant, Cluster: o.Cluster, Stored: stored[i]}
		switch {
		case o.Cell == cell && d.Stored.Closed && !o.Deleting:
			d.Kind, d.clusterID = DeletedCluster, *o.ID
		case o.Cell == cell || !d.Stored.HasData:
			continue
		case o.ID != nil:
			d.Kind = Misplaced
		case o.Cluster != "" || d.Stored.Closed:
			d.Kind = DeletedData
		default:
			d.Kind = Orphaned
		}
		found = append(found, d)
	}
	return found, err
}

// FinishDeletion marks a DeletedCluster as deleting. Gateways do the rest.
func (r *Reconciler) FinishDeletion(ctx context.Context, d Difference) error {
	_, err := r.Control.Exec(ctx, `SELECT queengate.set_cluster_status($1, 'deleting')`, d.clusterID)
	return err
}

// Wipe deletes Orphaned data or DeletedData for good. It can be repeated after a failure.
func (r *Reconciler) Wipe(ctx context.Context, d Difference) error {
	// The audit entry comes first, so that no data is deleted without one.
	_, err := r.Control.Exec(ctx, `SELECT queengate.audit(NULL, NULL, 'cell_data_wiped', $1, jsonb_build_object('cell', $2::text, 'bytes', $3::bigint))`,
		d.Stored.ID.String(), d.Cell, d.Stored.RetainedBytes)
	if err != nil {
		return err
	}
	return r.cells[d.Cell].wipe(ctx, d.Stored.ID)
}

// Attach creates a cluster for Orphaned data, and its tenant if that is missing.
func (r *Reconciler) Attach(ctx context.Context, d Difference, tenant, cluster, plan string) error {
	_, err := r.Control.Exec(ctx, `SELECT queengate.attach_cluster($1, $2, $3, $4, $5)`, tenant, cluster, plan, d.Cell, d.Stored.ID)
	return err
}
