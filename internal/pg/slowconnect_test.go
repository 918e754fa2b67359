package pg_test

import (
	"context"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

func TestPingsRecoverWhenConnectingTakesLongerThanAPing(t *testing.T) {
	t.Parallel()
	watch := new(pg.Watch)
	dsn := pgtest.NewServer(t, nil).DSN() + " connect_timeout=30 post_auth_delay=1"
	pool, err := pg.Open(t.Context(), pg.Config{DSN: dsn, MaxConn: 1, Watch: watch})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	t.Cleanup(watch.Close)
	ping := func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 400*time.Millisecond)
		defer cancel()
		return watch.Ping(ctx) == nil
	}
	testkit.Eventually(t, testkit.Patience, "a successful ping", ping)
}
