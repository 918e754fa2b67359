package presence

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/lineage"
)

const (
	// maxLag is how long other gateways may have written after this one's last heartbeat. Beyond that, it has not seen the end of
	// the incarnation, and finding its heartbeat proves nothing.
	maxLag = 5 * time.Minute
	// finalHeartbeatTimeout bounds the delay of a shutdown during an outage.
	finalHeartbeatTimeout = time.Second

	// updateEpochSQL is one transaction. Like the start of an epoch, it does not wait for a standby.
	updateEpochSQL = `SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = local; SET LOCAL lock_timeout = '2s';
SELECT queengate.%s`
)

// ownHeartbeat is a heartbeat that this gateway has committed. The next incarnation has it unless writes were lost.
type ownHeartbeat struct {
	lineage.Incarnation
	saved bool // it is from before the gateway's start
}

// checkForLoss tells the database whether it has this gateway's last heartbeat of an earlier incarnation.
func (t *Tracker) checkForLoss(ctx context.Context, conn *pgconn.PgConn, found lineage.Lineage) error {
	t.mu.Lock()
	own := t.written
	if own.ID == found.ID() {
		own = t.earlier
	}
	t.mu.Unlock()
	if own.ID == "" || len(found) < 2 {
		return nil
	}
	switch survived := found[1].Heartbeat; {
	case own.Heartbeat > survived:
		return settleEpoch(ctx, conn, own.Heartbeat, !own.saved)
	case found.Heartbeat(own.ID) >= own.Heartbeat && survived-own.Heartbeat <= maxLag.Milliseconds():
		return settleEpoch(ctx, conn, 0, !own.saved)
	}
	return nil
}

// settleEpoch reports a lost heartbeat, or with 0 that none is lost.
func settleEpoch(ctx context.Context, conn *pgconn.PgConn, lost int64, keptRunning bool) error {
	call := fmt.Sprintf("settle_epoch(to_timestamp(nullif(%d, 0) / 1000.0), %t)", lost, keptRunning)
	if err := updateEpoch(ctx, conn, call); err != nil {
		return fmt.Errorf("record whether the control database has lost writes: %w", err)
	}
	return nil
}

// updateEpoch calls a routine. It fails only if a retry may help, because a gateway must be able to use a database that is full,
// read-only or not yet migrated.
func updateEpoch(ctx context.Context, conn *pgconn.PgConn, call string) error {
	_, err := conn.Exec(ctx, fmt.Sprintf(updateEpochSQL, call)).ReadAll()
	if err != nil && (pg.State(err) == "" || pg.LockTimeout(err) || pg.Retryable(err)) {
		return err
	}
	return nil
}

// loadHeartbeat must precede the first heartbeat.
func (a *Announcer) loadHeartbeat() {
	text, _ := os.ReadFile(a.opts.HeartbeatFile) // only a clean shutdown leaves it
	if saved, t := lineage.Parse(string(text)), a.opts.Tracker; saved != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.written = ownHeartbeat{saved[0], true}
	}
}

// settleAtStart reports what the saved heartbeat and the cells know of a loss, before the gateway can postpone any deletion.
func (a *Announcer) settleAtStart(ctx context.Context, moved bool) error {
	// In a backup of the data folder, the file would vouch for a backup of the database.
	if err := os.Remove(a.opts.HeartbeatFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		a.opts.Log.Warn("cannot remove the saved heartbeat", "err", err)
	}
	t := a.opts.Tracker
	t.mu.Lock()
	reached := t.current != nil
	t.mu.Unlock()
	if !reached { // Admit will check
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	conn, err := pg.Wrap(a.opts.Pool).Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	if moved {
		return settleEpoch(ctx, conn.Conn().PgConn(), 0, true)
	}
	return t.Admit(ctx, conn.Conn().PgConn())
}

// saveHeartbeat writes a heartbeat after the gateway's last request, and keeps it for the next start.
func (a *Announcer) saveHeartbeat(ctx context.Context) {
	if a.opts.HeartbeatFile == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finalHeartbeatTimeout)
	defer cancel()
	t := a.opts.Tracker
	_ = t.heartbeat(ctx, a.opts.Pool) // if the database is read-only or down, the previous one is the last
	t.mu.Lock()
	last := lineage.Lineage{t.written.Incarnation}
	t.mu.Unlock()
	if err := datadir.WriteFile(a.opts.HeartbeatFile, []byte(last.String()), 0o600); err != nil {
		a.opts.Log.Warn("cannot save the last heartbeat; maintenance of the control database may postpone scheduled deletions", "err", err)
	}
}
