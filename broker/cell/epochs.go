package cell

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/epoch"
)

// lastEpochQuery includes the table's OID, which changes when a dump is restored into the same database. A recovery with a
// target time succeeds only if it finds a later commit, which it discards.
const lastEpochQuery = `SELECT '%[1]s.epochs'::regclass::oid, (SELECT incarnation FROM %[1]s.epochs ORDER BY id DESC LIMIT 1),
    EXISTS (SELECT FROM pg_settings WHERE name = 'recovery_target_time' AND setting <> '')`

// replayQuery reads what recovery has done since the server started. A standby replays commits that are younger than its
// process, and a restored backup does not.
const replayQuery = `SELECT pg_last_wal_replay_lsn() IS NOT NULL, t >= pg_postmaster_start_time(), to_json(t) #>> '{}' FROM pg_last_xact_replay_timestamp() t`

// beginEpochTx stands in for the session's settings, which follow the admission. The commit does not wait for a standby, which a
// promoted server may lack: any later commit that reaches one takes this one along.
const beginEpochTx = `BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = local; SET LOCAL lock_timeout = '2s'; SET LOCAL timezone = 'UTC';
SELECT to_json(%s.begin_epoch(%s)); COMMIT`

// beginCellEpoch records the incarnation that conn is being admitted to, before the broker writes to it.
// saved is the witness from before the broker's start.
func beginCellEpoch(ctx context.Context, log *slog.Logger, conn *pgconn.PgConn, saved pg.Witness) error {
	witness := pg.AdmissionOf(conn).Witness
	e, err := beginEpoch(ctx, conn, "queen", witnessSQL(witness))
	// A saved witness can be of any epoch, so it counts only within the period that this one may have lost.
	if err == nil && e.Kind != epoch.First && saved.At.After(e.LastWriteAt) && saved.At.Before(e.BeganAt) {
		witness = saved
		e, err = beginEpoch(ctx, conn, "queen", witnessSQL(witness))
	}
	switch {
	case pg.State(err) == "53100": // a refusal would also stop the acks and deletions that free space
		log.Error("cannot record the database's epoch because its disk is full; if it lost commits, readers by offset may skip messages", "err", err)
	case err != nil:
		return fmt.Errorf("record the database's epoch: %w", err)
	case e.Lost() && !witness.At.IsZero():
		log.Error("the database has lost commits", "kind", e.Kind, "last_write_at", e.LastWriteAt, "lost_until", e.LostUntil)
	}
	return nil
}

func witnessSQL(w pg.Witness) string {
	if w.At.IsZero() {
		return "NULL, NULL, NULL"
	}
	return fmt.Sprintf("%d, %d, '%s'", w.Partition, w.Base, w.At.UTC().Format(time.RFC3339Nano))
}

// beginControlEpoch is beginCellEpoch for the control database. A gateway must be able to read one that is full, read-only or not yet
// migrated, so it leaves those to a later process.
func beginControlEpoch(ctx context.Context, conn *pgconn.PgConn) error {
	if _, err := beginEpoch(ctx, conn, "queengate"); err != nil && (pg.State(err) == "" || pg.LockTimeout(err) || pg.Retryable(err)) {
		return fmt.Errorf("record the database's epoch: %w", err)
	}
	return nil
}

// beginEpoch calls a schema's begin_epoch. more has the SQL of further arguments.
func beginEpoch(ctx context.Context, conn *pgconn.PgConn, schema string, more ...string) (e epoch.Event, _ error) {
	results, err := conn.Exec(ctx, fmt.Sprintf(lastEpochQuery, schema)).ReadAll()
	if err != nil {
		return e, err
	}
	a, last := pg.AdmissionOf(conn), string(results[0].Rows[0][1])
	database := fmt.Sprintf("%s/%s ", a.Database, results[0].Rows[0][0])
	timeline := fmt.Sprintf("%s%d ", database, a.Timeline)

	var recovered, followed, targeted bool
	replayed := "NULL"
	if strings.HasPrefix(last, database) { // a server's recovery says nothing about a dump that was restored on it
		targeted = string(results[0].Rows[0][2]) == "t"

		if results, err := conn.Exec(ctx, replayQuery).ReadAll(); err == nil { // some managed services withhold the functions
			row := results[0].Rows[0]
			if recovered, followed = string(row[0]) == "t", string(row[1]) == "t"; row[2] != nil {
				replayed = fmt.Sprintf("'%s'", row[2])
			}
		}
	}
	kind := epoch.Restart
	switch {
	case last == "":
		kind = epoch.First
	case followed:
		kind = epoch.Failover
	case !strings.HasPrefix(last, timeline) && targeted:
		kind = epoch.Restore
	case !strings.HasPrefix(last, timeline):
		kind = epoch.Switch
	case recovered:
		kind = epoch.Recovery
	}
	args := append([]string{fmt.Sprintf("'%s%s', '%s'", timeline, a.Started, kind), replayed}, more...)
	if results, err = conn.Exec(ctx, fmt.Sprintf(beginEpochTx, schema, strings.Join(args, ", "))).ReadAll(); err != nil {
		_, _ = conn.Exec(ctx, "ROLLBACK").ReadAll() // if this fails, so does the session's next statement
		return e, err
	}
	err = json.Unmarshal(results[len(results)-2].Rows[0][0], &e)
	return e, err
}
