package broker

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func defaultPool(t *testing.T) *pgxpool.Pool {
	pool, err := pg.Open(t.Context(), pg.Config{DSN: pgtest.DSN(t, migrations.Broker), MaxConn: defaultPoolSize})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return pool
}

// slowJobs makes claims and acks slow, and notes when eight of their statements have run at once.
type slowJobs struct {
	Store
	running atomic.Int64
	eight   atomic.Bool
}

// begin delays a statement, which counts as running until end is called.
func (s *slowJobs) begin(calls int) (end func()) {
	if s.running.Add(1) >= 8 {
		s.eight.Store(true)
	}
	time.Sleep(time.Duration(calls) * 10 * time.Millisecond)
	return func() { s.running.Add(-1) }
}

func (s *slowJobs) ClaimBundle(ctx context.Context, claims []store.Claim) ([][]store.Claimed, error) {
	defer s.begin(len(claims))()
	return s.Store.ClaimBundle(ctx, claims)
}

func (s *slowJobs) AckBundle(ctx context.Context, groups []store.AckGroup) ([]store.AckVerdict, error) {
	defer s.begin(len(groups))()
	return s.Store.AckBundle(ctx, groups)
}
