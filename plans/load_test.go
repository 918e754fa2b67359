package plans

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
)

// outdatedFile returns a file that has the fixture's key, and revokes that key.
func (f *fixture) outdatedFile() File {
	file := testFile(f.t)
	f.written(file)
	f.exec("SELECT queengate.revoke_api_key($1, $2)", f.cluster, f.key)
	return file
}

func TestStartWaitsForASlowFirstSession(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	f := setup(t, time.Hour)
	pool, err := pg.Open(t.Context(), pg.Config{DSN: f.pool.Config().ConnString() + " connect_timeout=8", Admit: func(context.Context, *pgconn.PgConn) error {
		time.Sleep(8 * time.Second) // as on a distant server, where these checks take many round trips
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	b := NewCache(slog.New(slog.NewTextHandler(t.Output(), nil)), pool, time.Hour, WithFile(f.outdatedFile()))
	if err := b.Load(t.Context()); err != nil || b.Snapshot().KeyByID(f.key) != nil {
		t.Errorf("want a start without the revoked key; the error is %v", err)
	}
}

func TestInterruptedLoadUsesTheFileOnlyInAnOutage(t *testing.T) {
	t.Parallel()
	const blocked = " FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'restarted' AND wait_event_type = 'Lock'"
	for name, c := range map[string]struct {
		event    func(*fixture, *line)
		fromFile bool
	}{
		"a slow statement": {func(*fixture, *line) { time.Sleep(time.Second) }, false},
		"a killed session": {func(f *fixture, _ *line) { f.exec("SELECT pg_terminate_backend(pid)" + blocked) }, false},
		"an outage":        {func(_ *fixture, l *line) { l.set(true) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, network := setup(t, time.Hour), &line{}
			pool := f.over(network, func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["application_name"] = "restarted" })
			b := NewCache(quiet, pool, time.Hour, WithFile(f.outdatedFile()))
			lock, err := f.pool.Begin(t.Context())
			if err == nil {
				_, err = lock.Exec(t.Context(), "SET LOCAL idle_in_transaction_session_timeout = 0; LOCK queengate.custom_domains")
			}
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = lock.Rollback(t.Context()) }() // after a failure
			loaded := make(chan error, 1)
			go func() { loaded <- b.Load(t.Context()) }()
			testkit.Eventually(t, testkit.Patience, "the load to block", func() bool { return scan[int](f, "SELECT count(*)"+blocked) > 0 })
			f.exec("SELECT queengate.revoke_session('during-the-load', now() + interval '1 hour')")
			c.event(f, network)
			if err := lock.Commit(t.Context()); err != nil {
				t.Fatal(err)
			}
			if err := <-loaded; err != nil {
				t.Fatal(err)
			}
			key, session := b.Snapshot().KeyByID(f.key) != nil, !b.Snapshot().Revoked("during-the-load")
			if key != c.fromFile || session != c.fromFile {
				t.Errorf("the revoked key and session are accepted: %v and %v, want %v", key, session, c.fromFile)
			}
		})
	}
}

// slowConn receives 10 KiB a second.
type slowConn struct{ net.Conn }

func (c slowConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), 1<<10)])
	time.Sleep(time.Duration(n) * time.Second / (10 << 10))
	return n, err
}

func TestLoadOutlastsItsTimeoutWhileRowsArrive(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	f := setup(t, time.Hour)
	f.exec("INSERT INTO queengate.revoked_tokens (jti, expires_at) SELECT md5(n::text), now() FROM generate_series(1, 2000) n") // 110 kB
	b := NewCache(quiet, f.over(&line{}, func(c *pgxpool.Config) {
		c.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return slowConn{conn}, err
		}
	}), time.Hour, WithFile(f.outdatedFile()))
	b.timeout = 10 * time.Second
	if err := b.Load(t.Context()); err != nil || b.Snapshot().KeyByID(f.key) != nil {
		t.Errorf("want a start without the revoked key; the error is %v", err)
	}
}

// One cache follows the change log, another reloads after each change, and a third restarts with the file from before it.
func TestComparingRowsFindsEveryKindOfChange(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	f, file := setup(t, time.Hour), testFile(t)
	following, reloading := f.written(testFile(t)), f.written(testFile(t))
	for _, s := range f.steps() {
		f.exec(s.sql, s.args...)
		restarted := NewCache(quiet, f.pool, time.Hour, WithFile(file))
		if err := errors.Join(following.refresh(t.Context()), reloading.reload(t.Context()), restarted.Load(t.Context()), restarted.store()); err != nil {
			t.Fatal(err)
		}
		sameSnapshot(t, reloading.Snapshot(), following.Snapshot())
		sameSnapshot(t, restarted.Snapshot(), following.Snapshot())
		if d := following.raw.compare(reloading.raw); len(d.keys)+len(d.clusters)+len(d.tenants) > 0 || t.Failed() {
			t.Fatalf("after %s, the raw rows differ by %+v", s.what, d)
		}
	}
}

func TestFullReloadKeepsWhatHasNotChanged(t *testing.T) {
	t.Parallel()
	f, file := setup(t, time.Hour), testFile(t)
	f.written(file)
	b := NewCache(quiet, f.pool, time.Hour, WithFile(file))
	if err := b.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	before := b.Snapshot().KeyByID(f.key)
	f.exec("SELECT queengate.create_cluster($1, 'other', 'dev', 'eu1')", f.tenant)
	if err := b.reload(t.Context()); err != nil || b.Snapshot().KeyByID(f.key) != before || b.file.stored.Load() == 0 {
		t.Errorf("want the same key and the same file; the error is %v", err)
	}
	f.exec("SELECT queengate.assign_plan($1, 'pro')", f.cluster)
	if err := b.reload(t.Context()); err != nil || before.Cluster.PlanCode != "free" || b.file.stored.Load() != 0 {
		t.Errorf("want an unchanged old snapshot and no file; the error is %v", err)
	}
}
