package cell

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func admitAt(t *testing.T, dsn string, admit func(context.Context, *pgconn.PgConn) error) error {
	t.Helper()
	pool, err := pg.Open(t.Context(), pg.Config{DSN: dsn, Admit: admit})
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	return pool.Ping(t.Context())
}

func TestABackupOfAnOlderReleaseKeepsItsID(t *testing.T) {
	t.Parallel()
	dump, err := os.ReadFile("../../migrations/testdata/broker-3acd358.sql")
	if err != nil {
		t.Fatal(err)
	}
	admit := SameQueueDatabase(slog.New(slog.DiscardHandler), "").Admit
	for range 2 {
		dsn := pgtest.DSN(t)
		conn, err := pgconn.Connect(t.Context(), dsn)
		if err != nil {
			t.Fatal(err)
		}
		_, err = conn.Exec(t.Context(), string(dump)).ReadAll()
		if err := errors.Join(err, conn.Close(t.Context()), Migrate(t.Context(), pg.Config{DSN: dsn}, migrations.Broker), admitAt(t, dsn, admit)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestAnUnwritableIDFileDoesNotRefuseTheDatabase(t *testing.T) {
	t.Parallel()
	c := &Identity{spoolDir: t.TempDir(), log: slog.New(slog.DiscardHandler)}
	if err := errors.Join(os.Mkdir(filepath.Join(c.spoolDir, identityFile), 0o700), c.accept("a")); err != nil {
		t.Fatal(err)
	}
	if err := c.accept("b"); !errors.Is(err, errOtherDatabase) {
		t.Errorf("got %v, want a refusal", err)
	}
}
