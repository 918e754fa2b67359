package control

import (
	"context"
	"math"
	"sync"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/pg"
)

// fairReader runs each statement in a turn of its tenant. A turn lasts only as long as the connection is held, so a handler that
// waits for a broker holds none.
type fairReader struct {
	pool   querier
	turns  *fair.Semaphore[uuid.UUID]
	tenant uuid.UUID
}

// await waits for a turn, and returns the function that ends it. If ctx ends first, the pool reports that.
func (r fairReader) await(ctx context.Context) (end func()) {
	if !r.turns.Enter(r.tenant, 0, math.MaxInt64, ctx.Done()) {
		return func() {}
	}
	return sync.OnceFunc(r.turns.Leave)
}

func (r fairReader) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	defer r.await(ctx)()
	return r.pool.Exec(ctx, sql, args...)
}

func (r fairReader) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return pg.RowFunc(func(dest ...any) error {
		defer r.await(ctx)()
		return r.pool.QueryRow(ctx, sql, args...).Scan(dest...)
	})
}

// Query holds the turn until the rows are closed, as pgx.CollectRows does.
func (r fairReader) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	end := r.await(ctx)
	rows, err := r.pool.Query(ctx, sql, args...)
	if err != nil {
		end()
	}
	return turnRows{rows, end}, err
}

type turnRows struct {
	pgx.Rows
	endTurn func()
}

func (r turnRows) Close() {
	r.Rows.Close()
	r.endTurn()
}
