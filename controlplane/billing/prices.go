package billing

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/wait"
)

// applyPriceChanges brings new prices into the plan history, until none is left. After each batch it pauses for
// as long as the batch took.
func applyPriceChanges(ctx context.Context, db DB) error {
	for {
		began := time.Now()
		batch, cancel := context.WithTimeout(ctx, stepTimeout)
		rows, err := query[struct{ More bool }](batch, db, "SELECT queengate.apply_price_changes()")
		cancel()
		if err != nil || !rows[0].More || !wait.Sleep(ctx, time.Since(began)) {
			return err
		}
	}
}

// repriceTenant does so for one tenant, whose history is about to be read. Each cluster has its own transaction.
func repriceTenant(ctx context.Context, db DB, tenant uuid.UUID) error {
	clusters, err := query[struct{ ID uuid.UUID }](ctx, db,
		"SELECT id FROM queengate.clusters c WHERE tenant_id = $1 AND EXISTS (SELECT FROM queengate.pending_prices(c.id))", tenant)
	for i := 0; err == nil && i < len(clusters); i++ {
		_, err = query[struct{ Void any }](ctx, db, "SELECT queengate.reprice_cluster($1)", clusters[i].ID)
	}
	return err
}
