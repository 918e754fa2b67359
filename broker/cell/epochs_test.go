package cell

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

func TestAnAdmissionMayOutlastTheConnectTimeout(t *testing.T) {
	t.Parallel()
	pool, err := pg.Open(t.Context(), pg.Config{
		DSN: pgtest.DSN(t) + " connect_timeout=2",
		Admit: func(ctx context.Context, c *pgconn.PgConn) error {
			_, err := c.Exec(ctx, "SELECT pg_sleep(2.2)").ReadAll()
			return err
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	testkit.Eventually(t, testkit.Patience, "a session", func() bool { return pool.Ping(t.Context()) == nil })
}
