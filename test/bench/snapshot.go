package main

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/janitor"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit/launch"
)

const (
	snapshotTenants = 150
	snapshotPeriod  = 700 * time.Millisecond // between a tenant's messages, as in the soak test

	// previousReserves are the fill factors of release 0.4.0.
	previousReserves = `ALTER TABLE queen.log_partitions SET (fillfactor = 20); ALTER TABLE queen.log_consumers SET (fillfactor = 20);
ALTER TABLE queen.tenants SET (fillfactor = 70); ALTER TABLE queen.queues SET (fillfactor = 100);
ALTER TABLE queen.group_registrations SET (fillfactor = 100)`
	currentReserves = `SELECT string_agg(format('ALTER TABLE %s SET (%s)', c.oid::regclass, o), '; ')
FROM pg_class c, unnest(c.reloptions) o WHERE c.relnamespace = 'queen'::regnamespace AND c.relkind = 'r' AND o LIKE 'fillfactor=%'`

	// tenMinutesOfVersions rewrites the rows as often as the soak test does while it holds its snapshot: for every message,
	// every ten seconds for the times of activity and the retained bytes, and once a minute for retention, whose updates are not HOT.
	tenMinutesOfVersions = `DO $$
DECLARE
    v_table text;
    v_set   text;
BEGIN
    FOR n IN 1..214 LOOP -- the messages of one partition
        FOR v_table, v_set IN SELECT name, assignment FROM (VALUES
            ('log_partitions', 'segments = segments', 214),
            ('log_consumers', 'committed = committed', 214),
            ('log_consumers', 'committed = committed', 214),
            ('queues', 'default_ack_at = default_ack_at', 60),
            ('tenants', 'retained_bytes = retained_bytes', 60),
            ('log_partitions', 'idle_since = coalesce(idle_since, created_at) - interval ''1 us''', 10)
        ) AS w (name, assignment, times) WHERE n * times % 214 < times LOOP
            EXECUTE format('UPDATE queen.%1$I t SET %2$s FROM (SELECT unnest(ARRAY(
                SELECT ctid FROM queen.%1$I ORDER BY random() FOR NO KEY UPDATE SKIP LOCKED))) r (version) WHERE t.ctid = r.version', v_table, v_set);
            COMMIT;
        END LOOP;
    END LOOP;
END $$`

	// cellBuffers sums the buffers of the cell's statements that match $1. It leaves out the control database's.
	cellBuffers = `SELECT coalesce(sum(shared_blks_hit + shared_blks_read), 0)::float8 FROM pg_stat_statements WHERE query ~ 'queen\.' AND query ~ $1`
)

// snapshots is the group that counts the buffers which PostgreSQL reads per message, without and with a long snapshot.
func (w *world) snapshots() group {
	measure := func(createdBefore, upgraded bool) func(context.Context, time.Duration) (sample, error) {
		return func(ctx context.Context, d time.Duration) (sample, error) {
			system, err := w.startSystem(ctx, w.bin, func(ctx context.Context, bin, data string) (*launch.Process, error) {
				return upWithStatementStatistics(ctx, bin, data, "QUEENGATE_BROKER_RETENTION_INTERVAL=1h") // see countBuffers
			})
			if err != nil {
				return sample{}, err
			}
			s, err := newTenantLoad(system, 2*time.Second).compareBuffers(ctx, d, createdBefore, upgraded)
			return s, errors.Join(err, system.stop())
		}
	}
	return group{
		name: "buffers", alone: true, optional: true,
		cases: []kase{
			{"buffers-new", "the soak test's load with 150 tenants, in a new database", measure(false, false)},
			{"buffers-previous", "with the fill factors of release 0.4.0", measure(true, false)},
			{"buffers-upgraded", "with rows that were created under those", measure(true, true)},
		},
	}
}

// upWithStatementStatistics starts a new system twice, because PostgreSQL loads pg_stat_statements only at its start.
func upWithStatementStatistics(ctx context.Context, bin, data string, env ...string) (*launch.Process, error) {
	up, err := launch.Up(ctx, bin, data, nil)
	if err != nil {
		return nil, err
	}
	defer up.Kill()
	db, err := pgx.Connect(ctx, up.Credentials.PostgresDSN)
	if err != nil {
		return nil, err
	}
	_, loaded := db.Exec(ctx, "ALTER SYSTEM SET shared_preload_libraries = pg_stat_statements")
	_, created := db.Exec(ctx, "CREATE EXTENSION pg_stat_statements")
	if err := errors.Join(loaded, created, db.Close(ctx), up.Stop(ctx)); err != nil {
		return nil, err
	}
	return launch.Up(ctx, bin, data, env)
}

func (r *tenantLoad) compareBuffers(ctx context.Context, d time.Duration, createdBefore, upgraded bool) (s sample, err error) {
	var upgrade string
	if err = r.w.db.QueryRow(ctx, currentReserves).Scan(&upgrade); err == nil && createdBefore {
		_, err = r.w.db.Exec(ctx, previousReserves)
	}
	if err == nil {
		err = r.createTenants(ctx, snapshotTenants)
	}
	if err != nil {
		return s, err
	}
	return r.whileConsuming(ctx, func(ctx context.Context) (s sample, err error) {
		for err == nil && slices.ContainsFunc(r.tenants, func(t *soakTenant) bool { return t.pushed < 2*soakPartitions }) {
			err = r.produce(ctx, time.Now(), soakPartitions*snapshotPeriod, snapshotPeriod) // creates the partitions and cursors
		}
		if err == nil && upgraded {
			_, err = r.w.db.Exec(ctx, upgrade)
		}
		if err == nil {
			s.figures, err = r.countBuffers(ctx, d, "no snapshot")
		}
		if err != nil {
			return s, err
		}
		snapshot, err := r.w.openSnapshot(ctx)
		if err != nil {
			return s, err
		}
		defer snapshot.Close(ctx)
		if err := r.addVersions(ctx); err != nil {
			return s, err
		}
		held, err := r.countBuffers(ctx, d, "snapshot held")
		s.figures = append(s.figures, held...)
		return s, errors.Join(err, snapshot.Ping(ctx))
	})
}

func (r *tenantLoad) addVersions(ctx context.Context) error {
	db, err := pgx.Connect(ctx, r.w.up.Credentials.PostgresDSN)
	if err != nil {
		return err
	}
	defer db.Close(ctx)
	if _, err = db.Exec(ctx, "SET statement_timeout = 0; SET synchronous_commit = off"); err == nil {
		_, err = db.Exec(ctx, tenMinutesOfVersions)
	}
	return err
}

// countBuffers runs the load for d and returns the buffers per message of each kind of work. The broker's janitor runs more or less
// often with the machine's speed, so one turn is taken here and counted as a minute's, as in the soak test.
func (r *tenantLoad) countBuffers(ctx context.Context, d time.Duration, label string) ([]figure, error) {
	if _, err := r.w.db.Exec(ctx, "SELECT pg_stat_statements_reset()"); err != nil {
		return nil, err
	}
	before := r.verified.Load()
	if err := r.produce(ctx, time.Now(), d, snapshotPeriod); err != nil {
		return nil, err
	}
	if _, err := r.w.db.Exec(ctx, "UPDATE queen.maintenance_leases SET next_due_at = now() WHERE task = 'retention'"); err != nil {
		return nil, err
	}
	var path, activity, all, withJanitor float64
	count := func(pattern string, sum *float64) error { return r.w.db.QueryRow(ctx, cellBuffers, pattern).Scan(sum) }
	err := errors.Join(
		count(`queen\.(push_|claim_(ready|bundle)|lease_pushed|ack_)`, &path), count("SET default_poll_at", &activity), count("", &all),
		janitor.New(slog.Default(), store.New(r.w.db), janitor.Config{}, janitor.Hooks{}).Turn(ctx), count("", &withJanitor),
	)
	perMessage := func(work string, buffers float64) figure {
		return figure{name: label + ": " + work, unit: "buffers per message", value: buffers / float64(r.verified.Load()-before)}
	}
	retention := (withJanitor - all) * d.Minutes()
	return []figure{
		perMessage("push, claim and ack", path), perMessage("times of activity", activity), perMessage("retention", retention),
		perMessage("all", all+retention),
	}, err
}
