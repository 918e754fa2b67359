package plans

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/wait"
)

// Channel is the NOTIFY channel for changes. A notification only triggers a refresh; its payload is ignored.
const Channel = "queengate_inval"

const (
	// defaultPoll applies a revocation within a second even if its notification was lost. A poll that finds no change is one
	// lookup by primary key.
	defaultPoll = 500 * time.Millisecond
	// maxChanges is the most change log rows that are applied incrementally. Beyond it, a full reload is cheaper.
	maxChanges = 2000
	// refreshTimeout bounds an incremental refresh, and each wait for a row of a full reload. The reads are safe to cancel.
	refreshTimeout = 20 * time.Second

	minBackoff = 100 * time.Millisecond
	maxBackoff = 5 * time.Second
	// catchUpInterval is the least time between refreshes that CatchUp triggers, so that requests with unknown keys cost the
	// database at most ten lookups a second.
	catchUpInterval = 100 * time.Millisecond

	pingInterval = 15 * time.Second // detects a LISTEN connection whose peer has vanished
)

// Cache is the control-plane cache. Load reads the first Snapshot, and Run keeps it current: it refreshes on NOTIFY, and
// polls the change log in case a notification is lost.
//
// A change costs reading its rows and copying the affected maps, or one shard of those for clusters and keys. A full reload
// reads all rows, but parses and replaces only those that differ. BenchmarkCache measures both. Changes that arrive during a refresh
// are applied together by the next.
//
// The cache expires some time after the last successful refresh (WithMaxAge), and can be saved across restarts (WithFile).
type Cache struct {
	log         *slog.Logger
	pool        pg.Pool
	poll        time.Duration
	maxAge      time.Duration
	timeout     time.Duration // refreshTimeout, except in tests
	file        *fileWriter   // nil without a snapshot file
	hooks       []func(old, new *Snapshot)
	current     atomic.Pointer[Snapshot]
	synced      atomic.Int64  // Unix nanoseconds of the last successful refresh
	unavailable atomic.Bool   // the last refresh failed, which has been logged
	fault       atomic.Value  // the dbfault.Fault of the last refresh
	wakeC       chan struct{} // capacity 1: a notification or Refresh wants a refresh
	catchUpC    chan struct{} // capacity 1: CatchUp wants one

	refreshedMu sync.Mutex    // guards refreshed
	refreshed   chan struct{} // closed and replaced after each refresh

	mu     sync.Mutex // serializes refreshes; guards the fields below
	raw    rawRows    // the source of rows; nil until the database or the file has been read
	rows   *catalogue // the source of current; nil when current is empty
	anchor anchor     // zero if the rows came from the file
}

// anchor is the last change log row that was applied. If the log no longer has exactly this row, it was pruned, or the
// database was restored or lost commits in a failover. Sequence numbers then prove nothing, and everything is reloaded.
type anchor struct {
	seq int64
	at  time.Time
}

// DefaultMaxAge is the default for WithMaxAge.
const DefaultMaxAge = 24 * time.Hour

// Option configures a Cache.
type Option func(*Cache)

// WithMaxAge sets how long the cache and its file stay valid after the last successful refresh. d must be positive.
func WithMaxAge(d time.Duration) Option { return func(b *Cache) { b.maxAge = d } }

// WithFile saves the cache to a file, from which Load can start while the database is unavailable.
func WithFile(f File) Option { return func(b *Cache) { b.file = newFileWriter(b.log, f) } }

// NewCache returns a Cache on pool; it does no I/O. poll is the interval of the sequence poll (default 0.5 s).
func NewCache(log *slog.Logger, pool *pgxpool.Pool, poll time.Duration, options ...Option) *Cache {
	if poll <= 0 {
		poll = defaultPoll
	}
	b := &Cache{
		log: log, pool: pg.Wrap(pool), poll: poll, maxAge: DefaultMaxAge, timeout: refreshTimeout,
		wakeC: make(chan struct{}, 1), catchUpC: make(chan struct{}, 1), refreshed: make(chan struct{}),
	}
	for _, o := range options {
		o(b)
	}
	return b
}

// Snapshot returns the current snapshot; never nil after Load.
func (b *Cache) Snapshot() *Snapshot { return b.current.Load() }

// Synced returns when the snapshot was last known to be current; zero before Load.
func (b *Cache) Synced() time.Time {
	if ns := b.synced.Load(); ns != 0 {
		return time.Unix(0, ns)
	}
	return time.Time{}
}

// Refresh waits until the snapshot includes every change committed before the call, and reports whether it does. Concurrent
// callers share a refresh, which is one lookup if nothing has changed. It fails at once while the database is unavailable,
// and when ctx ends. Run must be running. Safe for concurrent use.
func (b *Cache) Refresh(ctx context.Context) bool { return b.awaitSync(ctx, time.Now(), b.wakeC) }

// CatchUp is Refresh for unauthenticated requests, and for the changes committed before at. It may wait for catchUpInterval.
func (b *Cache) CatchUp(ctx context.Context, at time.Time) bool {
	return b.awaitSync(ctx, at, b.catchUpC)
}

// awaitSync requests refreshes through trigger until one that began at or after at has succeeded.
func (b *Cache) awaitSync(ctx context.Context, at time.Time, trigger chan<- struct{}) bool {
	for {
		b.refreshedMu.Lock()
		refreshed := b.refreshed
		b.refreshedMu.Unlock()
		switch {
		case !b.Synced().Before(at):
			return true
		case b.unavailable.Load():
			return false
		}
		select {
		case trigger <- struct{}{}:
		default: // a refresh is already requested
		}
		select {
		case <-refreshed:
		case <-ctx.Done():
			return false
		}
	}
}

// OnChange registers f to be called with the old and the new snapshot after each change; at Load the old one is empty. Calls
// are serial, and block only the next refresh. Call it before Run.
func (b *Cache) OnChange(f func(old, new *Snapshot)) { b.hooks = append(b.hooks, f) }

// Run keeps the cache current until ctx ends. While the database is unavailable, the last snapshot is served until it
// expires, and then an empty one.
func (b *Cache) Run(ctx context.Context) error {
	var others sync.WaitGroup
	defer others.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	others.Go(func() { b.listen(ctx) })
	if b.file != nil {
		others.Go(func() { b.runFileWriter(ctx) })
	}

	tick := time.NewTicker(b.poll)
	defer tick.Stop()
	catchUpC := b.catchUpC // nil during catchUpInterval
	var cooldown <-chan time.Time
	for {
		b.syncOnce(ctx)
		b.refreshedMu.Lock()
		close(b.refreshed)
		b.refreshed = make(chan struct{})
		b.refreshedMu.Unlock()
		for due := false; !due; {
			due = true
			select {
			case <-ctx.Done():
				return nil
			case <-b.wakeC:
			case <-tick.C:
			case <-b.expiry():
			case <-catchUpC:
				catchUpC, cooldown = nil, time.After(catchUpInterval)
			case <-cooldown:
				catchUpC, cooldown, due = b.catchUpC, nil, false
			}
		}
	}
}

// timeLeft returns the time until the cache expires, unless it is refreshed.
func (b *Cache) timeLeft() time.Duration { return b.maxAge - time.Since(b.Synced()) }

// expiry fires when the cache expires during an outage.
func (b *Cache) expiry() <-chan time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.unavailable.Load() || b.rows == nil {
		return nil
	}
	return time.After(b.timeLeft())
}

// syncOnce refreshes the snapshot, expires it if it is too old, and logs the start and end of an outage.
func (b *Cache) syncOnce(ctx context.Context) {
	b.mu.Lock()
	defer b.mu.Unlock()
	bounded := ctx
	if b.rows != nil { // a hung refresh must not delay the expiry
		var cancel context.CancelFunc
		bounded, cancel = context.WithTimeout(ctx, b.timeLeft())
		defer cancel()
	}
	err := b.refresh(bounded)
	b.fault.Store(pg.FaultOf(err))
	switch {
	case ctx.Err() != nil:
		return
	case err != nil && b.unavailable.CompareAndSwap(false, true):
		b.log.Warn("control database cannot be read; serving cached plans and keys", "for_s", int64(b.timeLeft().Seconds()), "err", err)
	case err == nil && b.unavailable.CompareAndSwap(true, false):
		b.log.Info("control database is available again", "seq", b.anchor.seq)
	}
	if err != nil && b.rows != nil && b.timeLeft() <= 0 {
		b.rows, b.anchor = nil, anchor{}
		b.log.Error("control database unavailable too long; cached plans and keys expired", "max_age", b.maxAge.String(), "err", err)
		b.setSnapshot(&Snapshot{})
	}
}

// refresh applies the change log from the anchor. Usually there is no change, which takes one round trip.
func (b *Cache) refresh(ctx context.Context) error {
	if b.rows == nil || b.anchor == (anchor{}) {
		return b.reload(ctx)
	}
	began := time.Now()
	bounded, cancel := context.WithTimeout(ctx, b.timeout)
	defer cancel()
	tail, err := readChanges(bounded, b.pool, b.anchor, 2)
	if err != nil {
		return err
	}
	if tail.intact && tail.count == 0 {
		b.synced.Store(began.UnixNano())
		return nil
	}
	if !tail.intact {
		return b.reload(ctx)
	}
	var found rawRows
	err = pgx.BeginTxFunc(bounded, b.pool, oneSnapshot, func(tx pgx.Tx) error {
		if tail, err = readChanges(bounded, tx, b.anchor, maxChanges+2); err != nil {
			return err
		}
		if tail.intact && tail.count <= maxChanges && !tail.changes.all {
			found, err = fetch(bounded, tx, &tail.changes, nil, func() {})
		}
		return err
	})
	if err != nil {
		return err
	}
	if found == nil {
		return b.reload(ctx)
	}
	return b.applyRows(&tail.changes, found, tail.newest, began)
}

// oneSnapshot makes the change log and the rows agree.
var oneSnapshot = pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}

// applyRows publishes the rows of a refresh that started at began. If one cannot be parsed, nothing changes. mu is held.
func (b *Cache) applyRows(ch *changes, found rawRows, newest anchor, began time.Time) error {
	next := found
	if !ch.all {
		next = b.raw.replace(ch, found)
	}
	diff := b.raw.compare(next)
	if ch.all && b.rows != nil {
		ch = &diff.changes
	}
	parsed, err := found.parse(ch)
	if err != nil {
		return err
	}
	if b.file != nil {
		b.file.update(diff)
	}
	if b.rows == nil {
		b.rows = &catalogue{}
	}
	b.rows.apply(ch, parsed)
	b.raw, b.anchor = next, newest
	b.publish(ch, newest.seq, began)
	if len(ch.sessions) > 0 {
		b.pruneRevoked()
	}
	return nil
}

// pruneRevoked removes the expired revocations that the snapshot has dropped, because the change log does not report expiry. mu is held.
func (b *Cache) pruneRevoked() {
	var expired changes
	for _, shard := range b.raw[sqlRevoked] {
		for jti := range eachRow(shard) {
			if _, remembered := b.rows.revoked[jti]; !remembered {
				expired.sessions = append(expired.sessions, jti)
			}
		}
	}
	b.raw = b.raw.replace(&expired, nil)
}

// publish builds and installs the snapshot of the rows, which were current at synced. mu is held.
func (b *Cache) publish(ch *changes, seq int64, synced time.Time) {
	old := b.current.Load()
	if old == nil {
		old, ch = &Snapshot{}, &changes{all: true}
	}
	next, composed := b.rows.snapshot(old, ch, seq, time.Now())
	b.setSnapshot(next)
	b.synced.Store(synced.UnixNano()) // only now may awaitSync return
	for id := range composed {
		b.warnIfInconsistent(next.byID.get(id))
	}
}

// setSnapshot installs next and calls the hooks. mu is held.
func (b *Cache) setSnapshot(next *Snapshot) {
	old := b.current.Swap(next)
	if old == nil {
		old = &Snapshot{}
	}
	for _, f := range b.hooks {
		f(old, next)
	}
}

// warnIfInconsistent logs a cluster whose overrides contradict its plan, such as a batch size above the burst. The database
// allows that, because an operator may want it temporarily. Plans themselves are validated when they are written.
func (b *Cache) warnIfInconsistent(c *Cluster) {
	if c == nil || len(b.rows.clusters[c.ID].overrides) == 0 {
		return
	}
	if err := c.Limits.Validate(); err != nil {
		b.log.Warn("limits of a cluster contradict each other", "cluster", c.Slug, "plan", c.PlanCode, "err", err)
	}
}

type querier interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// logTail is what the change log holds after the anchor.
type logTail struct {
	intact  bool // the anchor is still in the log; otherwise the rest means nothing
	count   int
	changes changes
	newest  anchor
}

// readChanges reads at most limit rows of the log, the anchor included.
func readChanges(ctx context.Context, q querier, from anchor, limit int) (logTail, error) {
	n := logTail{newest: from}
	rows, err := q.Query(ctx, sqlChanges, from.seq, limit)
	if err != nil {
		return n, fmt.Errorf("read change log: %w", err)
	}
	defer rows.Close()
	for rows.Next() {
		var row anchor
		var kind, id string
		if err := rows.Scan(&row.seq, &row.at, &kind, &id); err != nil {
			return n, fmt.Errorf("read change log: %w", err)
		}
		if !n.intact {
			if n.intact = row.seq == from.seq && row.at.Equal(from.at); !n.intact {
				break
			}
			continue
		}
		n.count++
		n.newest = row
		n.changes.add(kind, id)
	}
	rows.Close()
	if err := rows.Err(); err != nil {
		return n, fmt.Errorf("read change log: %w", err)
	}
	return n, nil
}

// listen triggers a refresh on every notification, and after every reconnect, because notifications are lost in between. It
// uses its own connection: a pooled one would lose its subscription.
func (b *Cache) listen(ctx context.Context) {
	backoff := minBackoff
	for ctx.Err() == nil {
		healthy, err := b.listenOnce(ctx)
		if ctx.Err() != nil {
			return
		}
		if healthy {
			backoff = minBackoff
		}
		b.log.Debug("change notifications interrupted; polling until they resume", "err", err)
		wait.Sleep(ctx, backoff/2+rand.N(backoff))
		backoff = min(2*backoff, maxBackoff)
	}
}

// listenOnce listens on one connection until it fails; healthy reports that it was subscribed.
func (b *Cache) listenOnce(ctx context.Context) (healthy bool, err error) {
	cfg := b.pool.Config().ConnConfig
	cfg.RuntimeParams["application_name"] = "queengate listen"
	conn, err := pgx.ConnectConfig(ctx, cfg)
	if err != nil {
		return false, fmt.Errorf("connect: %w", err)
	}
	// Close cleanly even after ctx has ended, but do not wait long for a dead server.
	defer func() {
		closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		// The connection is discarded either way.
		_ = conn.Close(closeCtx)
	}()
	if _, err := conn.Exec(ctx, "LISTEN "+Channel); err != nil {
		return false, fmt.Errorf("listen: %w", err)
	}
	for {
		select {
		case b.wakeC <- struct{}{}:
		default: // a refresh is already due
		}
		if err := b.awaitNotification(ctx, conn); err != nil {
			return true, err
		}
	}
}

// awaitNotification returns at a notification, or with an error when the connection no longer answers.
func (b *Cache) awaitNotification(ctx context.Context, conn *pgx.Conn) error {
	for {
		quiet, cancel := context.WithTimeout(ctx, pingInterval)
		_, err := conn.WaitForNotification(quiet)
		timedOut := quiet.Err() != nil
		cancel()
		if err == nil {
			return nil
		}
		if ctx.Err() != nil || !timedOut || conn.IsClosed() {
			return fmt.Errorf("wait for notification: %w", err)
		}
		pingCtx, cancel := context.WithTimeout(ctx, pingInterval)
		err = conn.Ping(pingCtx)
		cancel()
		if err != nil {
			return fmt.Errorf("ping: %w", err)
		}
	}
}
