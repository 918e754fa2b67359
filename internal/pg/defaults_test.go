package pg_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func wantText(t *testing.T, pool *pgxpool.Pool, sql, want string) {
	t.Helper()
	var got string
	if err := pool.QueryRow(t.Context(), sql).Scan(&got); err != nil || got != want {
		t.Errorf("%s: got %q, %v, want %q", sql, got, err, want)
	}
}

func migrate(t *testing.T, pool *pgxpool.Pool, set migrations.Set) {
	t.Helper()
	if err := migrations.Apply(t.Context(), pool.Config().ConnConfig, set); err != nil {
		t.Fatal(err)
	}
}

func TestDatabaseDefaultsAreOverridden(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	server.Exec("CREATE DATABASE odd")
	for _, setting := range []string{
		"synchronous_commit = off", "default_transaction_isolation = serializable", "client_encoding = WIN1252",
		"standard_conforming_strings = off", "array_nulls = off", "transform_null_equals = on", "datestyle = 'German'",
		"idle_session_timeout = '1min'", "exit_on_error = on", "plpgsql.extra_errors = 'all'", "search_path = nowhere", "jit = on",
	} {
		server.Exec("ALTER DATABASE odd SET " + setting)
	}
	pool := open(t, pg.Config{DSN: server.DSN() + " dbname=odd"})
	for sql, want := range map[string]string{
		"SHOW synchronous_commit":            "on",
		"SHOW transaction_isolation":         "read committed",
		"SHOW idle_session_timeout":          "0",
		"SHOW jit":                           "off",
		`SELECT length('Łódź\n')::text`:      "6",
		"SELECT '{NULL}'::text[]::text":      "{NULL}",
		"SELECT ((1 = NULL) IS NULL)::text":  "true",
		"SELECT make_date(2020, 1, 2)::text": "2020-01-02",
	} {
		wantText(t, pool, sql, want)
	}
	migrate(t, pool, migrations.Broker)
	migrate(t, pool, migrations.Gateway)

	for _, value := range []string{"local", "remote_apply"} {
		server.Set("synchronous_commit", value)
		pool = open(t, pg.Config{DSN: server.DSN(), MaxConn: 1})
		wantText(t, pool, "SHOW synchronous_commit", value)
		server.Set("synchronous_commit", "off")
		wantText(t, pool, "SHOW synchronous_commit", value)
	}
}

func TestUnsupportedDatabasesAreRefusedByName(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	server.Exec("CREATE DATABASE win ENCODING 'WIN1252' TEMPLATE template0")
	for address, want := range map[string]string{" dbname=win": "UTF8", " session_replication_role=replica": "session_replication_role"} {
		err := open(t, pg.Config{DSN: server.DSN() + address}).Ping(t.Context())
		if !errors.Is(err, pg.ErrUnsupported) || !strings.Contains(err.Error(), want) || pg.Away(err) {
			t.Errorf("%s: got %v, want a final error that names %s", address, err, want)
		}
	}

	// An installation that an earlier release made there stays usable.
	plain, err := pgxpool.New(t.Context(), server.DSN()+" dbname=win")
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	migrate(t, plain, migrations.Broker)
	wantText(t, open(t, pg.Config{DSN: server.DSN() + " dbname=win"}), "SHOW client_encoding", "WIN1252")
}

func TestReadOnlyDatabase(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	server.Exec("CREATE DATABASE frozen")
	server.Exec("ALTER DATABASE frozen SET default_transaction_read_only = on")
	dsn := server.DSN() + " dbname=frozen"
	reader, writer := open(t, pg.Config{DSN: dsn}), open(t, pg.Config{DSN: dsn, Watch: new(pg.Watch)})
	write := func(pool *pgxpool.Pool) error {
		_, err := pool.Exec(t.Context(), "CREATE TABLE IF NOT EXISTS t ()")
		return err
	}
	refused(t, writer, "read-only")
	wantText(t, reader, "SELECT 'reads work'", "reads work")
	if err := write(reader); !pg.Away(err) {
		t.Errorf("a write: got %v, want an outage", err)
	}

	server.Exec("ALTER DATABASE frozen RESET default_transaction_read_only")
	if err := write(writer); err != nil {
		t.Error(err)
	}
	for end := time.Now().Add(30 * time.Second); write(reader) != nil; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the pool keeps its read-only session")
		}
	}
}

func TestAnAddressIsNeverMisread(t *testing.T) {
	t.Parallel()
	const url = "postgres://queen@db.example/queen?sslmode=require"
	if pc, err := pg.Parse(pg.Config{DSN: "\n " + url + " \t"}); err != nil || pc.ConnConfig.Host != "db.example" {
		t.Errorf("surrounding blanks: %v", err)
	}
	for _, dsn := range []string{`"` + url + `"`, "jdbc:" + url, "DATABASE_URL=" + url, "\ufeff" + url, "# main\n" + url} {
		if _, err := pg.Parse(pg.Config{DSN: dsn}); !errors.Is(err, pg.ErrAddress) {
			t.Errorf("%q: got %v, want %v", dsn, err, pg.ErrAddress)
		}
	}
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, []byte("\ufeff-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := pg.Parse(pg.Config{DSN: url + "&sslrootcert=" + ca}); err == nil || !strings.Contains(err.Error(), "byte order mark") {
		t.Errorf("sslrootcert with a byte order mark: got %v", err)
	}
}
