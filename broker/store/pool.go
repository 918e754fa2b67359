package store

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

// pooledConn is an alias, so that embedding it does not hide its method Conn.
type pooledConn = pgxpool.Conn

// session is a connection and the turn under which it is held.
type session struct {
	*pooledConn
	turn dbwork.Turn
}

// Release returns the connection and the turn. Further calls do nothing.
func (c *session) Release() {
	c.pooledConn.Release()
	c.turn.End()
}

// acquire waits for the tenant's turn and then for a connection, as long as ctx lives. It is the only way to a
// connection. op names the kind of work, whose duration the scheduler learns, and must be a constant.
func (s *Store) acquire(ctx context.Context, op string) (session, error) {
	turn, err := dbwork.Begin(ctx, op)
	if err == nil || !s.requireScheduling && errors.Is(err, dbwork.ErrUnmarked) {
		var conn *pgxpool.Conn
		if conn, err = pg.Wrap(s.pool).Acquire(ctx); err == nil {
			if err = s.heartbeatBefore(ctx, conn.Conn()); err == nil {
				return session{conn, turn}, nil
			}
			conn.Release()
		}
		turn.End()
	}
	err = pg.Error(op, err)
	if we, ok := errors.AsType[*wire.Error](err); ok {
		we.Outcome = wire.OutcomeNone // nothing was sent
	}
	return session{}, err
}

// queryRow returns a read of one row, which runs when it is scanned.
func (s *Store) queryRow(ctx context.Context, op, sql string, args ...any) pgx.Row {
	return pg.RowFunc(func(dest ...any) error {
		conn, err := s.acquire(ctx, op)
		if err != nil {
			return err
		}
		defer conn.Release()
		return conn.QueryRow(ctx, sql, args...).Scan(dest...)
	})
}

// InTx lets a feature under broker/internal run its own SQL, so that it needs no further method here. It runs f in a
// transaction, in the turn of the tenant that ctx names. After a deadlock or a serialization failure it runs f again, so f
// must have no other effects. op names the kind of work and must be a constant. Errors are *wire.Error, with the outcome.
func (s *Store) InTx(ctx context.Context, op string, f func(pgx.Tx) error) error {
	return pg.Error(op, s.inTx(ctx, op, f))
}

// inTx runs f in a transaction, as pg.Tx does.
func (s *Store) inTx(ctx context.Context, op string, f func(pgx.Tx) error) error {
	conn, err := s.acquire(ctx, op)
	if err != nil {
		return err
	}
	defer conn.Release()
	return pg.TxOn(ctx, conn.Conn(), f)
}

// PoolStats are the sessions of this process.
type PoolStats struct{ Size, Idle, Active, Max int }

// Pool returns the state of the pool without a database call.
func (s *Store) Pool() PoolStats {
	if s.pool == nil {
		return PoolStats{}
	}
	st := s.pool.Stat()
	return PoolStats{Size: int(st.TotalConns()), Idle: int(st.IdleConns()), Active: int(st.AcquiredConns()), Max: int(st.MaxConns())}
}
