package control

import (
	"context"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// blockedPool has queries that end, in order of arrival, when their only argument is received.
type blockedPool struct {
	querier
	running chan any
}

func (p blockedPool) QueryRow(_ context.Context, _ string, args ...any) pgx.Row {
	return pg.RowFunc(func(...any) error { p.running <- args[0]; return nil })
}

func TestTenantsTakeTurnsAtReading(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		api, pool := &API{readers: fair.NewSemaphore[uuid.UUID](1, 1, fair.NoLimit, nil)}, blockedPool{running: make(chan any)}
		rt := &route{method: http.MethodGet, handler: noBody(func(c *call) (int, error) { return value[int](c, "", "", c.tenant) })}
		quiet := uuid.New()
		tenants := append(slices.Repeat([]uuid.UUID{uuid.New()}, 10), quiet)
		for _, tenant := range tenants {
			go func() {
				c := &call{ctx: t.Context(), api: api, r: &http.Request{}, route: rt, tenant: tenant, db: pool}
				if _, err := c.read(); err != nil {
					t.Error(err)
				}
			}()
			synctest.Wait()
		}
		for i := range tenants {
			if <-pool.running == quiet && i > 2 {
				t.Errorf("the quiet tenant waited for %d reads", i)
			}
		}
	})
}

func TestEveryReadEndsItsTurnOnce(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	r := fairReader{pool: pg.Wrap(pool), turns: New(Options{Pool: pool}).readers}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for _, c := range []struct {
		ctx   context.Context
		sql   string
		fails bool
	}{{t.Context(), "SELECT 1", false}, {t.Context(), "SELECT 1 / 0", true}, {canceled, "SELECT 1", true}} {
		rows, _ := r.Query(c.ctx, c.sql)
		_, queryErr := pgx.CollectRows(rows, pgx.RowTo[int])
		_, execErr := r.Exec(c.ctx, c.sql)
		for _, err := range []error{queryErr, execErr, r.QueryRow(c.ctx, c.sql).Scan(new(int))} {
			if (err != nil) != c.fails {
				t.Errorf("%s: error %v, want failure: %t", c.sql, err, c.fails)
			}
		}
		if free, want := r.turns.Stats().Free, int(pool.Config().MaxConns); free != want {
			t.Errorf("%s: %d free turns, want %d", c.sql, free, want)
		}
	}
}
