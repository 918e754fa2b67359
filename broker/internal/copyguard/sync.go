package copyguard

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/wait"
)

const (
	// syncInterval is how often a broker tells the others that it hears the owner.
	syncInterval          = 15 * time.Second
	candidateSyncInterval = 2 * time.Second
	syncTimeout           = 5 * time.Second
	syncPause             = 50 * time.Millisecond
	retryPause            = time.Second
)

// The row's updated_at is when any broker last heard the owner. A time in the future counts as now.
const (
	lockSQL = `INSERT INTO queen.system_state AS s (key, value) VALUES ('control_database', '{}')
ON CONFLICT (key) DO UPDATE SET updated_at = least(s.updated_at, now()) RETURNING value, now() - updated_at`
	saveSQL = `UPDATE queen.system_state SET value = $1, updated_at = now() - $2::interval WHERE key = 'control_database'`
)

// Run shares the record with the cell's other brokers until ctx ends. It runs no SQL unless tokens carry a lineage.
func (g *Guard) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-g.wake:
		}
		pause := syncPause
		if err := g.sync(ctx); err != nil {
			g.deps.Log.Debug("cannot save which control database the cell serves; will retry", "err", err)
			pause = retryPause
			g.requestSync()
		}
		wait.Sleep(ctx, pause)
	}
}

func (g *Guard) requestSync() {
	select {
	case g.wake <- struct{}{}:
	default: // already requested
	}
}

func (g *Guard) sync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	began := g.now()
	err := g.deps.InTx(ctx, "control database", func(tx pgx.Tx) error {
		local, err := pg.Fingerprint(ctx, tx.Conn().PgConn())
		if err != nil {
			return err
		}
		var stored record
		var silence time.Duration
		if err := tx.QueryRow(ctx, lockSQL).Scan(&stored, &silence); err != nil {
			return err
		}
		g.mu.Lock()
		now := g.now()
		if g.failing { // no broker could report the owner during the outage
			silence = 0
		}
		g.record.merge(stored)
		g.owner.Store(g.record.Owner.ID())
		g.local, g.synced, g.heardElsewhere = local, began, now.Add(-silence)
		stored, silence = g.record, min(silence, now.Sub(g.heard))
		g.mu.Unlock()
		_, err = tx.Exec(ctx, saveSQL, stored, silence)
		return err
	})
	g.mu.Lock()
	defer g.mu.Unlock()
	g.failing = err != nil
	return err
}
