package pg_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

func TestADatabaseThatAllowsNoConnectionsIsUnavailable(t *testing.T) {
	t.Parallel()
	closed, err := pgx.ParseConfig(pgtest.DSN(t))
	if err != nil {
		t.Fatal(err)
	}
	other, alter := pgtest.New(t), "ALTER DATABASE "+pgx.Identifier{closed.Database}.Sanitize()+" ALLOW_CONNECTIONS "
	if _, err := other.Exec(t.Context(), alter+"false"); err != nil {
		t.Fatal(err)
	}
	_, refusal := pgx.ConnectConfig(t.Context(), closed)
	if _, err := other.Exec(t.Context(), alter+"true"); err != nil {
		t.Fatal(err)
	}
	if e := wire.AsError(pg.Error("connect", refusal)); e.Code != wire.DatabaseUnavailable || e.Outcome != wire.OutcomeNone {
		t.Errorf("got %s with outcome %s for %v", e.Code, e.Outcome, refusal)
	}
	if pg.Unavailable(&pgconn.PgError{Code: pg.State(refusal)}) {
		t.Error("a statement's error with the same state counts as an outage")
	}
}
