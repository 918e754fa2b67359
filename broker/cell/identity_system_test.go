//go:build system

package cell

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func TestAProcessStaysWithItsDatabaseAndCopiesOfIt(t *testing.T) {
	t.Parallel()
	for set, admit := range map[migrations.Set]func(context.Context, *pgconn.PgConn) error{
		migrations.Broker: SameQueueDatabase(slog.New(slog.DiscardHandler), "").Admit, migrations.Gateway: SameControlDatabase(),
	} {
		own, clone, other := pgtest.DSN(t, set), pgtest.DSN(t, set), pgtest.DSN(t)
		if err := errors.Join(admitAt(t, other, admit), admitAt(t, own, admit)); err != nil {
			t.Fatalf("%s: an empty database must not bind the process: %v", set, err)
		}
		if err := Migrate(t.Context(), pg.Config{DSN: other, Admit: admit}, set); !errors.Is(err, errOtherDatabase) {
			t.Errorf("%s: migrating another database: got %v", set, err)
		}
		if err := Migrate(t.Context(), pg.Config{DSN: other}, set); err != nil {
			t.Fatal(err)
		}
		if err := admitAt(t, other, admit); !errors.Is(err, errOtherDatabase) || !pg.Away(err) {
			t.Errorf("%s: another installation: got %v, want an outage", set, err)
		}
		if err := admitAt(t, clone, admit); err != nil {
			t.Errorf("%s: a copy: %v", set, err)
		}
	}
}
