package schedule

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

const (
	pollInterval = time.Second
	// A gateway pushes one batch of a cluster at a time, and batchesPerCell in each cell. A cell that hangs delays no other.
	batchSize      = 16
	batchesPerCell = 4
	// finishedBuffer is how many finished batches one claim can replace.
	finishedBuffer = 256
	// leaseTime is short enough for another gateway to push a tick before the next one. A slow batch renews its lease.
	leaseTime = 15 * time.Second
	// A failed push is repeated after its Retry-After, within these bounds.
	minRetry, maxRetry = time.Second, time.Minute
	// A row that has been due for longer than staleAfter may come from a backup, and its tick may have been pushed.
	staleAfter = time.Minute
)

// Tick is the message of a schedule for one time.
type Tick struct {
	Queue, Partition string
	TransactionID    string // schedule:NAME:TIME
	Payload          []byte
	Time             time.Time
}

// Gateway is what running schedules needs from a gateway.
type Gateway interface {
	// Cluster returns a cluster with its current plan and cell, or nil.
	Cluster(id uuid.UUID) *plans.Cluster
	// CellDown reports whether this gateway's probes find no broker of a cell that could store a tick. It does not block.
	CellDown(cell string) bool
	// Push admits and stores a tick like a client's push.
	Push(c *plans.Cluster, t Tick) *wire.Error
	// Stored reports whether the tick's partition holds its message.
	Stored(ctx context.Context, c *plans.Cluster, t Tick) (bool, error)
}

// Run pushes due ticks until ctx ends, and then finishes those that it has claimed. It also re-encrypts payloads after a
// key rotation.
func (s *Service) Run(ctx context.Context, g Gateway) error {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { s.reencrypt(ctx) })
	l, finished, failing := newBacklog(), make(chan *batch, finishedBuffer), false
	for tick := time.Tick(pollInterval); ; {
		var err error
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
			err = s.poll(ctx, g, l)
		case b := <-finished:
			l.finish(b)
		}
		for range len(finished) {
			l.finish(<-finished)
		}
		var batches []*batch
		if err == nil {
			batches, err = s.claim(ctx, l)
		}
		if err != nil && !failing && ctx.Err() == nil {
			s.log.Warn("cannot read due schedules; will retry", "err", err)
		}
		failing = err != nil
		for _, b := range batches {
			running.Go(func() {
				b.more = s.runBatch(ctx, g, b)
				select {
				case finished <- b:
				case <-ctx.Done():
				}
			})
		}
	}
}

// attempt is the result of pushing a claimed schedule's tick.
type attempt struct {
	result     wire.ScheduleResult
	nextTick   time.Time
	nextLocal  string
	dropped    int           // ticks that were refused, or overtaken by a later one
	retryAfter time.Duration // 0: the tick is finished
	uncertain  bool          // the tick may be stored although it is not finished
}

// runBatch pushes and advances the schedules of a batch. It reports whether to continue at once: a cluster
// that is throttled, or whose cell fails, waits for the next poll.
func (s *Service) runBatch(ctx context.Context, g Gateway, b *batch) (more bool) {
	cluster, lease, batch := b.cluster, b.lease, b.rows
	c := g.Cluster(cluster)
	if c == nil { // deleted since the poll
		return false
	}

	// Re-encryption also locks rows in the order of their names.
	slices.SortFunc(batch, func(a, b claimed) int { return strings.Compare(a.Name, b.Name) })
	ctx = context.WithoutCancel(ctx)
	stopRenewing := s.renew(ctx, cluster, lease)
	attempts := make([]attempt, len(batch))
	var pushing sync.WaitGroup
	for i := range batch {
		pushing.Go(func() { attempts[i] = s.push(ctx, g, c, &batch[i]) })
	}
	pushing.Wait()
	stopRenewing()

	more = len(batch) == batchSize
	var updates pgx.Batch
	for i, a := range attempts {
		more = more && a.retryAfter == 0
		updates.Queue(`UPDATE queengate.schedules SET last_result = $4, next_tick = $5, lease = CASE WHEN $7 THEN lease END,
				next_local = $8, dropped_ticks = dropped_ticks + $9,
				due_at = CASE WHEN $6::interval > '0' THEN queengate.schedule_clock() + $6::interval ELSE $5 END
			WHERE cluster_id = $1 AND name = $2 AND lease = $3`,
			cluster, batch[i].Name, lease, a.result, a.nextTick, a.retryAfter, a.uncertain, a.nextLocal, a.dropped)
	}
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	if err := s.pool.ExecBatch(ctx, &updates); err != nil {
		s.log.Warn("cannot advance schedules; will retry when their lease ends", "cluster", c.Slug, "err", err)
		return false
	}
	return more
}

// renew extends a lease until stop is called.
func (s *Service) renew(ctx context.Context, cluster, lease uuid.UUID) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for range wait.Every(ctx, leaseTime/3) {
			_, err := s.pool.Exec(ctx, "UPDATE queengate.schedules SET due_at = queengate.schedule_clock() + $3::interval WHERE cluster_id = $1 AND lease = $2",
				cluster, lease, leaseTime)
			if err != nil && ctx.Err() == nil {
				s.log.Warn("cannot renew the lease on schedules; another gateway may repeat their ticks", "cluster", cluster, "err", err)
			}
		}
	})
	return func() {
		cancel()
		renewing.Wait()
	}
}

// push pushes the latest tick of a schedule, and decides what follows.
func (s *Service) push(ctx context.Context, g Gateway, c *plans.Cluster, row *claimed) attempt {
	at, local, missed := row.NextTick, row.NextLocal, 0
	retry := func(e *wire.Error, uncertain bool) attempt {
		return attempt{
			result:   wire.ScheduleResult{Tick: at.UTC(), Status: "retrying", Code: e.Code, Error: e.Text()},
			nextTick: at.UTC(), nextLocal: local, dropped: missed, retryAfter: min(max(e.RetryAfter, minRetry), maxRetry), uncertain: uncertain,
		}
	}
	times, err := parseTimetable(row.Cron, row.Timezone)
	var payload []byte
	if err == nil {
		at, missed = times.catchUp(times.storedTick(at, local), row.Now)
		local = times.formatLocal(at)
		payload, err = s.decrypt(c.ID, row.Name, row.Payload)
	}
	if err != nil { // another gateway may have the time zone or the key
		e := wire.AsError(err)
		e.RetryAfter = leaseTime
		return retry(e, row.MaybeStored)
	}
	tick := Tick{Queue: row.Queue, Partition: row.Partition, TransactionID: "schedule:" + row.Name + ":" + at.UTC().Format(time.RFC3339), Payload: payload, Time: at.UTC()}
	next := times.following(at)
	finished := attempt{result: wire.ScheduleResult{Tick: at.UTC(), Status: "pushed"}, nextTick: next, nextLocal: times.formatLocal(next), dropped: missed}

	if row.MaybeStored { // the queue's deduplication window may be off, or over
		ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
		defer cancel()
		switch stored, err := g.Stored(ctx, c, tick); {
		case err != nil:
			return retry(wire.Wrap(wire.BrokerUnavailable, err), true)
		case stored:
			return finished
		}
	}
	switch e := g.Push(c, tick); {
	case e == nil:
	case e.Code.Status() == 429 || e.Code.Status() >= 500:
		return retry(e, e.Outcome == wire.OutcomeUnknown)
	default:
		finished.dropped++
		finished.result = wire.ScheduleResult{Tick: at.UTC(), Status: "skipped", Code: e.Code, Error: e.Text()}
	}
	return finished
}
