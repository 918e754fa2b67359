// Package reconcile finds and repairs the differences between the control database and the cells that restoring one of them
// leaves behind. It reaches a cell through its brokers, with the cell key. docs/design/moves.md explains the rules.
package reconcile

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/controlplane/cellclient"
	"github.com/queengate/queengate/controlplane/restore/presence"
)

// Reconciler compares and repairs. Call Close when done.
type Reconciler struct {
	// Databases, if not nil, has the database of each cell. Compare then calls no broker, and its results cannot be repaired.
	Databases map[string]Database

	Control *pgxpool.Pool
	Key     ed25519.PrivateKey
	Brokers map[string][]string // addresses by cell, instead of those in the control database

	// TakeOver makes each cell switch to this control database before it is compared, and ends a hold on webhooks and email.
	TakeOver bool

	opened   []*cellclient.Cell
	compared []*cell
}

// Close closes the connections to brokers.
func (r *Reconciler) Close() {
	for _, c := range r.opened {
		c.Close()
	}
}

// ownersSQL returns what the control database knows of the broker tenants $1, and of all that have had a job. A job that
// was running at $2 makes the cells' reports inconsistent.
const ownersSQL = `WITH jobs AS (
    SELECT DISTINCT ON (broker_tenant) broker_tenant, id, coalesce(source, target) AS cell FROM queengate.moves
    WHERE coalesce(finished_at >= $2, true) ORDER BY broker_tenant, created_at DESC
), arrivals AS (
    SELECT broker_tenant, jsonb_object_agg(target, attempt ORDER BY attempt) AS by_cell, max(attempt) AS latest,
        max(attempt) FILTER (WHERE kind = 'import' OR attempts = 0) AS replaced FROM queengate.moves
    WHERE state = 'done' AND target IS NOT NULL GROUP BY broker_tenant
)
SELECT DISTINCT ON (s.id) s.id, c.id, coalesce(c.slug, d.cluster, ''), coalesce(t.slug::text, ''), coalesce(c.cell::text, ''),
    coalesce('deleting' IN (c.status, t.status), false), j.id, coalesce(j.cell, ''), a.by_cell,
    coalesce(a.latest, 0), coalesce(a.replaced, 0)
FROM (SELECT unnest($1::uuid[]) UNION SELECT broker_tenant FROM queengate.moves) s (id)
LEFT JOIN queengate.clusters c ON c.broker_tenant_uuid = s.id
LEFT JOIN queengate.tenants t ON t.id = c.tenant_id
LEFT JOIN queengate.deleted_broker_tenants d ON d.broker_tenant = s.id::text
LEFT JOIN jobs j ON j.broker_tenant = s.id
LEFT JOIN arrivals a ON a.broker_tenant = s.id
ORDER BY s.id`

type owner struct {
	BrokerTenant          uuid.UUID
	ID                    *uuid.UUID // nil: no cluster exists
	Cluster, Tenant, Cell string     // Cluster is also set for a deleted one
	Deleting              bool
	Job                   *uuid.UUID
	JobCell               string
	Arrivals              map[string]int64 // the last one, by cell
	Latest                int64            // the last arrival in any cell
	Replaced              int64            // the last import or assignment, which unlike a move can bring older data
}

// Compare returns the differences of every cell that can be read, and an error that names the others.
func (r *Reconciler) Compare(ctx context.Context) (found []Difference, unread error) {
	var began time.Time
	if err := r.Control.QueryRow(ctx, `SELECT clock_timestamp()`).Scan(&began); err != nil {
		return nil, fmt.Errorf("read the control database: %w", err)
	}
	rows, _ := r.Control.Query(ctx, `SELECT slug, base_url FROM queengate.cells WHERE status <> 'dead' ORDER BY slug`) // CollectRows reports the error
	listed, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Slug, BaseURL string }])
	if err != nil {
		return nil, fmt.Errorf("list the cells: %w", err)
	}
	// The cells are read first, so that a cluster created meanwhile does not look like an orphan.
	var cells []*cell
	var ids []uuid.UUID
	for _, row := range listed {
		c, err := r.read(ctx, row.Slug, row.BaseURL)
		if err != nil {
			unread = errors.Join(unread, fmt.Errorf("cannot compare cell %s: %w", row.Slug, err))
			continue
		}
		cells, ids = append(cells, c), slices.AppendSeq(ids, maps.Keys(c.tenants))
	}
	r.compared = cells
	// Only the cells can tell that production still runs. One that is down must not hold back the email of all the others.
	noneAnswered := len(cells) == 0 && unread != nil
	if r.TakeOver && !noneAnswered && !errors.Is(unread, presence.ErrInUse) {
		if _, err := r.Control.Exec(ctx, `SELECT queengate.release_notifications()`); err != nil {
			return nil, fmt.Errorf("release webhooks and email: %w", err)
		}
	}
	rows, _ = r.Control.Query(ctx, ownersSQL, ids, began)
	owners, err := pgx.CollectRows(rows, pgx.RowToStructByPos[owner])
	if err != nil {
		return nil, fmt.Errorf("read the control database: %w", err)
	}
	for _, o := range owners {
		one := comparison{owner: o, allRead: unread == nil}
		for _, c := range cells {
			held := c.tenants[o.BrokerTenant]
			held.cell, held.stored.ID, held.known = c, o.BrokerTenant, o.Arrivals[c.slug]
			one.replicas = append(one.replicas, held)
		}
		found = append(found, one.run()...)
	}
	return found, unread
}

func (r *Reconciler) read(ctx context.Context, slug, baseURL string) (*cell, error) {
	if r.Databases != nil {
		c := &cell{slug: slug, db: r.Databases[slug], tenants: map[uuid.UUID]replica{}}
		if c.db == nil {
			return nil, errors.New("its database was not given")
		}
		return c, c.read(ctx)
	}
	addresses := r.Brokers[slug]
	if len(addresses) == 0 {
		addresses = strings.Split(baseURL, ",")
	}
	brokers, err := cellclient.Open(ctx, slug, r.Key, addresses)
	if err != nil {
		return nil, err
	}
	r.opened = append(r.opened, brokers)
	if err := presence.Introduce(ctx, r.Control, brokers, r.TakeOver); err != nil {
		return nil, err
	}
	return readCell(ctx, brokers)
}
