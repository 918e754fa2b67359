package presence

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/lineage"
)

// HoldAdvice says how to end the hold on webhooks and email.
const HoldAdvice = "if this database is production, and not a copy for staging or tests, run `queengate reconcile --take-over`"

// NotificationsHeld reports whether webhooks and email wait, because the control database was restored or copied.
func NotificationsHeld(ctx context.Context, control *pgxpool.Pool) (held bool, err error) {
	err = pg.Wrap(control).QueryRow(ctx, "SELECT queengate.notifications_held()").Scan(&held)
	return held, err
}

// follow tells the database if this gateway has used one of its earlier incarnations, which the gateway of a copy has not.
func (t *Tracker) follow(ctx context.Context, conn *pgconn.PgConn, found lineage.Lineage) error {
	t.mu.Lock()
	used, usedBeforeStart := t.current, t.beforeStart
	t.mu.Unlock()
	earlier := found[1:]
	keptRunning := false
	for i, in := range used {
		if (i == 0 || in.Heartbeat == lineage.Followed) && earlier.Has(in.ID) {
			keptRunning = true
		}
	}
	if !keptRunning && !earlier.Has(usedBeforeStart) {
		return nil
	}
	if err := updateEpoch(ctx, conn, fmt.Sprintf("follow_epoch(%t)", keptRunning)); err != nil {
		return fmt.Errorf("record that the gateway has followed the control database: %w", err)
	}
	return nil
}

// warnOfHold logs a hold. It is silent during an outage, which is logged elsewhere.
func (a *Announcer) warnOfHold(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	if held, _ := NotificationsHeld(ctx, a.opts.Pool); held {
		a.opts.Log.Warn("webhooks and email are held, because the control database was restored or copied; " + HoldAdvice)
	}
}
