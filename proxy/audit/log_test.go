package audit

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

var quiet = slog.New(slog.DiscardHandler)

func query[T any](t *testing.T, pool *pgxpool.Pool, sql string, args ...any) (v T) {
	t.Helper()
	if err := pool.QueryRow(t.Context(), sql, args...).Scan(&v); err != nil {
		t.Fatal(err)
	}
	return v
}

func newCluster(t *testing.T) (*pgxpool.Pool, uuid.UUID) {
	pool := pgtest.New(t, migrations.Gateway)
	return pool, query[uuid.UUID](t, pool, `SELECT queengate.create_cluster(queengate.create_tenant('acme'), 'acme', 'free', 'eu1')
		FROM queengate.create_cell('eu1', 'http://127.0.0.1:6632')`)
}

func record(l *Log, cluster uuid.UUID, key string, n int) {
	for range n {
		l.Record(Source{cluster, Actor{Kind: "api_key", ID: key}, "queue_deleted"}, time.Now(), func(e *Entry) { e.Target = Text("a\x00\xffb") })
	}
}

// runAndStop runs a log that is stopped at once.
func runAndStop(t *testing.T, l *Log) {
	ctx, stop := context.WithCancel(t.Context())
	stop()
	l.Run(ctx)
}

func TestEntriesSurviveAnOutageAndARestart(t *testing.T) {
	t.Parallel()
	pool, cluster := newCluster(t)
	down, err := pgxpool.NewWithConfig(t.Context(), pool.Config())
	if err != nil {
		t.Fatal(err)
	}
	down.Close()
	file := filepath.Join(t.TempDir(), "audit.json")
	l := New(quiet, down, file)
	record(l, cluster, "flood", entryBurst+500)
	record(l, cluster, "other", 1)
	record(l, uuid.New(), "of a deleted cluster", 1)
	if l.Flush(t.Context()) == nil {
		t.Fatal("saved without a database")
	}
	afterCrash, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	l.close(t.Context())

	for range 2 { // the second time, the file repeats entries that are saved already
		l = New(quiet, pool, file)
		if err := l.readFile(); err != nil {
			t.Fatal(err)
		}
		for len(l.snapshot()) > 0 {
			if err := l.Flush(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		got := query[string](t, pool, `SELECT string_agg(concat_ws(' ', actor_id, n), ', ' ORDER BY actor_id) FROM (
			SELECT actor_id, sum(coalesce((meta ->> 'count')::int, 1)) AS n FROM queengate.data_operations GROUP BY 1) a`)
		if _, err := os.Stat(file); got != "flood 1500, other 1" || err == nil {
			t.Fatalf("saved %s; the file is gone: %v", got, err)
		}
		if err := os.WriteFile(file, afterCrash, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestWithoutAFileUnsavedEntriesAreLogged(t *testing.T) {
	t.Parallel()
	down, err := pgxpool.New(t.Context(), "host=/nonexistent")
	if err != nil {
		t.Fatal(err)
	}
	down.Close()
	var out strings.Builder
	l := New(slog.New(slog.NewTextHandler(&out, nil)), down, "")
	record(l, uuid.New(), "ci", 1)
	if runAndStop(t, l); !strings.Contains(out.String(), "actor_id=ci action=queue_deleted") {
		t.Errorf("logged: %s", out.String())
	}
}

func TestFloodsLeaveRoomInTheBuffer(t *testing.T) {
	t.Parallel()
	l := New(quiet, nil, "")
	flood := func(clusters, keys, requests int) {
		for range clusters {
			cluster := uuid.New()
			for key := range keys {
				record(l, cluster, fmt.Sprint(key), requests)
			}
		}
	}
	flood(10, 3, entryBurst)
	before := len(l.pending)
	if flood(1, 1, 10); len(l.pending) != before+10 {
		t.Errorf("a quiet cluster got %d of 10 entries", len(l.pending)-before)
	}
	if flood(200, 1, 100); len(l.pending) != maxPending {
		t.Errorf("%d entries are pending, want %d", len(l.pending), maxPending)
	}
}

func TestAFloodPushesOutOnlyItsOwnEntries(t *testing.T) {
	t.Parallel()
	pool, cluster := newCluster(t)
	query[any](t, pool, `SELECT queengate.record_data_operations(jsonb_agg(e)) FROM (
		SELECT gen_random_uuid() AS id, now() - i * interval '1 s' - CASE i WHEN 1 THEN interval '30 days' WHEN 2 THEN '13 months' ELSE '0' END AS at,
			$1::uuid AS cluster_id, 'token' AS actor, CASE WHEN i <= 2 THEN 'evidence' ELSE 'ci:' || i END AS actor_id, 'queue_deleted' AS action
		FROM generate_series(1, 10500) i) e`, cluster)
	query[any](t, pool, `SELECT queengate.sweep_data_operations()`)
	l := New(quiet, pool, "")
	record(l, cluster, "other", 1)
	if err := l.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	got := query[string](t, pool, `SELECT concat_ws(' ', count(*), count(*) FILTER (WHERE actor_id = 'evidence'),
		min(meta ->> 'count') FILTER (WHERE action = 'audit_entries_dropped')) FROM queengate.data_operations`)
	if want := "9001 1 1500"; got != want {
		t.Errorf("entries, old evidence and dropped: %s, want %s", got, want)
	}
}

func TestFieldsAreBoundedAndHoldNoData(t *testing.T) {
	t.Parallel()
	got := Fields([]byte(`{"queue":"a\u0000b","options":{"retentionSeconds":7},"value":"secret","payload":1,"items":[1],"headers":{"a":"b"}}`))
	if want := "{\"options\":{\"retentionSeconds\":7},\"queue\":\"a\ufffdb\"}"; string(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
	wide := map[string]string{}
	for i := range 200 {
		wide[fmt.Sprint(i)] = strings.Repeat("<", i/4)
	}
	body, _ := json.Marshal(wide)
	if n := len(Fields(body)); n == 0 || n > maxFieldsBytes {
		t.Errorf("%d bytes", n)
	}
}

func TestTheBufferDrainsWhileEntriesArrive(t *testing.T) {
	t.Parallel()
	pool, cluster := newCluster(t)
	l := New(quiet, pool, filepath.Join(t.TempDir(), "audit.json"))
	for i, change := range []string{"ADD CONSTRAINT broken CHECK (false)", "DROP CONSTRAINT broken"} {
		if _, err := pool.Exec(t.Context(), "ALTER TABLE queengate.data_operations "+change); err != nil {
			t.Fatal(err)
		}
		for round := range 3 {
			record(l, cluster, fmt.Sprint(i, round), batchSize/2)
			if err := l.Flush(t.Context()); (err != nil) != (i == 0) {
				t.Fatalf("after %s: %v", change, err)
			}
		}
	}
	saved := query[int](t, pool, "SELECT count(*) FROM queengate.data_operations")
	if _, err := os.Stat(l.file); saved != 3*batchSize || err == nil {
		t.Errorf("saved %d entries, want %d; the file is gone: %v", saved, 3*batchSize, err)
	}
}
