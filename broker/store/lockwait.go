package store

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/internal/pg"
)

const (
	// defaultCursorWait is how long a claim on an unordered queue waits for its cursor if its context has no dbwork.LockWait.
	defaultCursorWait = 100 * time.Millisecond
	maxLockTimeout    = 2 * time.Second
)

// Routines that set their own lock_timeout take it from queen.cursor_wait. Both settings end with the transaction.
var setLockTimeoutCall = hotStatement("set lock timeout",
	`SELECT set_config('lock_timeout', set_config('queen.cursor_wait', $1::bigint::text, true), true)`, true)

// limitedStatement saves the setLockTimeoutCall before a single routine that does not read queen.cursor_wait. runLimited adds the last
// parameter, which has the given number; 0 keeps the session's timeout. The subquery makes set_config run once, before the routine.
func limitedStatement(op, sql string, parameter int) *hot {
	h := hotStatement(op, sql+fmt.Sprintf(`
WHERE (SELECT CASE WHEN $%d::bigint = 0 THEN '' ELSE set_config('lock_timeout', $%[1]d::text, true) END) IS NOT NULL`, parameter), true)
	h.setsLockTimeout = true
	return h
}

// commitTimes holds the durations of the latest batches that wrote something.
type commitTimes struct {
	recent [4]atomic.Int64
	count  atomic.Uint32
}

func (t *commitTimes) observe(d time.Duration) {
	t.recent[t.count.Add(1)%uint32(len(t.recent))].Store(int64(d))
}

// lockTimeout returns the lock timeout for the dbwork.LockWait of ctx, or 0 if it has none. A wait must outlast the commit of the
// lock's holder, so it is at least three times the shortest recent duration. The shortest includes the least waiting for locks.
func (s *Store) lockTimeout(ctx context.Context) time.Duration {
	wait, limited := dbwork.LockWaitOf(ctx)
	if !limited {
		return 0
	}
	if wait.Timeout == 0 {
		return time.Millisecond // to PostgreSQL, zero means no limit
	}
	timeout := maxLockTimeout
	for i := range s.commits.recent {
		timeout = min(timeout, 3*time.Duration(s.commits.recent[i].Load()))
	}
	return max(timeout, wait.Timeout)
}

// runLimited is commitTogether under the lock timeout of ctx, which it sets in the same round trip. A single statement runs as in
// runOn, and may be a read, which waits for no row and needs no timeout.
func (s *Store) runLimited(ctx context.Context, conn *pgx.Conn, all ...execution) (completed int, err error) {
	first, timeout := all[0], s.lockTimeout(ctx)
	if first.setsLockTimeout {
		first.call.int8(timeout.Milliseconds())
	} else if timeout > 0 && first.commits {
		setting := newCall()
		defer setting.release()
		setting.int8(timeout.Milliseconds())
		completed, err = commitTogether(conn, append([]execution{{setLockTimeoutCall, setting, func([][]byte) {}}}, all...)...)
		return max(completed-1, 0), err
	}
	if len(all) == 1 {
		return 0, runOn(ctx, conn, first.hot, first.call, first.each)
	}
	return commitTogether(conn, all...)
}

// callerRepeats reports whether err is a lock timeout after which the caller repeats what is undecided. A call of several
// commits must then return the results of the earlier ones instead of the error.
func callerRepeats(ctx context.Context, err error) bool {
	_, limited := dbwork.LockWaitOf(ctx)
	return limited && pg.LockTimeout(err)
}

// sharedByTenants reports whether other tenants wait for the store call of ctx.
func sharedByTenants(ctx context.Context) bool {
	wait, limited := dbwork.LockWaitOf(ctx)
	return limited && !wait.Alone
}

// longSearchError refuses a long search of hashes while other tenants wait. The caller treats it as a lock timeout, and so
// repeats the call in a statement of its tenant alone.
func longSearchError() error {
	return pg.LockError(errors.New("a long search of transaction ids needs a statement of its own"))
}
