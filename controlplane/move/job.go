package move

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/internal/wait"
)

const (
	// leaseTime is how long a job waits for a process that has died.
	leaseTime  = 10 * time.Second
	renewEvery = 500 * time.Millisecond
	// statementTimeout bounds a statement on the control database.
	statementTimeout = 5 * time.Second
)

var (
	// errRestart marks a failure after which a move starts a new attempt.
	errRestart = errors.New("the attempt cannot continue")
	// errReplaced means that the job was cancelled, or that another process runs it.
	errReplaced = errors.New("the attempt was replaced")
)

// record is a row of queengate.moves.
type record struct {
	Cluster        string
	Tenant         uuid.UUID
	Source, Target string // empty in an import and in an export
	State          string
	Attempt        int64
	Holder         uuid.UUID
	MaxBytesPerSec int64
	MaxPauseMS     int64
	Error          string
	Finished       bool
}

// job is a move, export or import that this process has leased. The control database decides every change of its state.
type job struct {
	record
	mover      *Mover
	id, holder uuid.UUID
	copy       func(context.Context, *job) error // the work of the state copying

	copied     atomic.Int64
	waitingFor atomic.Pointer[string]
}

func (j *job) maxPause() time.Duration { return time.Duration(j.MaxPauseMS) * time.Millisecond }

func (j *job) noteRetry(err error) {
	var text string
	if err != nil {
		text = err.Error()
	}
	j.waitingFor.Store(&text)
}

// run works until the job has finished, another process has taken it over, or ctx ends.
func (j *job) run(ctx context.Context) {
	log := j.mover.Log.With("job", j.id)
	defer func() { // so that another process need not wait for the lease to end
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_, _ = pg.Wrap(j.mover.Pool).Exec(ctx, `SELECT queengate.renew_move($1, $2, '0', 0, '')`, j.id, j.holder)
	}()
	for j.persist(ctx, j.load) && j.Holder == j.holder {
		log.Info("cluster transfer state", "cluster", j.Cluster, "from", j.Source, "to", j.Target, "state", j.State, "err", j.Error)
		if j.Finished {
			return
		}
		pauseMS, err := j.workUnderLease(ctx)
		outcome, cause := "done", (*string)(nil)
		switch {
		case ctx.Err() != nil || errors.Is(err, errReplaced):
			continue
		case outdated(err) || errors.Is(err, errRestart):
			outcome, cause = "restart", new(err.Error())
			log.Warn("an attempt to move a cluster ended early", "cluster", j.Cluster, "err", err)
		case err != nil:
			outcome, cause = "failed", new(err.Error())
		}
		j.persist(ctx, func(ctx context.Context) error {
			_, err := pg.Wrap(j.mover.Pool).Exec(ctx, `SELECT queengate.renew_move($1, $2, $8, $9, ''), queengate.advance_move($1, $2, $3, $4, $5, $6, $7)
				FROM queengate.lock_changes()`, j.id, j.holder, j.Attempt, j.State, outcome, cause, pauseMS, leaseTime, j.copied.Swap(0))
			return err
		})
	}
}

// persist repeats a statement on the control database until it succeeds, and reports false if ctx ends first.
func (j *job) persist(ctx context.Context, statement func(context.Context) error) bool {
	for warned := false; ctx.Err() == nil; wait.Sleep(ctx, renewEvery) {
		limited, cancel := context.WithTimeout(ctx, statementTimeout)
		err := statement(limited)
		cancel()
		if err == nil {
			return true
		}
		if !warned && ctx.Err() == nil {
			warned = true
			j.mover.Log.Warn("cannot save the state of a cluster transfer; will retry", "job", j.id, "err", err)
		}
	}
	return false
}

func (j *job) load(ctx context.Context) error {
	rows, _ := pg.Wrap(j.mover.Pool).Query(ctx, `SELECT cluster, broker_tenant, coalesce(source, ''), coalesce(target, ''), state, attempt, holder,
		max_bytes_per_sec, max_pause_ms, coalesce(error, ''), finished_at IS NOT NULL FROM queengate.moves WHERE id = $1`, j.id)
	r, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[record]) // reports the error of Query too
	if errors.Is(err, pgx.ErrNoRows) {                              // a restore has removed the job
		err = nil
	}
	if err == nil {
		j.record = r
	}
	return err
}

// renew extends the lease and saves the progress. It returns errReplaced if the attempt is no longer this process's.
func (j *job) renew(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	var attempt *int64
	err := pg.Wrap(j.mover.Pool).QueryRow(ctx, `SELECT queengate.renew_move($1, $2, $3, $4, $5)`,
		j.id, j.holder, leaseTime, j.copied.Load(), j.waitingFor.Load()).Scan(&attempt)
	if err == nil && (attempt == nil || *attempt != j.Attempt) {
		return errReplaced
	}
	return err
}

// workUnderLease does the work of the current state, and interrupts it if the attempt is replaced. It goes on while the
// control database is unavailable, which is safe because cells refuse the steps of a replaced attempt.
func (j *job) workUnderLease(ctx context.Context) (pauseMS *int64, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for tick := time.Tick(renewEvery); ; {
			select {
			case <-done:
				return
			case <-tick:
				if err := j.renew(ctx); errors.Is(err, errReplaced) {
					cancel(err)
				}
			}
		}
	})
	j.noteRetry(nil)
	switch j.State {
	case "copying":
		if err = j.copy(ctx, j); err == nil && j.Target == "" {
			pauseMS = j.release(ctx) // an export has done so already; this returns the pause
		}
	case "activating":
		pauseMS, err = j.activate(ctx)
	case "cleaning":
		err = j.clean(ctx)
	case "aborting":
		pauseMS = j.abort(ctx)
	}
	close(done)
	renewing.Wait()
	defer cancel(nil)
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return pauseMS, err
}

func (j *job) openCell(ctx context.Context, slug string) (*cell, error) {
	c, err := j.mover.openCell(ctx, slug, j.Tenant)
	if err == nil {
		c.attempt, c.onRetry = j.Attempt, j.noteRetry
	}
	return c, err
}

// copyToCell is the state copying of a move. When it succeeds, the source is frozen and the target is ready.
func copyToCell(ctx context.Context, j *job) error {
	source, err := j.openCell(ctx, j.Source)
	if err != nil {
		return err
	}
	defer source.Close()
	// This comes first because it ends the pause of an attempt that was interrupted.
	if err := source.step(ctx, movewire.Begin); err != nil {
		return err
	}
	target, err := j.openCell(ctx, j.Target)
	if err != nil {
		return err
	}
	defer target.Close()
	to := &receiver{target: target}
	c := &copier{job: j, source: source, write: to.write}
	var surveyed *survey
	var estimate Estimate
	for giveUp := time.Now().Add(retryTime); ; {
		if estimate, surveyed, err = checkMove(ctx, source, target, j.maxPause()); err == nil {
			break
		}
		if j.noteRetry(err); errors.Unwrap(err) == nil || !transient(err) || time.Now().After(giveUp) || !wait.Sleep(ctx, maxRetryPause/4) {
			return err
		}
	}
	if err := target.receive(ctx); err != nil {
		return err
	}
	c.chunkBytes = surveyed.chunkBytes()
	if estimate.precopy {
		c.writePartitions = to.writePartitions
	}
	return c.run(ctx, func(ctx context.Context, m *movewire.Manifest) error {
		// A queue may have become encrypted, or a key active, since the check.
		if m.Encrypted {
			if err := surveyed.checkTarget(c.activeKeys, len(c.activeKeys) > 0); err != nil {
				return err
			}
		}
		return to.finish(ctx, m)
	})
}

// untilDone repeats work in a cell until it succeeds, a later attempt has made it unnecessary, or the cell is gone.
func (j *job) untilDone(ctx context.Context, slug string, work func(*cell) error) {
	for slug != "" {
		c, err := j.openCell(ctx, slug)
		if err == nil {
			err = work(c)
			c.Close()
		}
		if j.noteRetry(err); err == nil || outdated(err) || errors.Is(err, errCellGone) || !wait.Sleep(ctx, maxRetryPause) {
			return
		}
	}
}

// release lets the source serve again, and returns how long it was paused, or nil if it was not.
func (j *job) release(ctx context.Context) (pauseMS *int64) {
	j.untilDone(ctx, j.Source, func(c *cell) error {
		out, err := c.do(ctx, movewire.Message{Step: movewire.Release})
		if err == nil && out.Number > 0 {
			pauseMS = &out.Number
		}
		return err
	})
	return pauseMS
}

// abort releases the source and empties the target, unless a restore or a lost cell has left the only complete copy there.
func (j *job) abort(ctx context.Context) (pauseMS *int64) {
	pauseMS = j.release(ctx)
	j.untilDone(ctx, j.Target, func(c *cell) error {
		received, err := c.record(ctx)
		if err != nil || received.State == "ready" && j.Source != "" &&
			!j.confirms(ctx, j.Source, func(left *movewire.Copy) bool { return !left.Incomplete() }) {
			return err
		}
		_, err = c.discard(ctx)
		return err
	})
	j.untilDone(ctx, j.Source, func(c *cell) error { return c.clear(ctx) }) // removes the marks from its partitions
	return pauseMS
}

// clean deletes the source's copy, unless it may be the only one: the target can have been restored or lost since the switch.
func (j *job) clean(ctx context.Context) (failure error) {
	j.untilDone(ctx, j.Source, func(source *cell) error {
		left, err := source.record(ctx)
		if err != nil {
			return err
		}
		if !left.Incomplete() && left.Attempt <= j.Attempt &&
			!j.confirms(ctx, j.Target, func(received *movewire.Copy) bool { return received.Arrived >= j.Attempt }) {
			failure = fmt.Errorf("cell %s has lost the cluster's data, so cell %s keeps its copy; run queengate reconcile", j.Target, j.Source)
			return nil
		}
		if err := source.step(ctx, movewire.Leave); err != nil {
			return err
		}
		return source.clear(ctx)
	})
	return failure
}

// confirms waits for a cell's record of the tenant and tests it. It reports false for a cell that is gone.
func (j *job) confirms(ctx context.Context, slug string, test func(*movewire.Copy) bool) (confirmed bool) {
	j.untilDone(ctx, slug, func(c *cell) error {
		held, err := c.record(ctx)
		confirmed = err == nil && test(held)
		return err
	})
	return confirmed
}

// activate makes the target serve. It gives up only when the target has confirmed that it never will, because until then
// the target may be accepting writes.
func (j *job) activate(ctx context.Context) (pauseMS *int64, failure error) {
	for {
		target, err := j.openCell(ctx, j.Target)
		if err == nil {
			pauseMS, failure, err = j.tryActivate(ctx, target)
			target.Close()
		}
		if j.noteRetry(err); err == nil || !wait.Sleep(ctx, maxRetryPause) {
			return pauseMS, failure
		}
	}
}

func (j *job) tryActivate(ctx context.Context, target *cell) (pauseMS *int64, failure, err error) {
	out, refusal := target.do(ctx, movewire.Message{Step: movewire.Activate})
	if refusal == nil {
		return &out.Number, nil, nil
	}
	if !hasStatus(refusal, http.StatusPreconditionFailed, http.StatusConflict) {
		return nil, nil, refusal
	}
	// A restored control database can hold a job that the target has long finished.
	received, err := target.record(ctx)
	if err != nil || received.Arrived >= j.Attempt {
		return nil, nil, err
	}
	target.attempt++
	out, err = target.do(ctx, movewire.Message{Step: movewire.Discard})
	switch {
	case outdated(err): // a later attempt has discarded the copy
	case err != nil:
		return nil, nil, errors.Join(refusal, err)
	case !out.Done && j.Source == "":
		// A restored target has other data of the cluster, which a failed import would delete. reconcile lists it.
		return nil, nil, nil
	}
	return nil, fmt.Errorf("the target cannot serve the cluster: %s", refusal.Error()), nil
}
