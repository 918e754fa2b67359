package presence

import (
	"fmt"
	"testing"
	"time"

	"github.com/queengate/queengate/broker/cell"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/lineage"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func TestDeletionsArePostponedUnlessAGatewayRulesOutALoss(t *testing.T) {
	t.Parallel()
	conn, err := pgtest.New(t, migrations.Gateway).Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Release()
	exec := func(sql string, args ...any) {
		t.Helper()
		if _, err := conn.Exec(t.Context(), sql, args...); err != nil {
			t.Fatal(err)
		}
	}
	survived := time.Now().Add(-time.Hour)
	exec(`INSERT INTO queengate.incarnation_heartbeats VALUES ('old', $1)`, survived.UnixMilli())
	exec(`INSERT INTO queengate.tenants (slug, name) VALUES ('acme', 'Acme')`)
	wrote := func(after time.Duration, saved bool) ownHeartbeat {
		return ownHeartbeat{lineage.Incarnation{ID: "old", Heartbeat: survived.Add(after).UnixMilli()}, saved}
	}
	running, stopped, ahead := wrote(-time.Second, false), wrote(0, true), wrote(time.Second, true)
	for i, c := range []struct {
		name, kind string
		gateways   []ownHeartbeat
		days       int
		lost       bool
	}{
		{"a blue/green switch", "switch", []ownHeartbeat{running}, 0, false},
		{"pg_upgrade", "switch", []ownHeartbeat{stopped}, 0, false},
		{"a long outage", "recovery", []ownHeartbeat{running}, 0, false},
		{"a slow restart", "restart", []ownHeartbeat{running}, 0, false},
		{"a snapshot of the whole machine", "restart", []ownHeartbeat{stopped}, 1, false},
		{"a dump on a new machine", "switch", []ownHeartbeat{{}}, 1, false},
		{"a gateway that stopped long before the dump", "switch", []ownHeartbeat{wrote(-time.Hour, true)}, 1, false},
		{"an old dump", "switch", []ownHeartbeat{ahead, ahead, running}, 1, true},
		{"only the second gateway notices", "switch", []ownHeartbeat{running, ahead}, 1, true},
		{"it notices after the postponement", "switch", []ownHeartbeat{{}, ahead}, 1, true},
		{"an asynchronous failover", "failover", []ownHeartbeat{ahead}, 1, true},
		{"a point in time", "restore", []ownHeartbeat{running}, 1, false},
		{"a gateway returns from an abandoned move", "failover", []ownHeartbeat{wrote(2*time.Hour, true)}, 0, false},
	} {
		exec(`UPDATE queengate.tenants SET delete_at = '2100-01-01Z'::timestamptz + $1 * interval '1 s'`, i)
		exec(`SELECT queengate.begin_epoch($1, $2, $3)`, c.name, c.kind, survived)
		for _, own := range c.gateways {
			if err := (&Tracker{written: own}).Admit(t.Context(), conn.Conn().PgConn()); err != nil {
				t.Fatal(err)
			}
			exec(`SELECT queengate.start_due_deletions()`)
		}
		var days int
		var lost bool
		err := conn.QueryRow(t.Context(), `SELECT extract(day FROM delete_at - '2100-01-01Z')::int, lost_until IS NOT NULL
			FROM queengate.tenants, queengate.epochs WHERE incarnation = $1`, c.name).Scan(&days, &lost)
		if err != nil || days != c.days || lost != c.lost {
			t.Errorf("%s: postponed by %d days, want %d; known loss %t, want %t; %v", c.name, days, c.days, lost, c.lost, err)
		}
	}
}

func TestOnlyADatabaseThatAnswersIsReportedAsReadOnly(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	if err := cell.Migrate(t.Context(), pg.Config{DSN: server.DSN()}, migrations.Gateway); err != nil {
		t.Fatal(err)
	}
	for i, attrs := range []string{"any", "read-write"} {
		var tracker Tracker
		pool, err := pg.Open(t.Context(), pg.Config{DSN: server.DSN() + " target_session_attrs=" + attrs, Admit: cell.SameControlDatabase(tracker.Admit)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(pool.Close)
		await := func(state string, fails, readOnly bool) {
			t.Helper()
			testkit.Eventually(t, testkit.Patience, attrs+": "+state, func() bool {
				return (tracker.heartbeat(t.Context(), pool) != nil) == fails && tracker.readOnly.Load() == readOnly
			})
		}
		server.Set("default_transaction_read_only", "on")
		await("read-only", true, true)
		server.Stop()
		await("down", true, false)
		server.Start()
		await("read-only after a restart", true, true)
		server.Set("default_transaction_read_only", "off")
		await("writable", false, false)
		testkit.Eventually(t, testkit.Patience, "the epoch that could not be recorded before", func() bool {
			return pool.Ping(t.Context()) == nil && server.Ask("SELECT count(*)::text FROM queengate.epochs") == fmt.Sprint(i+1)
		})
	}
}
