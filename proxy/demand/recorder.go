package demand

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/semaphore"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/pg"
)

const (
	// FlushInterval is how often FlushDue must be called.
	FlushInterval = 5 * time.Second

	maxUnsavedRows = 50_000 // of 0.5 to 3 kB; after a failed save, older ones are dropped
	rowsPerInsert  = 2000
)

// Recorder saves a gateway's demand in the control database, and replays that of all gateways. It is safe for
// concurrent use.
type Recorder struct {
	pool       pg.Pool
	previewing *fair.Semaphore[uuid.UUID]
	charting   *fair.Semaphore[uuid.UUID]

	mu     sync.Mutex
	active []*Tracker

	flushing *semaphore.Weighted // guards unsaved
	unsaved  []row

	saving sync.Mutex // held while rows are in neither the trackers nor the database, and while a history reads both
}

// NewRecorder returns a Recorder. Its owner calls FlushDue and Compact regularly.
func NewRecorder(pool *pgxpool.Pool) *Recorder {
	oneAtATime := func() *fair.Semaphore[uuid.UUID] { return fair.NewSemaphore[uuid.UUID](1, 1, fair.NoLimit, nil) }
	return &Recorder{pool: pg.Wrap(pool), previewing: oneAtATime(), charting: oneAtATime(), flushing: semaphore.NewWeighted(1)}
}

// Track returns a new Tracker for a cluster, or nil if r is nil.
func (r *Recorder) Track(cluster uuid.UUID) *Tracker {
	if r == nil {
		return nil
	}
	return &Tracker{recorder: r, cluster: cluster}
}

func (r *Recorder) activate(t *Tracker) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.active = append(r.active, t)
}

// buffered returns what the trackers of a cluster hold for the next save.
func (r *Recorder) buffered(cluster uuid.UUID, now time.Time) (rows []row) {
	r.mu.Lock()
	active := r.active // its elements are never overwritten
	r.mu.Unlock()
	for _, t := range active {
		if t.cluster == cluster {
			rows = append(rows, t.peek(now.Unix())...)
		}
	}
	return rows
}

// Flush saves everything recorded so far. After an error the next call tries again.
func (r *Recorder) Flush(ctx context.Context, now time.Time) error { return r.flush(ctx, now, true) }

// FlushDue is Flush, except that it saves a cluster that only renews its long polls every half hour.
func (r *Recorder) FlushDue(ctx context.Context, now time.Time) error {
	return r.flush(ctx, now, false)
}

func (r *Recorder) flush(ctx context.Context, now time.Time, all bool) error {
	if err := r.flushing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.flushing.Release(1)
	r.saving.Lock()
	defer r.saving.Unlock()
	r.mu.Lock()
	active := r.active
	r.active = nil
	r.mu.Unlock()
	for _, t := range active {
		r.unsaved = append(r.unsaved, t.take(now.Unix(), all)...)
	}
	for len(r.unsaved) > 0 {
		if err := r.saveOldest(ctx); err != nil {
			r.unsaved = trimUnsaved(r.unsaved)
			return fmt.Errorf("save demand: %w", err)
		}
	}
	r.unsaved = nil
	return nil
}

func (r *Recorder) saveOldest(ctx context.Context) error {
	tx, err := r.pool.Begin(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(ctx) }() // does nothing after the commit
	n := min(len(r.unsaved), rowsPerInsert)
	if err := insert(ctx, tx, r.unsaved[:n]); err != nil {
		return err
	}
	// A commit that reports an error may have succeeded, and repeating it would invent a peak of twice the demand.
	r.unsaved = r.unsaved[n:]
	return tx.Commit(ctx)
}

// trimUnsaved keeps at most maxUnsavedRows, in order. The cluster with the most rows loses its oldest.
func trimUnsaved(rows []row) []row {
	if len(rows) <= maxUnsavedRows {
		return rows
	}
	kept := fair.NewMap[uuid.UUID, int, struct{}](maxUnsavedRows, 0)
	for i := range rows {
		kept.Put(rows[i].cluster, i, struct{}{}, 1)
	}
	trimmed := rows[:0]
	for i := range kept.OldestFirst {
		trimmed = append(trimmed, rows[i])
	}
	clear(rows[len(trimmed):])
	return trimmed
}
