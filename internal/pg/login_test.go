package pg_test

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// wantLoginRefused checks that the operator learns the cause, and that a client learns only of an outage.
func wantLoginRefused(t *testing.T, dsn string) error {
	t.Helper()
	var log bytes.Buffer
	pool, watch := openWatched(t, pg.Config{DSN: dsn + " password=s3cret", Log: slog.New(slog.NewTextHandler(&log, nil))})
	_, err := pg.Wrap(pool).Exec(t.Context(), "SELECT")
	if e := wire.AsError(pg.Error("test", err)); e == nil || e.Code != wire.DatabaseUnavailable || e.Outcome != wire.OutcomeNone || e.Text() != string(dbfault.Unavailable) {
		t.Errorf("%s: got %v, want an outage without details", dsn, e)
	}
	if err := watch.Ping(t.Context()); err == nil || watch.Fault() != dbfault.LoginRefused {
		t.Errorf("%s: ping: %v, fault %q", dsn, err, watch.Fault())
	}
	if text := log.String(); strings.Count(text, string(dbfault.LoginRefused)) != 1 || strings.Contains(text, "s3cret") {
		t.Errorf("%s: log: %s", dsn, text)
	}
	return err
}

func TestARefusedLoginIsAnOutage(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, map[string]string{"pg_hba.conf": "local all changed scram-sha-256\nlocal all rejected reject\nlocal all all trust\n"})
	server.Exec(`CREATE ROLE changed LOGIN PASSWORD 'new'; CREATE ROLE rejected LOGIN; CREATE ROLE locked NOLOGIN; CREATE ROLE app LOGIN;
		REVOKE CONNECT ON DATABASE template1 FROM PUBLIC`)
	for login, startsAnyway := range map[string]bool{
		"user=changed": false, "user=rejected": false, "user=locked": false, "user=app dbname=template1": false, "dbname=missing": false,
		"dbname=template0": true,
	} {
		if err := wantLoginRefused(t, server.DSN()+" "+login); pg.Away(err) != startsAnyway {
			t.Errorf("%s: Away(%v) is not %v", login, err, startsAnyway)
		}
	}

	// It is no outage while sessions are open, and neither is a statement's error with the same state.
	pool, watch := openWatched(t, pg.Config{DSN: server.DSN() + " user=app"})
	held, err := pool.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer held.Release()
	if _, err := held.Exec(t.Context(), "TABLE pg_authid"); err == nil || pg.Unavailable(err) || watch.Fault() != dbfault.None {
		t.Errorf("a forbidden statement: %v, fault %q", err, watch.Fault())
	}
	server.Exec("ALTER ROLE app NOLOGIN")
	done := make(chan error, 1)
	go func() { done <- pg.Wrap(pool).QueryRow(t.Context(), "SELECT").Scan() }()
	testkit.Eventually(t, testkit.Patience, "a refusal", func() bool { return watch.Fault() == dbfault.LoginRefused })
	held.Release()
	if err, pinged := <-done, watch.Ping(t.Context()); err != nil || pinged != nil {
		t.Errorf("beside an open session: %v, ping: %v", err, pinged)
	}
}
