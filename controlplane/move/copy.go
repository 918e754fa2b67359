package move

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/queengate/queengate/controlplane/cellclient"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/internal/wait"
)

const (
	// A round that is this small or this short leaves little for the pause to copy.
	smallRound = 1 << 20
	shortRound = 300 * time.Millisecond
	// maxStalls is how many rounds may fail to become smaller.
	maxStalls = 5
	// pauseTries is how often a pause is begun and undone because a broker was not ready for it.
	pauseTries = 3
	// Restoring the parked rows takes up to restoreFactor times as long as the freeze, and up to restorePerRow for each
	// on a busy machine. The second bound keeps a freeze that only waited for a lock from failing the job.
	restoreFactor = 3
	restorePerRow = 5 * pausePerRow
)

type chunkFunc func(context.Context, *movewire.Chunk) error

// copier copies a tenant from its source to a target or a file.
type copier struct {
	job             *job
	source          *cell
	write           chunkFunc
	writePartitions chunkFunc // nil: all partitions and cursors are copied during the pause
	chunkBytes      int
	round           int64
	liveRows        int64
	activeKeys      []string // with which the source's brokers have encrypted during the copy
}

// limiter returns a function that waits until the job's copy rate allows another chunk.
func (j *job) limiter() chunkFunc {
	burst := int(min(j.MaxBytesPerSec, maxChunkBytes))
	l := rate.NewLimiter(rate.Limit(j.MaxBytesPerSec), burst)
	return func(ctx context.Context, c *movewire.Chunk) (err error) {
		for left := c.Bytes; left > 0 && err == nil; left -= burst {
			err = l.WaitN(ctx, min(left, burst))
		}
		return err
	}
}

// run copies while the source serves, then pauses and freezes it and copies the rest. It calls finish within the pause.
// The source stays frozen, also after an error: only the control database can decide which cell serves next.
func (c *copier) run(ctx context.Context, finish func(context.Context, *movewire.Manifest) error) error {
	throttle := c.job.limiter()
	if err := c.catchUp(ctx, throttle); err != nil {
		return err
	}
	if _, err := c.copy(ctx, movewire.Read, true, throttle, c.write); err != nil {
		return err
	}
	for try := 1; ; try++ {
		if err := c.awaitBrokers(ctx); err != nil {
			return err
		}
		if err := c.catchUp(ctx, throttle); err != nil {
			return err
		}
		// A pause can only end through the control database, so it must be reachable now.
		if err := c.job.renew(ctx); err != nil {
			return fmt.Errorf("%w: %w", errRestart, err)
		}
		err := c.pause(ctx, finish)
		if !errors.Is(err, errBusy) || try == pauseTries {
			return err
		}
		if err := c.source.step(ctx, movewire.Resume); err != nil {
			return err
		}
	}
}

// awaitBrokers waits until every broker of the source responds and has drained the tenant's messages from its spool.
func (c *copier) awaitBrokers(ctx context.Context) error {
	for giveUp := time.Now().Add(retryTime); ; {
		s, err := c.source.survey(ctx)
		if err == nil {
			c.liveRows, c.activeKeys = s.size.LiveRows, append(c.activeKeys, s.activeKeys()...)
		}
		if err == nil && s.spooled > 0 {
			err = fmt.Errorf("the brokers of cell %s have %d spooled messages of the cluster", s.cell, s.spooled)
		}
		c.job.noteRetry(err)
		if err == nil || time.Now().After(giveUp) || !wait.Sleep(ctx, maxRetryPause/4) {
			return err
		}
	}
}

// catchUp copies rounds until one is small.
func (c *copier) catchUp(ctx context.Context, throttle chunkFunc) error {
	for previous, stalls := 0, 0; ; {
		began := time.Now()
		if err := c.openRound(ctx); err != nil {
			return err
		}
		size, err := c.copyRound(ctx, throttle)
		took := time.Since(began)
		if err != nil || size <= smallRound || took <= shortRound {
			return err
		}
		if previous > 0 && size > previous*9/10 {
			stalls++
		}
		previous = size
		switch {
		case stalls < maxStalls:
		case took < c.job.maxPause()/2:
			return nil
		default:
			return errors.New("the cluster is written faster than it can be copied; raise the copy rate or the maximum pause")
		}
	}
}

// openRound makes the source list what has changed since the last round.
func (c *copier) openRound(ctx context.Context) error {
	c.round++
	if _, err := c.source.do(ctx, movewire.Message{Step: movewire.Round, Number: c.round}); err != nil || c.writePartitions == nil {
		return err
	}
	for after := int64(0); ; {
		out, err := c.source.do(ctx, movewire.Message{Step: movewire.Track, Number: after})
		if err != nil || out.Number == 0 {
			return err
		}
		after = out.Number
	}
}

// copyRound copies the current round and returns its size. Partitions come last, because the target verifies their logs.
func (c *copier) copyRound(ctx context.Context, throttle chunkFunc) (int, error) {
	size, err := c.copy(ctx, movewire.Read, false, throttle, c.write)
	if err != nil || c.writePartitions == nil {
		return size, err
	}
	more, err := c.copy(ctx, movewire.ReadPartitions, false, throttle, c.writePartitions)
	return size + more, err
}

// errBusy means that a broker was not ready for the pause. Nothing is frozen yet.
var errBusy = errors.New("a broker was not ready for the pause")

// pause gives up early enough for the pause to end at its maximum. Whether the job then goes on or fails, one cell must
// still restore the parked rows, and that cannot be cut short.
func (c *copier) pause(ctx context.Context, finish func(context.Context, *movewire.Manifest) error) (err error) {
	overrun := fmt.Errorf("the pause would exceed its maximum of %v", c.job.maxPause())
	job, end := ctx, time.Now().Add(c.job.maxPause())
	ctx, cancel := context.WithDeadlineCause(job, end, overrun)
	defer cancel()
	defer func() {
		if errors.Is(err, overrun) { // a request that the deadline ended has nothing to add
			err = overrun
		} else if err != nil && context.Cause(ctx) == overrun {
			err = fmt.Errorf("%w: %s", overrun, err.Error()) // not wrapped, so that it is not retried
		}
	}()
	if err := c.source.step(ctx, movewire.Pause); err != nil {
		return err
	}
	err = c.source.all(ctx, func(b *cellclient.Broker) error {
		_, err := c.source.send(ctx, b, movewire.Message{Step: movewire.Quiesce})
		return err
	})
	if err != nil {
		return fmt.Errorf("%w: %w", errBusy, err)
	}
	freezing := time.Now()
	ctx, cancel = context.WithDeadlineCause(job, c.deadline(end, end.Sub(freezing)/(1+restoreFactor)), overrun)
	defer cancel()
	frozen, err := c.source.do(ctx, movewire.Message{Step: movewire.Freeze, Number: c.round + 1})
	if err != nil {
		return err
	}
	ctx, cancel = context.WithDeadlineCause(job, c.deadline(end, time.Since(freezing)), overrun)
	defer cancel()
	if _, err := c.copyRound(ctx, func(context.Context, *movewire.Chunk) error { return nil }); err != nil {
		return err
	}
	return finish(ctx, frozen.Manifest)
}

// deadline returns when the restoring of the parked rows must begin in order to finish at end.
func (c *copier) deadline(end time.Time, freeze time.Duration) time.Time {
	return end.Add(-min(restoreFactor*freeze, time.Duration(c.liveRows)*restorePerRow))
}

// copy passes on the chunks of the current round, or the statistics, and returns their size. It reads one chunk ahead.
func (c *copier) copy(ctx context.Context, step movewire.Step, history bool, throttle, write chunkFunc) (size int, _ error) {
	group, ctx := errgroup.WithContext(ctx)
	read := make(chan *movewire.Message)
	group.Go(func() error {
		defer close(read)
		// A slow copy takes small chunks, so that it loads the cells evenly.
		at := &movewire.Cursor{History: history, MaxBytes: int(min(int64(c.chunkBytes), max(c.job.MaxBytesPerSec, 64<<10)))}
		for {
			out, err := c.source.do(ctx, movewire.Message{Step: step, Cursor: at})
			if err != nil || out.Chunk == nil {
				return err
			}
			select {
			case read <- out:
				at = out.Cursor
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	})
	group.Go(func() error {
		for m := range read {
			if err := throttle(ctx, m.Chunk); err != nil {
				return err
			}
			if err := write(ctx, m.Chunk); err != nil {
				return err
			}
			size += m.Chunk.Bytes + 64*len(m.Chunk.Deletes)
			c.job.copied.Add(m.Number)
		}
		return nil
	})
	err := group.Wait()
	return size, err
}

// receiver writes the chunks of an attempt to its target, in order.
type receiver struct {
	target *cell
	chunks int64
}

func (r *receiver) write(ctx context.Context, c *movewire.Chunk) error {
	return r.send(ctx, movewire.Write, c)
}

func (r *receiver) writePartitions(ctx context.Context, c *movewire.Chunk) error {
	return r.send(ctx, movewire.WritePartitions, c)
}

func (r *receiver) send(ctx context.Context, step movewire.Step, c *movewire.Chunk) error {
	r.chunks++
	_, err := r.target.do(ctx, movewire.Message{Step: step, Number: r.chunks, Chunk: c})
	return err
}

func (r *receiver) finish(ctx context.Context, m *movewire.Manifest) error {
	_, err := r.target.do(ctx, movewire.Message{Step: movewire.Finish, Number: r.chunks, Manifest: m})
	return err
}
