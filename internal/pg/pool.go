package pg

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/wait"
)

const (
	// growthPause is how long a pool opens no further connection after the server has refused one.
	growthPause = time.Second
	// idlePoll is how often the first waiter looks for an idle connection. pgxpool cannot wait for one without dialing.
	idlePoll = time.Millisecond
	// maxConnectionWait bounds the wait of a caller without a deadline, which may hold the other connections itself.
	maxConnectionWait = 30 * time.Second

	// A pool without any open connection has nothing to wait for, so it gives up after a few attempts.
	emptyPoolAttempts = 3
	emptyPoolPause    = 100 * time.Millisecond
)

// pausedPools maps each *pgxpool.Pool that is in its growthPause to the semaphore at which its callers queue. It is global
// because components receive the bare pool through public constructors, and wrap it separately.
var pausedPools sync.Map

// Pool is a pgxpool.Pool that waits for one of its open connections when the server refuses a further one. The bare
// pool fails the call instead. Safe for concurrent use.
type Pool struct{ *pgxpool.Pool }

// Wrap returns pool as a Pool.
func Wrap(pool *pgxpool.Pool) Pool { return Pool{pool} }

// Acquire returns a connection, which the caller must release.
func (p Pool) Acquire(ctx context.Context) (*pgxpool.Conn, error) {
	var refused time.Time // first
	for attempts := 0; ; {
		conn, err := p.acquireInTurn(ctx)
		if !sessionRefused(err) {
			return conn, err
		}
		if refused.IsZero() {
			refused = time.Now()
		}
		if _, paused := pausedPools.LoadOrStore(p.Pool, make(chan struct{}, 1)); !paused {
			time.AfterFunc(growthPause, func() { pausedPools.Delete(p.Pool) })
		}
		if s := p.Stat(); s.AcquiredConns()+s.IdleConns() == 0 {
			if attempts++; attempts == emptyPoolAttempts || connectFault(err) == dbfault.LoginRefused || !wait.Sleep(ctx, emptyPoolPause) {
				return nil, err
			}
		} else if time.Since(refused) > maxConnectionWait {
			return nil, err
		}
	}
}

// acquireInTurn hands out idle connections in order of arrival while the pool may not grow.
func (p Pool) acquireInTurn(ctx context.Context) (*pgxpool.Conn, error) {
	entry, paused := pausedPools.Load(p.Pool)
	if !paused {
		return p.Pool.Acquire(ctx)
	}
	turn := entry.(chan struct{})
	select {
	case turn <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for {
		s := p.Stat()
		if s.IdleConns() > 0 {
			defer func() { <-turn }()
			return p.Pool.Acquire(ctx)
		}
		if now, _ := pausedPools.Load(p.Pool); now != entry || s.AcquiredConns() == 0 || !wait.Sleep(ctx, idlePoll) {
			<-turn // a dial may take long
			return p.Pool.Acquire(ctx)
		}
	}
}

// sessionRefused reports whether the server refused a new session, for its login or for lack of room. Open sessions still work.
func sessionRefused(err error) bool { return connectFault(err) != dbfault.None }

// retryRefused repeats a call of the bare pool that got no connection, and so has sent nothing, once a connection is idle.
func retryRefused[T any](ctx context.Context, p Pool, call func() (T, error)) (T, error) {
	for {
		v, err := call()
		if !sessionRefused(err) {
			return v, err
		}
		conn, waitErr := p.Acquire(ctx)
		if waitErr != nil {
			return v, err
		}
		conn.Release()
	}
}

// Exec runs a statement.
func (p Pool) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	return retryRefused(ctx, p, func() (pgconn.CommandTag, error) { return p.Pool.Exec(ctx, sql, args...) })
}

// Query runs a query. The rows report its error too.
func (p Pool) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return retryRefused(ctx, p, func() (pgx.Rows, error) { return p.Pool.Query(ctx, sql, args...) })
}

// QueryRow returns a query of one row, which runs when it is scanned.
func (p Pool) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return RowFunc(func(dest ...any) error {
		conn, err := p.Acquire(ctx)
		if err != nil {
			return err
		}
		defer conn.Release()
		return conn.QueryRow(ctx, sql, args...).Scan(dest...)
	})
}

// RowFunc is a pgx.Row that is computed when it is scanned.
type RowFunc func(dest ...any) error

// Scan implements pgx.Row.
func (f RowFunc) Scan(dest ...any) error { return f(dest...) }

// Begin starts a transaction.
func (p Pool) Begin(ctx context.Context) (pgx.Tx, error) { return p.BeginTx(ctx, pgx.TxOptions{}) }

// BeginTx starts a transaction with options.
func (p Pool) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	return retryRefused(ctx, p, func() (pgx.Tx, error) { return p.Pool.BeginTx(ctx, options) })
}

// ExecBatch runs a batch and its callbacks.
func (p Pool) ExecBatch(ctx context.Context, b *pgx.Batch) error {
	conn, err := p.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	return conn.SendBatch(ctx, b).Close()
}
