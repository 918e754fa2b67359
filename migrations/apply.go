package migrations

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"
)

const (
	turnWait  = 5 * time.Minute  // for another process that migrates
	idleLimit = 10 * time.Second // frees the locks of a process that hangs while it replaces the routines
)

// Requests queue behind a migration that waits for a lock, and can deadlock with one that already holds another. The first
// attempts of each step therefore wait for much less than deadlock_timeout, and back out before PostgreSQL aborts a request.
// The others wait for tableWait, because only a wait beyond deadlock_timeout interrupts autovacuum.
const (
	shortWait  = 200 * time.Millisecond
	shortTries = 5
	tableWait  = 3 * time.Second
	tries      = 20
	pauseWait  = 2 * time.Second // between attempts
)

// ErrBusy says that another process has been migrating all the time.
var ErrBusy = errors.New("another process has been migrating the database for " + turnWait.String())

// Apply brings the database to the newest schema of the set. It waits for another process that is doing the same (up to
// five minutes, then ErrBusy) and gives way to long transactions, up to twenty times per migration. Statements have no
// bound of their own. The next release's schema is left as it is. It changes nothing if it returns ErrTooOld or
// ErrServersRunning.
//
// The routines change in one transaction, after the numbered migrations. If Apply fails or is interrupted, the previous
// release keeps working, and another call continues.
func Apply(ctx context.Context, cfg *pgx.ConnConfig, set Set) error {
	if err := apply(ctx, cfg, set, turnWait); err != nil {
		return fmt.Errorf("migrate %s: %w", set, err)
	}
	return nil
}

func apply(ctx context.Context, cfg *pgx.ConnConfig, set Set, turn time.Duration) error {
	db := stdlib.OpenDB(*cfg, stdlib.OptionAfterConnect(unbounded))
	defer db.Close()
	db.SetMaxOpenConns(2) // one holds the advisory lock, so applyNumbered always gets the other
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := takeTurn(ctx, conn, turn); err != nil {
		return err
	}
	defer conn.ExecContext(context.WithoutCancel(ctx), "SELECT pg_advisory_unlock($1)", lockID)

	err = conn.Raw(func(dc any) error { return checkServersStopped(ctx, dc.(*stdlib.Conn).Conn()) })
	if err != nil {
		return err
	}
	if err := applyNumbered(ctx, db, set); err != nil {
		return err
	}
	return conn.Raw(func(dc any) error { return applyRoutines(ctx, dc.(*stdlib.Conn).Conn(), set) })
}

// applyNumbered runs the missing migrations one at a time, so that each starts with short waits and has all its attempts.
func applyNumbered(ctx context.Context, db *sql.DB, set Set) error {
	sub, err := fs.Sub(files, string(set))
	if err != nil {
		return err
	}
	p, err := goose.NewProvider(goose.DialectPostgres, db, sub, goose.WithTableName(set.table()), goose.WithDisableGlobalRegistry(true))
	for err == nil {
		err = givingWay(ctx, func(lockWait time.Duration) error {
			// A session setting also covers the migrations that run outside a transaction.
			if _, err := db.ExecContext(ctx, setLockTimeout, strconv.FormatInt(lockWait.Milliseconds(), 10)); err != nil {
				return err
			}
			_, err := p.UpByOne(ctx)
			return err
		})
	}
	if errors.Is(err, goose.ErrNoNextVersion) {
		return nil
	}
	return err
}

const setLockTimeout = "SELECT set_config('lock_timeout', $1, false)"

// unbounded replaces the bounds of a session: a migration may take its time, but not wait for others.
func unbounded(ctx context.Context, c *pgx.Conn) error {
	_, err := c.Exec(ctx, fmt.Sprintf("SET statement_timeout = 0; SET idle_in_transaction_session_timeout = 0; SET lock_timeout = %d", tableWait.Milliseconds()))
	return err
}

// takeTurn waits for the advisory lock, which holds until conn ends.
func takeTurn(ctx context.Context, conn *sql.Conn, turn time.Duration) error {
	wait := func(d time.Duration) error {
		_, err := conn.ExecContext(ctx, setLockTimeout, strconv.FormatInt(d.Milliseconds(), 10))
		return err
	}
	if err := wait(turn); err != nil {
		return err
	}
	if _, err := conn.ExecContext(ctx, "SELECT pg_advisory_lock($1)", lockID); lockedOut(err) {
		return ErrBusy
	} else if err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	return wait(tableWait)
}

// givingWay repeats step after a lock timeout or a deadlock, which have rolled back its current transaction.
func givingWay(ctx context.Context, step func(lockWait time.Duration) error) error {
	for n := 1; ; n++ {
		lockWait := shortWait
		if n > shortTries {
			lockWait = tableWait
		}
		err := step(lockWait)
		if n == tries || !lockedOut(err) && state(err) != "40P01" {
			return err
		}
		select {
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		case <-time.After(pauseWait):
		}
	}
}

// lockedOut reports that a lock_timeout ran out.
func lockedOut(err error) bool {
	return state(err) == "55P03"
}

// applyRoutines commits the changed routines, their hashes and the generation together, because routines call each other
// across files, and a broker refuses hashes that do not belong to the generation.
func applyRoutines(ctx context.Context, conn *pgx.Conn, set Set) error {
	return givingWay(ctx, func(lockWait time.Duration) error {
		begin := fmt.Sprintf("BEGIN; SET LOCAL lock_timeout = %d; SET LOCAL idle_in_transaction_session_timeout = %d", lockWait.Milliseconds(), idleLimit.Milliseconds())
		return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: begin}, func(tx pgx.Tx) error { return replaceRoutines(ctx, tx, set) })
	})
}

// replaceRoutines runs every routine file whose text is not the one last applied, unless the database has a newer generation.
func replaceRoutines(ctx context.Context, tx pgx.Tx, set Set) error {
	if _, err := tx.Exec(ctx, `CREATE TABLE IF NOT EXISTS public.queengate_routines (
		name text PRIMARY KEY, hash text NOT NULL, applied_at timestamptz NOT NULL DEFAULT now())`); err != nil {
		return fmt.Errorf("routines: %w", err)
	}
	conn := tx.Conn().PgConn()
	have, stored, err := appliedRoutines(ctx, conn, set)
	if err != nil || stored > generation {
		return err
	}
	changed := map[string]string{}
	for _, r := range set.routines() {
		if have[r.name] == r.hash {
			continue
		}
		if _, err := conn.Exec(ctx, r.text).ReadAll(); err != nil {
			return fmt.Errorf("%s: %w", r.name, err)
		}
		changed[r.name] = r.hash
	}
	if stored < generation {
		changed[set.generationRow()] = generationText
	}
	if len(changed) == 0 {
		return nil
	}
	hashes, err := json.Marshal(changed)
	if err != nil {
		return err
	}
	if _, err := tx.Exec(ctx, `INSERT INTO public.queengate_routines (name, hash) SELECT * FROM json_each_text($1)
		ON CONFLICT (name) DO UPDATE SET hash = excluded.hash, applied_at = now()`, string(hashes)); err != nil {
		return fmt.Errorf("save the hashes of the routines: %w", err)
	}
	return nil
}
