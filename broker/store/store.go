// Package store runs every SQL statement on messages, cursors and leases. It is part of the broker, and not of the public API.
//
// A Store is a thin, typed wrapper around the routines in schema queen. They manage queues and partitions, push many
// segments in one commit, claim and acknowledge messages, and feed each broker the others' writes. The "sidecar" is the
// table of transaction id hashes that makes deduplication exact. SQL never decodes a segment, so the store does that
// where it needs single messages: for dead letters, lookups, searches and acks whose hashes have been purged.
//
// Ordering: a partition's offsets have no gaps, and their created_at never decreases. Both are assigned under the
// partition's row lock.
//
// Durability: a nil error means committed, and confirmed by the standby if PostgreSQL waits for one.
//
// Cancellation: reads obey their context. For a statement that commits, the context limits only the wait for a
// connection, because canceling a commit that waits for its standby would leave the outcome unknown. Such statements are
// bounded by the session's statement_timeout and lock_timeout, and by pg.Watch if the server hangs.
//
// Errors are *wire.Error. A refusal has its own code. Any other error is DatabaseUnavailable or Internal, with an outcome
// of none or unknown.
package store

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/poison"
	"github.com/queengate/queengate/wire"
)

// Store runs every SQL statement on messages, cursors and leases. Safe for concurrent use.
type Store struct {
	pool      *pgxpool.Pool // used in pool.go only
	strays    strays
	commits   commitTimes
	heartbeat atomic.Pointer[lease.Heartbeat] // nil unless a broker runs
	keys      atomic.Pointer[seal.Ring]       // likewise
	options
}

// New returns a Store on pool; it does no I/O.
func New(pool *pgxpool.Pool, opts ...Option) *Store {
	s := &Store{pool: pool, options: defaultOptions()}
	for _, o := range opts {
		o(&s.options)
	}
	return s
}

// statements are the texts that one test prepares against a migrated database.
var statements []string

// statement registers the text of a package-level SQL statement.
func statement(sql string) string {
	statements = append(statements, sql)
	return sql
}

// commit runs one committing statement and scans its only row into dest. ctx bounds the wait for a connection.
func (s *Store) commit(ctx context.Context, op, sql string, args, dest []any) error {
	conn, err := s.acquire(ctx, op)
	if err != nil {
		return err
	}
	defer conn.Release()
	err = conn.QueryRow(context.WithoutCancel(ctx), sql, args...).Scan(dest...)
	return pg.Error(op, pg.Confirmed(conn.Conn(), err))
}

// errOtherIncarnation reports that the database has restarted, failed over or been restored since the caller looked up its ids.
func errOtherIncarnation(op string) error {
	e := wire.Wrap(wire.DatabaseUnavailable, fmt.Errorf("%s: the ids predate a database restart, failover or restore", op))
	e.Detail, e.RetryAfter, e.Outcome = "the database restarted or failed over during the push", time.Second, wire.OutcomeNone
	return e
}

// query runs a read and calls each for every row.
func (s *Store) query(ctx context.Context, op, sql string, args []any, each func(pgx.Rows) error) error {
	_, err := s.queryIn(ctx, 0, op, sql, args, each)
	return err
}

// queryIn is query with ids among its arguments that were looked up in the known incarnation; 0: there are none. It returns the
// incarnation of the database that answers, and fails when that is another one.
func (s *Store) queryIn(ctx context.Context, known Incarnation, op, sql string, args []any,
	each func(pgx.Rows) error,
) (Incarnation, error) {
	conn, err := s.acquire(ctx, op)
	if err != nil {
		return 0, err
	}
	defer conn.Release()
	incarnation := pg.IncarnationOf(conn.Conn())
	if known != 0 && known != incarnation {
		return incarnation, errOtherIncarnation(op)
	}
	return incarnation, queryOn(ctx, conn.Conn(), op, sql, args, each)
}

// queryer is a pool, or a session of one.
type queryer interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

func queryOn(ctx context.Context, on queryer, op, sql string, args []any, each func(pgx.Rows) error) error {
	rows, err := on.Query(ctx, sql, args...)
	if err != nil {
		return pg.Error(op, err)
	}
	defer rows.Close()
	for rows.Next() {
		if err := each(rows); err != nil {
			return pg.Error(op, err)
		}
		poison.Bytes(rows.RawValues()...)
	}
	return pg.Error(op, rows.Err())
}
