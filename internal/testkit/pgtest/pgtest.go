// Package pgtest gives each test a database of its own, cloned from a migrated template.
package pgtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/migrations"
)

// Env names the variable with the address of the test server (make test sets it).
const Env = "QUEENGATE_TEST_POSTGRES"

var serial atomic.Int64

// New returns a pool on a fresh database with the sets applied. The database is dropped when the test ends. Without a
// server the test fails.
func New(t testing.TB, sets ...migrations.Set) *pgxpool.Pool {
	t.Helper()
	pool := open(t, DSN(t, sets...))
	t.Cleanup(pool.Close)
	return pool
}

// DSN is New for tests that open their own connections.
func DSN(t testing.TB, sets ...migrations.Set) string {
	t.Helper()
	name := create(t, sets...)
	t.Cleanup(func() { drop(t, name) })
	return dsnOf(t, name)
}

func open(t testing.TB, dsn string) *pgxpool.Pool {
	t.Helper()
	// Tests hold locks in open transactions, on a busy machine for longer than the product allows.
	dsn += " idle_in_transaction_session_timeout=0"
	pool, err := pg.Open(context.Background(), pg.Config{DSN: dsn, MaxConn: 16})
	if err != nil {
		t.Fatal(err)
	}
	return pool
}

func create(t testing.TB, sets ...migrations.Set) (name string) {
	t.Helper()
	if os.Getenv(Env) == "" {
		t.Fatalf("%s is not set: run the tests with `make test`", Env)
	}
	name = fmt.Sprintf("t_%d_%d_%d", os.Getpid(), time.Now().UnixNano()%1e9, serial.Add(1))
	if err := asAdmin(func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, fmt.Sprintf("CREATE DATABASE %s TEMPLATE %s STRATEGY FILE_COPY", name, ensureTemplate(t, ctx, conn, sets)))
		return err
	}); err != nil {
		t.Fatalf("create a test database: %v", err)
	}
	return name
}

func drop(t testing.TB, name string) {
	if err := asAdmin(func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "DROP DATABASE IF EXISTS "+name+" WITH (FORCE)")
		return err
	}); err != nil {
		t.Logf("drop %s: %v", name, err)
	}
}

// idleAdmins keeps sessions between tests, because opening one costs as much as cloning a database. A pgxpool would leave a
// goroutine for the leak checks to find.
var idleAdmins = make(chan *pgx.Conn, 8)

func asAdmin(f func(context.Context, *pgx.Conn) error) (err error) {
	ctx := context.Background()
	var conn *pgx.Conn
	select {
	case conn = <-idleAdmins:
	default:
		if conn, err = pgx.Connect(ctx, os.Getenv(Env)); err != nil {
			return err
		}
	}
	if err = f(ctx, conn); err == nil {
		select {
		case idleAdmins <- conn:
			return nil
		default:
		}
	}
	return errors.Join(err, conn.Close(ctx))
}

// ensureTemplate makes the template of these sets once per server; its name carries their fingerprint.
func ensureTemplate(t testing.TB, ctx context.Context, conn *pgx.Conn, sets []migrations.Set) string {
	name := "tpl"
	for _, s := range sets {
		name += "_" + migrations.Fingerprint(s)
	}
	err := exclusively(ctx, conn, func() error {
		var exists bool
		if err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT 1 FROM pg_database WHERE datname = $1)", name).Scan(&exists); err != nil || exists {
			return err
		}
		building := name + "_building"
		for _, q := range []string{"DROP DATABASE IF EXISTS " + building + " WITH (FORCE)", "CREATE DATABASE " + building} {
			if _, err := conn.Exec(ctx, q); err != nil {
				return err
			}
		}
		cfg, err := pgx.ParseConfig(dsnOf(t, building))
		if err != nil {
			return err
		}
		for _, s := range sets {
			if err := migrations.Apply(ctx, cfg, s); err != nil {
				return err
			}
		}
		_, err = conn.Exec(ctx, fmt.Sprintf("ALTER DATABASE %s RENAME TO %s", building, name))
		return err
	})
	if err != nil {
		t.Fatalf("template: %v", err)
	}
	return name
}

// exclusively keeps two test processes from building a template at once.
func exclusively(ctx context.Context, conn *pgx.Conn, f func() error) error {
	if _, err := conn.Exec(ctx, "SELECT pg_advisory_lock(1)"); err != nil {
		return err
	}
	defer conn.Exec(ctx, "SELECT pg_advisory_unlock(1)")
	return f()
}

func dsnOf(t testing.TB, name string) string {
	dsn := os.Getenv(Env)
	if strings.HasPrefix(dsn, "postgres://") || strings.HasPrefix(dsn, "postgresql://") {
		t.Fatalf("%s must be in key=value form", Env)
	}
	return dsn + " dbname=" + name + " connect_timeout=30" // a machine that is busy with tests
}
