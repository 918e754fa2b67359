package main

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

// Just enough tables to pass for the databases of Queen's broker and proxy.
const (
	queenBrokerTables = `CREATE SCHEMA queen;
		CREATE TABLE queen.queues (id uuid, name text, namespace text, task text, lease_time int, dlq_after_max_retries bool);`
	queenProxyTables = `CREATE SCHEMA queen_proxy; CREATE TABLE queen_proxy.tenants (id uuid);`
)

// databaseWith creates a database with the given migration sets, and runs sql in it.
func databaseWith(t *testing.T, sql string, sets ...migrations.Set) (dsn string, conn *pgx.Conn) {
	t.Helper()
	dsn = pgtest.DSN(t, sets...)
	conn, err := pgx.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.Background()) })
	if _, err := conn.Exec(t.Context(), sql); err != nil {
		t.Fatal(err)
	}
	return dsn, conn
}

func TestCommandsLeaveQueensDatabaseUnchanged(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	keys, err := datadir.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer keys.Close()
	if _, err := keys.EnsureCellKey(); err != nil {
		t.Fatal(err)
	}
	for name, tables := range map[string]string{
		"broker":                   queenBrokerTables,
		"proxy":                    queenProxyTables,
		"after a failed migration": queenBrokerTables + `CREATE TABLE queengate_broker_version AS SELECT 1 AS version_id, true AS is_applied`,
	} {
		dsn, conn := databaseWith(t, tables)
		countObjects := func() (n int) {
			const sql = `SELECT (SELECT count(*) FROM pg_class) + (SELECT count(*) FROM pg_namespace) + (SELECT count(*) FROM pg_proc)`
			if err := conn.QueryRow(t.Context(), sql).Scan(&n); err != nil {
				t.Fatal(err)
			}
			return n
		}
		before := countObjects()
		refuses := func(command string, environ ...string) {
			ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
			defer cancel()
			environ = append(environ, "QUEENGATE_POSTGRES_DSN="+dsn, "QUEENGATE_DATA="+t.TempDir(), "QUEENGATE_BROKER_TENANCY=off",
				"QUEENGATE_GATEWAY_CELL_KEY_FILE="+keys.Path("keys", "cell.key"),
				"QUEENGATE_HTTP=127.0.0.1:0", "QUEENGATE_HTTPS=off", "QUEENGATE_BROKER_ADDR=127.0.0.1:0", "QUEENGATE_OPS=127.0.0.1:0")
			out := &watch{seen: make(chan struct{}), want: "it belongs to Queen MQ"}
			if status := app(ctx, strings.Fields(command), environ, out, out); status != 1 || !strings.Contains(out.String(), out.want) {
				t.Errorf("%s: %s ended with status %d, want 1 and %q:\n%s", name, command, status, out.want, out)
			}
			if created := countObjects() - before; created != 0 {
				t.Fatalf("%s: %s created %d database objects", name, command, created)
			}
		}
		refuses("broker", "QUEENGATE_BROKER_MIGRATE=true")
		for _, command := range []string{
			"broker", "gateway", "up", "migrate", "migrate --set gateway", "bootstrap --tenant a --cluster a --cell a",
			"operator --email a@example.com", "reconcile", "export --cluster a --file -",
		} {
			refuses(command)
		}
	}
}

func TestAnInstallationBesideQueensTablesKeepsWorking(t *testing.T) {
	t.Parallel()
	for set, tables := range map[migrations.Set]string{
		migrations.Gateway: queenBrokerTables + queenProxyTables,
		migrations.Broker:  queenProxyTables,
	} {
		dsn, _ := databaseWith(t, tables, set)
		var stderr strings.Builder
		if app(t.Context(), []string{"migrate", "--set", string(set)}, []string{"QUEENGATE_POSTGRES_DSN=" + dsn}, io.Discard, &stderr) != 0 {
			t.Errorf("%s: %s", set, &stderr)
		}
	}
}
