package reconcile

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/controlplane/restore/presence"
)

// Notice is something that an operator should check after a restore, although the databases agree about it.
type Notice struct{ Text, Advice string }

// Notices lists the recent failovers and restores, a hold on webhooks and email, the pending deletions, and the clusters in the rescue
// cells that Compare has found.
func (r *Reconciler) Notices(ctx context.Context) ([]Notice, error) {
	all, err := r.epochNotices(ctx)
	if err != nil {
		return nil, err
	}
	held, err := presence.NotificationsHeld(ctx, r.Control)
	if err != nil {
		return all, fmt.Errorf("look for a hold on webhooks and email: %w", err)
	}
	if held {
		all = append(all, Notice{"held notifications: the control database sends no webhooks or email", presence.HoldAdvice})
	}
	var kind, slug, cell string
	var begun bool
	var at *time.Time
	rows, _ := r.Control.Query(ctx, `SELECT kind, slug, status = 'deleting', delete_at FROM (
		SELECT 'tenant' AS kind, slug::text, status::text, delete_at FROM queengate.tenants
		UNION ALL SELECT 'cluster', slug, status, delete_at FROM queengate.clusters) d
		WHERE status = 'deleting' OR delete_at IS NOT NULL ORDER BY delete_at NULLS FIRST, kind, slug`) // ForEachRow reports the error
	_, err = pgx.ForEachRow(rows, []any{&kind, &slug, &begun, &at}, func() error {
		when, advice := "is being deleted", "this cannot be undone; if it is a mistake, rescue the data from a backup afterwards"
		if !begun {
			when = "is scheduled for deletion at " + at.UTC().Format(time.RFC3339)
			advice = fmt.Sprintf("a restore may have lost an undo; an owner can repeat it, or you can send DELETE /%ss/%s/deletion to the admin API", kind, slug)
		}
		all = append(all, Notice{fmt.Sprintf("pending deletion: %s %s %s", kind, slug, when), advice})
		return nil
	})
	if err != nil {
		return all, fmt.Errorf("list the pending deletions: %w", err)
	}
	var rescueCells []string
	for _, c := range r.compared {
		if c.rescue {
			rescueCells = append(rescueCells, c.slug)
		}
	}
	rows, _ = r.Control.Query(ctx, `SELECT slug, cell FROM queengate.clusters WHERE cell = ANY ($1::text[]) ORDER BY slug`, rescueCells)
	_, err = pgx.ForEachRow(rows, []any{&slug, &cell}, func() error {
		all = append(all, Notice{
			fmt.Sprintf("unfinished rescue: cluster %s is in cell %s, where timers, redrives and retention do not run", slug, cell),
			fmt.Sprintf("move it with: queenctl clusters move %s CELL --wait", slug),
		})
		return nil
	})
	if err != nil {
		return all, fmt.Errorf("list the clusters in rescue cells: %w", err)
	}
	return all, nil
}
