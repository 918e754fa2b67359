package plans

import (
	"context"
	"log/slog"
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
	t.Parallel()
	f := setup(t, time.Hour)
	var connectTimeout time.Duration
	pool, err := pg.Open(t.Context(), pg.Config{DSN: f.pool.Config().ConnString(), Admit: func(context.Context, *pgconn.PgConn) error {
		time.Sleep(connectTimeout) // as on a distant server, where these checks take many round trips
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	connectTimeout = pool.Config().ConnConfig.ConnectTimeout
	b := NewBook(slog.New(slog.NewTextHandler(t.Output(), nil)), pool, time.Hour, WithFile(f.outdatedFile()))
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
			b := NewBook(quiet, pool, time.Hour, WithFile(f.outdatedFile()))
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
