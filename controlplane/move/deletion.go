package move

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/movewire"
)

// PrepareDeletion precedes each step of a cluster's deletion, and returns an error if that step must wait. After a restore,
// the cell may refuse all writes of the cluster, or hold data that was imported after the deletion and must stay.
func (m *Mover) PrepareDeletion(ctx context.Context, cluster, tenant uuid.UUID, slug string) error {
	c, err := m.openCell(ctx, slug, tenant)
	if errors.Is(err, errCellGone) {
		return nil
	} else if err != nil {
		return err
	}
	defer c.Close()
	held, err := c.record(ctx)
	if err != nil || held.State == "" {
		return err
	}
	var moving, detached bool
	err = pg.Wrap(m.Pool).QueryRow(ctx, `SELECT EXISTS (SELECT FROM queengate.moves WHERE broker_tenant = $2 AND finished_at IS NULL)
		OR NOT EXISTS (SELECT FROM queengate.clusters WHERE id = $1 AND cell = $4), queengate.spare_newer_data($1, $2, $3)`,
		cluster, tenant, held.Version(), slug).Scan(&moving, &detached)
	switch {
	case err != nil:
		return err
	case detached:
		return errors.New("the cell's data was imported after the deletion, so it is kept; run queengate reconcile")
	case moving: // its job releases the cell
		return nil
	}
	for c.attempt = held.Attempt + 1; !held.Settled(); {
		if out, err := c.do(ctx, movewire.Message{Step: movewire.Reopen}); err != nil || out.Done {
			return err
		}
	}
	return nil
}
