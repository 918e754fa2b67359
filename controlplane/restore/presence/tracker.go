// Package presence tells the cells which control database a gateway or a command uses, and stops one that uses a restored
// copy: docs/design/restores.md. It also records which database each cell's brokers must use.
package presence

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/protocol/lineage"
)

const (
	readSQL = `SELECT incarnation, heartbeat FROM queengate.incarnation_heartbeats ORDER BY heartbeat DESC`
	// The clock keeps heartbeats rising after a dump was restored into the same incarnation.
	heartbeatSQL = `WITH pruned AS (
    DELETE FROM queengate.incarnation_heartbeats WHERE incarnation IN (
        SELECT incarnation FROM queengate.incarnation_heartbeats WHERE incarnation <> $1 ORDER BY heartbeat DESC OFFSET $2)
)
INSERT INTO queengate.incarnation_heartbeats AS h
SELECT $1, greatest(max(heartbeat) + 1, (extract(epoch FROM now()) * 1000)::bigint) FROM queengate.incarnation_heartbeats
ON CONFLICT (incarnation) DO UPDATE SET heartbeat = greatest(h.heartbeat + 1, excluded.heartbeat) RETURNING heartbeat`
)

// Tracker follows the lineage of a process's control database. The zero value is ready, and safe for concurrent use.
type Tracker struct {
	claim    atomic.Pointer[string]
	readOnly atomic.Bool // that is why the last heartbeat failed

	mu      sync.Mutex
	current lineage.Lineage // nil until the database has been reached
	// The gateway's last heartbeat, and its last one in an incarnation before that.
	written, earlier ownHeartbeat
	beforeStart      string // the incarnation that the gateway used last before its start, if its data folder says so
}

// Claim returns the lineage for tokens, or "" if none is known. It changes only with the incarnation, so tokens can be cached.
func (t *Tracker) Claim() string {
	if claim := t.claim.Load(); claim != nil {
		return *claim
	}
	return ""
}

// latest is Claim with the last heartbeat.
func (t *Tracker) latest() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current == nil {
		return t.Claim()
	}
	return t.current.String()
}

// Admit is for pg.Config.Admit, so that Claim names an incarnation before anything is read from it.
func (t *Tracker) Admit(ctx context.Context, conn *pgconn.PgConn) error {
	found, err := read(ctx, conn)
	if err != nil {
		return err
	}
	if err := t.checkForLoss(ctx, conn, found); err != nil {
		return err
	}
	if err := t.follow(ctx, conn, found); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current.Has(found.ID()) { // another pool came first
		return nil
	}
	next := lineage.Lineage{found[0]}
	if t.current != nil {
		next = append(next, lineage.Incarnation{ID: t.current.ID(), Heartbeat: lineage.Followed})
	}
	t.current = next.Merge(t.current).Merge(found)
	t.claim.Store(new(t.current.String()))
	return nil
}

func read(ctx context.Context, conn *pgconn.PgConn) (lineage.Lineage, error) {
	id, err := pg.Fingerprint(ctx, conn)
	if err != nil {
		return nil, err
	}
	found := lineage.Lineage{{ID: id}}
	results, err := conn.Exec(ctx, readSQL).ReadAll()
	if state := pg.State(err); state == "42P01" || state == "42501" { // not migrated yet, or not granted to this role
		return found, nil
	} else if err != nil {
		return nil, fmt.Errorf("read the control database's heartbeats: %w", err)
	}
	for _, row := range results[0].Rows {
		in := lineage.Incarnation{ID: string(row[0])}
		if _, err := fmt.Sscan(string(row[1]), &in.Heartbeat); err != nil {
			return nil, err
		}
		found = found.Merge(lineage.Lineage{in})
	}
	return found, nil
}

// heartbeat writes a heartbeat, which every earlier copy of the database then lacks.
func (t *Tracker) heartbeat(ctx context.Context, pool *pgxpool.Pool) (err error) {
	defer func() { t.readOnly.Store(pg.FaultOf(err) == dbfault.ReadOnly) }()
	conn, err := pg.Wrap(pool).Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	var in lineage.Incarnation
	if in.ID, err = pg.Fingerprint(ctx, conn.Conn().PgConn()); err != nil {
		return err
	}
	if err := pg.Confirmed(conn.Conn(), conn.QueryRow(ctx, heartbeatSQL, in.ID, lineage.MaxLength-1).Scan(&in.Heartbeat)); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current = t.current.Merge(lineage.Lineage{in})
	if in.ID != t.written.ID {
		t.earlier = t.written
	}
	t.written = ownHeartbeat{Incarnation: in}
	return nil
}
