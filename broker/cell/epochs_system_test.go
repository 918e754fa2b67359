//go:build system

package cell

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/epoch"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func TestEachIncarnationIsRecordedOnceAndRaisesKVVersions(t *testing.T) {
	t.Parallel()
	primary := pgtest.NewServer(t, nil)
	for _, set := range []migrations.Set{migrations.Broker, migrations.Gateway} {
		if err := Migrate(t.Context(), pg.Config{DSN: primary.DSN()}, set); err != nil {
			t.Fatal(err)
		}
	}
	var version int64
	// want connects as two brokers and gateways would, and then draws a version.
	want := func(dsn string, kinds ...epoch.Kind) {
		t.Helper()
		for range 2 {
			d, err := OpenDatabase(t.Context(), pg.Config{DSN: dsn}, false)
			if err == nil {
				err = admitAt(t, dsn, SameControlDatabase())
			}
			if err != nil {
				t.Fatal(err)
			}
			var cell, control []string
			var audited int
			previous := version
			err = d.Pool.QueryRow(t.Context(),
				`SELECT ARRAY(SELECT kind FROM queen.epochs ORDER BY id), ARRAY(SELECT kind FROM queengate.epochs ORDER BY id),
				(SELECT count(*) FROM queengate.operations WHERE action = 'database_replaced'), nextval('queen.kv_version')`).Scan(&cell, &control,
				&audited, &version)
			d.Close()
			if err != nil || fmt.Sprint(cell, control) != fmt.Sprint(kinds, kinds) || audited != len(kinds)-1 || version <= previous {
				t.Fatalf("epochs %v and %v, want %v; %d audit entries; version %d after %d; %v", cell, control, kinds, audited, version, previous, err)
			}
		}
	}
	want(primary.DSN(), epoch.First)
	backup, standby := primary.Standby(), primary.Standby()
	pointInTime := primary.Standby()
	pointInTime.Exec("ALTER SYSTEM SET recovery_target_time = '" + primary.Ask("SELECT now()::text") + "'")
	pointInTime.Stop()
	backup.Detach()
	backup.Stop()
	primary.Exec("CREATE TABLE replicated ()")
	standby.AwaitReplay(primary)
	standby.Detach()
	pointInTime.Start()
	testkit.Eventually(t, testkit.Patience, "the recovery target", func() bool {
		return pointInTime.Ask("SELECT pg_get_wal_replay_pause_state()") == "paused"
	})
	pointInTime.Promote()
	want(pointInTime.DSN(), epoch.First, epoch.Restore)

	primary.Kill()
	primary.Start()
	want(primary.DSN(), epoch.First, epoch.Recovery)
	version, _ = strconv.ParseInt(primary.Ask("SELECT max(nextval('queen.kv_version'))::text FROM generate_series(1, 1000)"), 10, 64)

	standby.Promote()
	standby.StallCommits() // as after a promotion under strict synchronous replication
	if err := admitAt(t, standby.DSN(), SameControlDatabase()); err != nil {
		t.Fatal(err)
	}
	standby.ResumeCommits()
	want(standby.DSN(), epoch.First, epoch.Failover)

	backup.Start() // as Patroni starts a member
	backup.Promote()
	want(backup.DSN(), epoch.First, epoch.Switch)

	standby.Exec("CREATE DATABASE dump TEMPLATE postgres")
	want(strings.NewReplacer("dbname=postgres", "dbname=dump", "/postgres?", "/dump?").Replace(standby.DSN()), epoch.First, epoch.Failover,
		epoch.Switch)
}
