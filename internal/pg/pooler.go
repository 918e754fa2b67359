package pg

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// ErrPooled reports a pooler that shares server sessions among clients between statements. Our settings, prepared statements
// and knowledge of the incarnation would then apply to the wrong session.
var ErrPooled = errors.New("a pooler in front of PostgreSQL shares sessions by transaction or statement: want its session mode (PgBouncer: pool_mode = session)")

// errQueued reports a session that logged in but got no response to its first statement. A pooler at its limit queues a
// client in this way, where PostgreSQL would refuse it.
var errQueued = errors.New("timeout after logging in: the server is overloaded, or a pooler has no free connection to it (PgBouncer: raise pool_size)")

// SlowSetup reports whether a session timed out after it had logged in. The server is reachable, so the next may succeed.
func SlowSetup(err error) bool { return errors.Is(err, errQueued) }

// explainQueued turns a timeout of a session's first statements, ours or PgBouncer's, into errQueued. It does not wrap the
// timeout, because pgx would then discard the wrapper.
func explainQueued(err error) error {
	refusal, refused := errors.AsType[*pgconn.PgError](err)
	if errors.Is(err, context.DeadlineExceeded) || refused && refusal.Message == "query_wait_timeout" {
		return errQueued
	}
	return err
}

// poolers detects a pooler's mode, which no pooler reports, once per incarnation of the database behind it.
//
// It opens two clients, and keeps the first idle while the second is in a transaction. A transaction pooler then gives the
// second client the first one's server session (if it has only one, or prefers the most recent, as PgBouncer does by
// default), or gives the first client a different session (if it rotates them). An idle pooler shows this in the first
// round, and a busy one within a few. A session pooler that has run out of sessions makes only the second client wait.
type poolers struct {
	config *pgconn.Config // of the pool, without the fence

	mu    sync.Mutex // guards known; held during a check
	known map[identity]bool
}

const (
	poolerRounds = 4
	poolerWait   = time.Second // for a server session; a free one is granted at once
)

// backend identifies the server session that runs the statement.
const backend = `SELECT ` + BackendName + ` FROM pg_stat_activity WHERE pid = pg_backend_pid()`

// check returns ErrPooled if first's server session may be shared.
func (p *poolers) check(ctx context.Context, first *pgconn.PgConn, id identity) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.known[id] {
		return nil
	}
	config := p.config.Copy()
	address := first.Conn().RemoteAddr().String()
	config.ValidateConnect = func(_ context.Context, c *pgconn.PgConn) error {
		if at := c.Conn().RemoteAddr().String(); at != address {
			return fmt.Errorf("%s is not the host that is looked at", at)
		}
		return nil
	}
	second, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return fmt.Errorf("see how the pooler shares sessions: %w", err)
	}
	defer second.Close(ctx)
	if err := (&poolerProbe{first: first, second: second}).run(ctx); err != nil {
		return err
	}
	if p.known == nil {
		p.known = map[identity]bool{}
	}
	p.known[id] = true
	return nil
}

// poolerProbe holds the two clients of a check.
type poolerProbe struct {
	first, second *pgconn.PgConn
	own           string // the server session of first
}

func (p *poolerProbe) run(ctx context.Context) error {
	for range poolerRounds {
		// Twice: a pooler that rotates two sessions gives every other statement the same one.
		for range 2 {
			if err := p.checkSameSession(ctx); err != nil {
				return err
			}
		}
		waiting, err := p.beginOnSecond(ctx)
		if waiting {
			return p.checkSameSession(ctx)
		}
		if err != nil {
			return err
		}
		if err := p.checkSameSession(ctx); err != nil {
			return err
		}
		if _, err := p.second.Exec(ctx, "ROLLBACK").ReadAll(); err != nil {
			return fmt.Errorf("see how the pooler shares sessions: %w", err)
		}
	}
	return nil
}

// checkSameSession checks that first still has its server session.
func (p *poolerProbe) checkSameSession(ctx context.Context) error {
	row, err := queryRow(ctx, p.first, backend)
	if err != nil {
		return fmt.Errorf("see how the pooler shares sessions: %w", err)
	}
	if now := string(row[0]); p.own == "" {
		p.own = now
	} else if p.own != now {
		return ErrPooled
	}
	return nil
}

// beginOnSecond starts a transaction on second, and checks that it does not get first's server session. waiting reports that
// the pooler has no free session.
func (p *poolerProbe) beginOnSecond(ctx context.Context) (waiting bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, poolerWait)
	defer cancel()
	_, err = p.second.Exec(ctx, "BEGIN").ReadAll()
	switch {
	case State(err) == "08P01":
		return false, ErrPooled // statement mode refuses transactions
	case err != nil && ctx.Err() != nil:
		return true, nil
	case err != nil:
		return false, fmt.Errorf("see how the pooler shares sessions: %w", err)
	}
	row, err := queryRow(ctx, p.second, backend)
	if err != nil {
		return false, fmt.Errorf("see how the pooler shares sessions: %w", err)
	}
	if string(row[0]) == p.own {
		return false, ErrPooled
	}
	return false, nil
}
