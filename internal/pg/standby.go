package pg

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/wait"
)

const (
	standbyCheckInterval = time.Second
	standbyCheckTimeout  = 2 * time.Second
	// stalledAfterChecks is how many checks in a row must find the same commit waiting. The age of its statement would not do,
	// because a long statement may have reached its commit only now.
	stalledAfterChecks = 10
)

var errStandbyStalled = errors.New(string(dbfault.StandbyStalled))

// waitingCommits lists the commits of our login that wait for a standby. A login needs no privilege to see its own sessions, unless
// it has switched to another role.
const waitingCommits = `SET LOCAL ROLE NONE;
SELECT concat(pid, '/', backend_xid) FROM pg_stat_activity
 WHERE wait_event = 'SyncRep' AND datname = current_database() AND usename = session_user AND current_setting('synchronous_commit') <> 'local'`

// standbyMonitor makes a watched pool unavailable while commits wait for a stalled synchronous standby. No timeout of the server
// ends such a wait, and pings still succeed.
//
// It closes the waiting sessions without cancelling their commits, which would make them visible before the standby has them. The
// server keeps those commits waiting, so their disappearance marks the end of the stall.
type standbyMonitor struct {
	watch    *Watch // nil for a pool without one, which is not monitored
	interval time.Duration
	stalled  atomic.Bool

	once    sync.Once
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// refuse fails while the standby is stalled.
func (m *standbyMonitor) refuse() error {
	if m.stalled.Load() {
		return errStandbyStalled
	}
	return nil
}

// start begins the monitoring, unless it has begun or was closed.
func (m *standbyMonitor) start() {
	if m.watch == nil {
		return
	}
	m.once.Do(func() {
		ctx, cancel := context.WithCancel(context.Background())
		m.cancel = cancel
		m.running.Go(func() { m.run(ctx) })
	})
}

func (m *standbyMonitor) close() {
	m.once.Do(func() {})
	if m.cancel != nil {
		m.cancel()
	}
	m.running.Wait()
	m.stalled.Store(false)
}

// run sends no statement while the server responds promptly.
func (m *standbyMonitor) run(ctx context.Context) {
	slow := func(c *trackedConn) bool {
		since := c.since.Load()
		return since != 0 && time.Since(epoch)-time.Duration(since) >= m.interval
	}
	var seen map[string]int
	for range wait.Every(ctx, m.interval) {
		if len(seen) > 0 || slices.ContainsFunc(m.watch.fence.waiting(), slow) {
			seen = m.check(ctx, seen)
		}
	}
}

// check updates the state. before and the result count how often each waiting commit has been seen.
func (m *standbyMonitor) check(ctx context.Context, before map[string]int) map[string]int {
	w, f := m.watch, m.watch.fence
	w.mu.Lock()
	defer w.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, standbyCheckTimeout)
	defer cancel()
	var results []*pgconn.Result
	err := w.runLocked(ctx, func(ctx context.Context, c *pgconn.PgConn) (err error) {
		results, err = c.Exec(ctx, waitingCommits).ReadAll()
		return err
	})
	if err != nil {
		m.stalled.Store(false) // the pool must be free to find another primary
		return before
	}
	seen, stalled := map[string]int{}, false
	for _, row := range results[len(results)-1].Rows {
		commit := string(row[0])
		seen[commit] = before[commit] + 1
		stalled = stalled || seen[commit] >= stalledAfterChecks
	}
	switch was := m.stalled.Swap(stalled); {
	case stalled && !was:
		f.log.Error("commits have waited ten seconds for a synchronous standby; treating the database as unavailable", "commits", len(seen))
	case was && !stalled:
		f.log.Info("commits no longer wait for a synchronous standby")
	}
	if stalled {
		for _, c := range f.waiting() {
			c.cut()
		}
	}
	return seen
}
