// Package pgtest gives each test a database of its own, cloned from a migrated template.
package pgtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/migrations"
)

var serial atomic.Int64

// New returns a pool on a fresh database with the sets applied. The database is dropped when the test ends.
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

// LastingDSN is DSN for a database that outlives the test.
func LastingDSN(t testing.TB, sets ...migrations.Set) string {
	t.Helper()
	return dsnOf(t, create(t, sets...))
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
	name = fmt.Sprintf("t_%d_%d_%d", os.Getpid(), time.Now().UnixNano()%1e9, serial.Add(1))
	if err := asAdmin(func(ctx context.Context, conn *pgx.Conn) error {
		template, err := ensureTemplate(ctx, conn, sets)
		if err != nil {
			return err
		}
		_, err = conn.Exec(ctx, fmt.Sprintf("CREATE DATABASE %s TEMPLATE %s STRATEGY FILE_COPY", name, template))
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

func asAdmin(f func(context.Context, *pgx.Conn) error) error {
	dsn, err := SharedDSN()
	if err != nil {
		return err
	}
	ctx := context.Background()
	var conn *pgx.Conn
	select {
	case conn = <-idleAdmins:
	default:
		if conn, err = pgx.Connect(ctx, dsn); err != nil {
			return err
		}
	}
	// After a slow write, pgx reads in a goroutine, which the leak checks would find too. SyncConn ends it.
	if err = f(ctx, conn); err == nil && conn.PgConn().SyncConn(ctx) == nil {
		select {
		case idleAdmins <- conn:
			return nil
		default:
		}
	}
	return errors.Join(err, conn.Close(ctx))
}

// ensureTemplate makes the template of these sets once per server; its name carries their fingerprint.
func ensureTemplate(ctx context.Context, conn *pgx.Conn, sets []migrations.Set) (string, error) {
	name := "tpl"
	for _, s := range sets {
		name += "_" + migrations.Fingerprint(s)
	}
	return name, exclusively(ctx, conn, func() error {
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
		cfg := conn.Config()
		cfg.Database = building
		for _, s := range sets {
			if err := migrations.Apply(ctx, cfg, s); err != nil {
				return err
			}
		}
		_, err := conn.Exec(ctx, fmt.Sprintf("ALTER DATABASE %s RENAME TO %s", building, name))
		return err
	})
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
	dsn, err := SharedDSN()
	if err != nil {
		t.Fatal(err)
	}
	return dsn + " dbname=" + name + " connect_timeout=30" // a machine that is busy with tests
}
