package presence

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/protocol/lineage"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func TestNotificationsAreHeldUnlessAGatewayHasFollowed(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, migrations.Gateway)
	conn, err := pool.Acquire(t.Context())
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
	survived := time.Now().Add(-time.Hour).UnixMilli()
	exec(`INSERT INTO queengate.incarnation_heartbeats VALUES ('old', $1)`, survived)

	// Each gateway last wrote in an incarnation, this many milliseconds after the heartbeat that survived.
	running := func(id string, after int64) *Tracker {
		last := lineage.Incarnation{ID: id, Heartbeat: survived + after}
		return &Tracker{current: lineage.Lineage{last}, written: ownHeartbeat{Incarnation: last}}
	}
	killed := func(id string) *Tracker {
		file := filepath.Join(t.TempDir(), "lineage")
		if err := os.WriteFile(file, []byte(id+":1"), 0o600); err != nil {
			t.Fatal(err)
		}
		tracker := new(Tracker)
		NewAnnouncer(Options{Tracker: tracker, File: file}).loadLineage()
		return tracker
	}
	stopped := func(after int64) *Tracker {
		tracker := killed("old")
		tracker.written = ownHeartbeat{lineage.Incarnation{ID: "old", Heartbeat: survived + after}, true}
		return tracker
	}
	for _, c := range []struct {
		name    string
		epochs  string // the database and kind of each
		gateway *Tracker
		held    bool
	}{
		{"a restart", "same:restart", new(Tracker), false},
		{"a crash", "same:recovery", new(Tracker), false},
		{"a failover", "same:failover", new(Tracker), false},
		{"a blue/green switch", "other:switch", running("old", 0), false},
		{"a failover with a loss that looks like a switch", "same:switch", running("old", 1000), false},
		{"pg_upgrade", "other:switch", stopped(0), false},
		{"all members of Patroni and all gateways crash", "same:switch", killed("old"), false},
		{"a dump on a new machine", "other:switch", new(Tracker), true},
		{"a base backup on a new machine", "same:switch", new(Tracker), true},
		{"an old dump", "other:switch", stopped(1000), true},
		{"an old base backup", "same:switch", stopped(1000), true},
		{"a dump after a crash", "other:switch", killed("old"), true},
		{"a point in time", "same:restore", stopped(0), true},
		{"staging gets a new dump while it runs", "other:switch", running("staging", 1000), true},
		{"staging gets a new base backup", "same:switch", killed("staging"), true},
		{"staging restarts", "other:switch other:restart", running("old", 0), true},
		{"staging is upgraded", "other:switch third:switch", running("old", 0), true},
	} {
		exec(`DELETE FROM queengate.epochs`)
		for i, epoch := range strings.Fields("same:first " + c.epochs) {
			database, kind, _ := strings.Cut(epoch, ":")
			exec(`SELECT queengate.begin_epoch($1 || ' ' || $2::integer, $3, NULL)`, database, i, kind)
		}
		if err := c.gateway.Admit(t.Context(), conn.Conn().PgConn()); err != nil {
			t.Fatal(err)
		}
		if held, err := NotificationsHeld(t.Context(), pool); err != nil || held != c.held {
			t.Errorf("%s: held is %t, want %t; %v", c.name, held, c.held, err)
		}
	}

	// The last case is still held when its epochs are older than the 1,000 that are kept.
	exec(`INSERT INTO queengate.epochs (id, incarnation, kind) VALUES (2000, 'late', 'restart')`)
	exec(`SELECT queengate.begin_epoch('later', 'restart', NULL)`)
	if held, err := NotificationsHeld(t.Context(), pool); err != nil || !held {
		t.Errorf("after 2,000 restarts, held is %t; %v", held, err)
	}
}
