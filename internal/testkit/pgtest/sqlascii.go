package pgtest

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/migrations"
)

// NewSQLASCII is New for a cell's database with the encoding SQL_ASCII, in which a character is a byte. It has no template,
// so it is slower.
func NewSQLASCII(t testing.TB) *pgxpool.Pool {
	t.Helper()
	name := fmt.Sprintf("t_%d_ascii_%d", os.Getpid(), serial.Add(1))
	err := asAdmin(func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "CREATE DATABASE "+name+" ENCODING 'SQL_ASCII' LOCALE 'C' LOCALE_PROVIDER libc TEMPLATE template0")
		return err
	})
	if err != nil {
		t.Fatalf("create a test database: %v", err)
	}
	t.Cleanup(func() { drop(t, name) })
	pool := open(t, dsnOf(t, name))
	t.Cleanup(pool.Close)
	if err := migrations.Apply(t.Context(), pool.Config().ConnConfig, migrations.Broker); err != nil {
		t.Fatal(err)
	}
	return pool
}
