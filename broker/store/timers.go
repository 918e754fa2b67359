package store

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

var (
	applyTimersCall = statement(`SELECT refused, pending, applied_at, old_txns
FROM queen.apply_timers(
	p_tenant => $1, p_max => $2, p_producer => $3, p_queues => $4, p_keys => $5, p_partitions => queen.owned_partitions($1, $6, $13),
	p_delays => $7, p_txns => $8, p_ids => $9, p_payloads => $10, p_raw_bytes => $11, p_sealed => $12, p_times => $14)`)
	// The condition names no column, so PostgreSQL checks it before it calls the routine.
	pushTimersCall = statement(`SELECT refused, pending, applied_at, old_txns, duplicates, pending_ids, pending_times, of_cancelled, lagging
FROM queen.apply_delayed(
	p_tenant => $1, p_max => $2, p_producer => $3, p_queues => $4, p_keys => $5, p_partitions => queen.owned_partitions($1, $6, $13),
	p_delays => $7, p_txns => $8, p_ids => $9, p_payloads => $10, p_raw_bytes => $11, p_sealed => $12, p_times => $14, p_hashes => $15,
	p_verified => $16, p_windows => $17, p_until => $18, p_replace => $19)
WHERE NOT ($20 AND queen.needs_long_search($6, $15, $18, $16, $17))`)
	// createTimerCall has one operation. It follows lockTimers, because its condition uses the statement's snapshot.
	createTimerCall = statement(applyTimersCall + `
WHERE NOT EXISTS (SELECT FROM queen.timers t
    WHERE t.tenant_id = $1 AND t.queue = ($4::text[])[1] AND t.timer_key = ($5::text[])[1] AND t.txn <> ($8::text[])[1])`)
	lockTimers    = statement(`SELECT queen.lock_timers($1)`)
	confirmTimers = statement(`SELECT FROM queen.confirm_timers($1)`)
)

// ErrTimerPartitionChanged means that a partition of a TimerCall was deleted or encrypted after it was looked up.
// Nothing was written: look the partitions up again and repeat.
var ErrTimerPartitionChanged = &wire.Error{Code: wire.QueueChanging, RetryAfter: time.Second, Outcome: wire.OutcomeNone}

var errTimerExists = wire.Errorf(wire.PreconditionFailed, "the key already has a pending timer; leave out expect to replace it")

// TimerCall is the timer operations of one request. They take effect together or not at all.
type TimerCall struct {
	Tenant    uuid.UUID
	Producer  string
	MaxTimers *int64 // nil: unlimited
	Writes    []TimerWrite

	RepeatsCancelled bool    // set by the store: a delayed push is a duplicate of a cancelled job
	LaggingGroup     *string // set by the store; see jobid.WarnLagging
}

// TimerWrite is an operation that is ready to be stored. A cancel has only Op.
type TimerWrite struct {
	Op        *wire.TimerOp
	Partition Partition
	MessageID uuid.UUID
	Content   []byte    // sealed if the partition is encrypted
	Verified  Watermark // of a delayed push, as in Segment
}

// TimerOutcome is the results of a TimerCall, or its refusal: wire.TimersQuotaExceeded or ErrTimerPartitionChanged.
type TimerOutcome struct {
	Results []wire.TimerResult
	Err     error
}

// ApplyTimers runs calls in one commit and returns their outcomes in order. A refused call does not affect the others.
func (s *Store) ApplyTimers(ctx context.Context, calls []*TimerCall) ([]TimerOutcome, error) {
	const op = "apply timers"
	conn, err := s.acquire(ctx, op)
	if err != nil {
		return nil, err
	}
	defer conn.Release()
	began := time.Now()
	outcomes, err := sendTimerCalls(ctx, conn.Conn(), calls, s.lockTimeout(ctx))
	if err == nil {
		s.commits.observe(time.Since(began))
	}
	return outcomes, pg.Error(op, pg.Confirmed(conn.Conn(), err))
}

// applyTimers runs one call inside the caller's transaction.
func applyTimers(ctx context.Context, conn *pgx.Conn, call *TimerCall) ([]wire.TimerResult, error) {
	outcomes, err := sendTimerCalls(ctx, conn, []*TimerCall{call}, 0)
	if err != nil {
		return nil, pg.Error("apply timers", err)
	}
	return outcomes[0].Results, outcomes[0].Err
}

// sendTimerCalls pipelines calls in the order of their tenants, which is the lock order. A lockTimeout of 0 keeps the session's.
func sendTimerCalls(ctx context.Context, conn *pgx.Conn, calls []*TimerCall, lockTimeout time.Duration) ([]TimerOutcome, error) {
	order := make([]int, len(calls))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return bytes.Compare(calls[a].Tenant[:], calls[b].Tenant[:]) })
	outcomes := make([]TimerOutcome, len(calls))
	var batch pgx.Batch
	if lockTimeout > 0 {
		batch.Queue(setLockTimeoutCall.sql, lockTimeout.Milliseconds())
	}
	for _, i := range order {
		if calls[i].resolvedBefore(pg.IncarnationOf(conn)) {
			outcomes[i].Err = ErrTimerPartitionChanged
			continue
		}
		sql, args := applyTimersCall, calls[i].args()
		if calls[i].pushes() {
			sql, args = pushTimersCall, append(append(args, calls[i].dedupArgs(pg.IncarnationOf(conn))...), sharedByTenants(ctx))
		} else if calls[i].creates() {
			batch.Queue(lockTimers, calls[i].Tenant)
			sql = createTimerCall
		}
		batch.Queue(sql, args...).QueryRow(func(row pgx.Row) error { return calls[i].scan(row, &outcomes[i]) })
	}
	return outcomes, conn.SendBatch(context.WithoutCancel(ctx), &batch).Close()
}

// resolvedBefore reports whether a partition id predates a restart or failover, after which it may name another partition.
func (c *TimerCall) resolvedBefore(incarnation Incarnation) bool {
	return slices.ContainsFunc(c.Writes, func(w TimerWrite) bool {
		return w.Partition.Incarnation != 0 && w.Partition.Incarnation != incarnation
	})
}

// delay adds a microsecond per position, so that timers with equal delays fire in request order. A time that has passed
// counts as a delay of zero.
func (c *TimerCall) delay(i int) time.Duration {
	delay := time.Duration(i) * time.Microsecond
	if op := c.Writes[i].Op; op.At.IsZero() {
		delay += op.Delay
	}
	return delay
}

// deliverAt returns the time that queen.apply_timers has stored for operation i.
func (c *TimerCall) deliverAt(i int, applied time.Time) time.Time {
	due := applied.Add(c.delay(i))
	if at := c.Writes[i].Op.At; at.After(due) {
		return at
	}
	return due
}

// pushes reports whether the call has a delayed push.
func (c *TimerCall) pushes() bool {
	return slices.ContainsFunc(c.Writes, func(w TimerWrite) bool { return w.Op.Push })
}

// creates reports whether the call's only operation must not replace a timer.
func (c *TimerCall) creates() bool { return len(c.Writes) == 1 && c.Writes[0].Op.IfAbsent }

// original returns the index of the first operation with the key of operation i. Only delayed pushes can share a key.
func (c *TimerCall) original(i int) int {
	op := c.Writes[i].Op
	if !op.Push {
		return i
	}
	return slices.IndexFunc(c.Writes, func(w TimerWrite) bool { return w.Op.Key == op.Key && w.Op.Queue == op.Queue })
}

// effective returns the index of the operation that is sent for the key of operation i: the last that replaces, or else the first.
func (c *TimerCall) effective(i int) int {
	op := c.Writes[i].Op
	for k := len(c.Writes) - 1; op.Push && k > 0; k-- {
		if other := c.Writes[k].Op; other.Replace && other.Key == op.Key && other.Queue == op.Queue {
			return k
		}
	}
	return c.original(i)
}

// args returns the arguments of queen.apply_timers. A repeated push becomes the cancel of a key that no timer has.
func (c *TimerCall) args() []any {
	n := len(c.Writes)
	queues, keys, txns := make([]string, n), make([]string, n), make([]string, n)
	partitions, delays, sizes := make([]int64, n), make([]int64, n), make([]int32, n)
	ids, contents, sealed := make([][16]byte, n), make([][]byte, n), make([]bool, n)
	for i, w := range c.Writes {
		if c.effective(i) != i {
			continue
		}
		queues[i], keys[i] = w.Op.Queue, w.Op.Key
		if !w.Op.Cancel {
			partitions[i], delays[i], sizes[i] = w.Partition.ID, c.delay(i).Microseconds(), int32(w.Op.Size())
			txns[i], ids[i], contents[i], sealed[i] = string(w.Op.TransactionID), w.MessageID, w.Content, w.Partition.Encrypted
		}
	}
	uids := arrayOf(c.Writes, func(w TimerWrite) pgtype.UUID { return optionalUUID(w.Partition.UID) })
	times := arrayOf(c.Writes, func(w TimerWrite) pgtype.Timestamptz {
		return pgtype.Timestamptz{Time: w.Op.At, Valid: !w.Op.At.IsZero()}
	})
	return []any{c.Tenant, c.MaxTimers, storable(c.Producer), queues, keys, partitions, delays, txns, ids, contents, sizes, sealed, uids, times}
}

// dedupArgs returns the arguments that queen.apply_delayed adds.
func (c *TimerCall) dedupArgs(incarnation Incarnation) []any {
	n := len(c.Writes)
	hashes, verified, windows := make([][]byte, n), make([]int64, n), make([]int64, n)
	until, replace := make([]string, n), []int32(nil)
	for i, w := range c.Writes {
		if !w.Op.Push || w.Op.Replace && w.Op.DedupUntil == "" || c.effective(i) != i {
			continue
		}
		hash := segment.HashID(string(w.Op.TransactionID))
		hashes[i], verified[i] = hash[:], w.Verified.in(incarnation)
		windows[i], until[i] = w.Partition.DedupWindow.Microseconds(), string(w.Op.DedupUntil)
		if w.Op.Replace {
			replace = append(replace, int32(i+1))
		}
	}
	return []any{hashes, verified, windows, until, replace}
}

func (c *TimerCall) scan(row pgx.Row, out *TimerOutcome) error {
	var refused string
	var pending int64
	var now time.Time
	var oldTxns []string
	var duplicates []int
	var pendingIDs [][16]byte
	var pendingTimes []time.Time
	into := []any{&refused, &pending, &now, &oldTxns}
	if c.pushes() {
		into = append(into, &duplicates, &pendingIDs, &pendingTimes, &c.RepeatsCancelled, &c.LaggingGroup)
	}
	if err := row.Scan(into...); errors.Is(err, pgx.ErrNoRows) {
		out.Err = errTimerExists
		if c.pushes() {
			out.Err = longSearchError()
		}
		return nil
	} else if err != nil {
		return err
	}
	switch refused {
	case "stale":
		out.Err = ErrTimerPartitionChanged
	case "limit":
		out.Err = &wire.Error{
			Code:  wire.TimersQuotaExceeded,
			Limit: &wire.Limit{Name: wire.LimitTimers, Limit: float64(*c.MaxTimers), Used: float64(pending), Unit: "timers"},
		}
	default:
		for i, old := range oldTxns {
			r := c.result(i, old, now)
			if d := slices.Index(duplicates, i+1); d >= len(pendingIDs) {
				r.Status, r.MessageID, r.DeliverAt = wire.TimerDuplicate, uuid.Nil, time.Time{}
			} else if d >= 0 {
				r.Status, r.MessageID, r.DeliverAt = wire.TimerDuplicate, pendingIDs[d], pendingTimes[d]
			}
			out.Results = append(out.Results, r)
		}
		c.describeRepeats(out.Results)
	}
	return nil
}

// describeRepeats gives pushes that share a key the timer of the one that was sent. The first has its status. Each later one
// is a duplicate, unless it has replaced its predecessor.
func (c *TimerCall) describeRepeats(results []wire.TimerResult) {
	for i := range results {
		results[i] = results[c.effective(i)]
	}
	for i := range results {
		switch op := c.Writes[i].Op; {
		case !op.Push:
		case c.original(i) == i && (op.Replace || results[i].Status != wire.TimerRescheduled):
		case op.Replace && results[i].Status != wire.TimerDuplicate:
			results[i].Status = wire.TimerRescheduled
		default:
			results[i].Status = wire.TimerDuplicate
		}
	}
}

func (c *TimerCall) result(i int, oldTxn string, now time.Time) wire.TimerResult {
	w := &c.Writes[i]
	r := wire.TimerResult{Queue: w.Op.Queue, Key: w.Op.Key, TransactionID: string(w.Op.TransactionID), MessageID: w.MessageID}
	switch {
	case w.Op.Cancel && oldTxn == "":
		r.Status = wire.TimerAbsent
	case w.Op.Cancel:
		r.Status, r.TransactionID = wire.TimerCancelled, oldTxn
	case oldTxn == "":
		r.Status, r.DeliverAt = wire.TimerScheduled, c.deliverAt(i, now)
	default:
		r.Status, r.DeliverAt = wire.TimerRescheduled, c.deliverAt(i, now)
	}
	return r
}
