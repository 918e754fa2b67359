package lab

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// startSecondDatabase gives the second cell a server of its own, so that each side of a move can fail alone.
func (c *SecondCell) startSecondDatabase(ctx context.Context) (err error) {
	if c.Postgres, err = c.lab.startServer(ctx, "pg-second"); err != nil {
		return err
	}
	c.dsn = dsn(c.Postgres.Port)
	return c.lab.once(ctx, "migrate-second", []string{"QUEENGATE_POSTGRES_DSN=" + c.dsn}, "migrate")
}

// Restart starts the broker if it is not running, and waits until it is ready.
func (c *SecondCell) Restart(ctx context.Context) error {
	if !c.Alive() {
		return c.Start(ctx, true)
	}
	return c.await(ctx, secondCellName, "http://"+c.addr+"/readyz")
}

// StartMove queues a move of the workloads' cluster to the second cell or back, unless it is there or on its way. It
// reports whether the cluster has arrived, and describes the latest job.
func (l *Lab) StartMove(ctx context.Context, toSecond bool) (arrived bool, latest string, err error) {
	to := CellName
	if toSecond {
		to = secondCellName
	}
	err = l.control(ctx, func(c *pgx.Conn) error {
		return c.QueryRow(ctx, `SELECT c.cell = $2 AND m.busy IS NOT TRUE, coalesce(m.latest, 'no job'),
				CASE WHEN c.cell <> $2 AND m.busy IS NOT TRUE THEN queengate.start_move(c.id, $2, true, 1 << 30, 60000, 0) END
			FROM queengate.clusters c LEFT JOIN LATERAL (
				SELECT finished_at IS NULL AS busy, concat_ws(', ', 'to ' || target, state, 'attempt ' || attempts, 'pause ' || pause_ms || ' ms', error, waiting_for) AS latest
				FROM queengate.moves WHERE cluster_id = c.id ORDER BY created_at DESC LIMIT 1) m ON true
			WHERE c.broker_tenant_uuid = $1`, l.cell.tenant, to).Scan(&arrived, &latest, nil)
	})
	return arrived, latest, err
}

// trapSQL makes every change of state in a table wait for an advisory lock, which nobody holds unless a Trap is set.
const trapSQL = `CREATE OR REPLACE FUNCTION public.rel_trap() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared(26, hashtext(TG_TABLE_NAME || NEW.state));
    RETURN NEW;
END $$;
CREATE OR REPLACE TRIGGER rel_trap BEFORE UPDATE ON queen.fences FOR EACH ROW WHEN (OLD.state <> NEW.state) EXECUTE FUNCTION public.rel_trap();
CREATE OR REPLACE TRIGGER rel_trap BEFORE UPDATE ON queengate.moves FOR EACH ROW WHEN (OLD.state <> NEW.state) EXECUTE FUNCTION public.rel_trap()`

// Trap holds a move just before one of its steps commits. The steps take milliseconds, so a fault could not hit them otherwise.
type Trap struct{ conn *pgx.Conn }

// SetTrap holds whatever would give a row of the table, fences or moves, that state.
func (p *Postgres) SetTrap(ctx context.Context, table, state string) (*Trap, error) {
	c, err := p.Connect(ctx, database)
	if err != nil {
		return nil, err
	}
	if _, err = c.Exec(ctx, trapSQL); err == nil {
		_, err = c.Exec(ctx, "SELECT pg_advisory_lock(26, hashtext($1))", table+state)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("set a trap in %s: %w", p.Name, err), c.Close(ctx))
	}
	return &Trap{c}, nil
}

// Sprung reports whether a step is waiting in the trap.
func (t *Trap) Sprung(ctx context.Context) (sprung bool) {
	err := t.conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND classid = 26 AND objsubid = 2 AND NOT granted)").Scan(&sprung)
	return err == nil && sprung
}

// Release lets the step go on, if it still can.
func (t *Trap) Release() { _ = t.conn.Close(context.Background()) }
