package dlq

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/wire"
)

// A redrive is a database row that one broker at a time claims and runs. The broker moves the dead letters, oldest
// first, in small rate-limited transactions. Each also updates the counters and the lease and is fenced by the claim,
// so a crash loses no count and a broker that lost its claim moves nothing.

const (
	ClaimInterval = 10 * time.Second // between looks for unclaimed redrives
	redriveSlots  = 32               // concurrent redrives per broker; they mostly wait for their rate
	renewInterval = 5 * time.Second  // between lease renewals while nothing is moved
	pageTimeout   = 20 * time.Second // a selective filter may scan every dead letter of a queue

	RedriveChunk      = 250     // letters per transaction, at most
	redriveChunkBytes = 4 << 20 // payload per transaction; a single dead letter may exceed it
	redrivePage       = 1000    // letters looked at ahead

	redriveTries = 5 // consecutive rollbacks before a redrive fails
)

// Runs tracks the redrives that this broker is running.
type Runs struct {
	holder  string
	wake    chan struct{} // capacity 1: there may be one to claim
	mu      sync.Mutex    // guards running
	running int
}

// NewRuns returns an empty set with a new claim holder id.
func NewRuns() *Runs {
	return &Runs{holder: httpkit.NewUUID().String(), wake: make(chan struct{}, 1)}
}

// Wake makes the loop look for a redrive to run.
func (r *Runs) Wake() {
	select {
	case r.wake <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// Count returns the number of redrives that this broker is running.
func (r *Runs) Count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.running
}

func (r *Runs) add(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running += n
}

// RunRedrives claims and runs redrives until ctx ends, then releases them for another broker to resume.
func (api *API) RunRedrives(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	tick := time.NewTicker(ClaimInterval)
	defer tick.Stop()
	for {
		for api.Redrives.Count() < redriveSlots {
			stmtCtx, cancel := context.WithTimeout(ctx, httpapi.DBTimeout)
			r, err := api.DB.ClaimRedrive(stmtCtx, api.Redrives.holder)
			cancel()
			if err != nil {
				if ctx.Err() == nil {
					api.Log.Debug("cannot claim redrives; will retry", "err", err)
				}
				break
			}
			if r == nil {
				break
			}
			api.Redrives.add(1)
			wg.Go(func() {
				api.redrive(dbwork.ForTenant(ctx, r.Tenant), r)
				api.Redrives.add(-1)
				api.Redrives.Wake() // another redrive may be waiting for the slot
			})
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-api.Redrives.wake:
		}
	}
}

// errLost stops a run that no longer holds its claim.
var errLost = errors.New("redrive claim lost")

// redrive runs a claimed redrive until it ends, is lost, or ctx ends.
func (api *API) redrive(ctx context.Context, r *store.Redrive) {
	run := &redriveRun{api: api, r: r, next: time.Now(), renewed: time.Now()}
	if r.Failed > 0 { // under an earlier claim
		run.skipCause = "could not be replayed; replay one of them to see why"
	}
	reason, err := run.runWithRetries(ctx)
	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), httpapi.DBTimeout)
	defer cancel()
	switch {
	case errors.Is(err, errLost):
		return
	case ctx.Err() != nil:
		err = api.DB.ReleaseRedrive(end, r)
	case err == nil && reason == "":
		if run.skipCause != "" {
			reason = "the skipped dead letters " + run.skipCause
		}
		err = api.DB.FinishRedrive(end, r, store.RedriveDone, reason)
	case err == nil:
		err = api.DB.FinishRedrive(end, r, store.RedriveFailed, reason)
	case wire.AsError(err).Code == wire.Internal && wire.AsError(err).Outcome != wire.OutcomeNone:
		api.Log.Error("redrive failed", "redrive", r.ID, "err", err)
		err = api.DB.FinishRedrive(end, r, store.RedriveFailed, wire.Internal.Text())
	default:
		// The database is unavailable or busy. The claim will expire and the next holder resumes from here.
		api.Log.Warn("redrive interrupted; it resumes when its claim expires", "redrive", r.ID, "err", err)
		return
	}
	if err != nil {
		api.Log.Debug("cannot record the end of a redrive", "redrive", r.ID, "err", err)
	}
}

// redriveRun is the state of a redrive while this broker holds it.
type redriveRun struct {
	api     *API
	r       *store.Redrive
	next    time.Time // when the rate allows the next dead letter
	renewed time.Time // last lease renewal
	done    int       // steps that were committed

	skipped   int    // letters of the page that cannot be replayed; they stay
	skipCause string // of the last one, as the end of a sentence
}

func (run *redriveRun) skip(cause string) {
	run.skipped++
	run.skipCause = cause
}

// runWithRetries calls moveAll and retries after rollbacks. After redriveTries in a row it returns the reason for
// failing the redrive; a new redrive can move the rest. A database outage interrupts the run and does not count as a
// try.
func (run *redriveRun) runWithRetries(ctx context.Context) (reason string, err error) {
	pauses := run.api.RetryPause
	for tries, done := 1, 0; ; tries++ {
		reason, err = run.moveAll(ctx)
		e := wire.AsError(err)
		if e == nil || e.Code != wire.Internal && !dbwork.LockTimeout(err) || e.Outcome != wire.OutcomeNone || errors.Is(err, errLost) {
			return reason, err
		}
		if run.done > done {
			tries, done, pauses = 1, run.done, run.api.RetryPause
		}
		run.api.Log.Warn("redrive step rolled back", "redrive", run.r.ID, "try", tries, "err", err)
		if tries == redriveTries {
			return store.RedriveReason(err), nil
		}
		if !wait.Sleep(ctx, pauses) {
			return "", ctx.Err()
		}
		pauses *= 2
		if err := run.renew(ctx); err != nil {
			return "", err
		}
	}
}

// moveAll moves everything that is left. A reason says why the redrive cannot go on.
func (run *redriveRun) moveAll(ctx context.Context) (reason string, err error) {
	if len(run.r.Producer) > segment.MaxText { // only from an edited export file; encoding it would panic
		return "the producer's name is too long", nil
	}
	if seal.IsText(run.r.Filter.ErrorPart) {
		return "the filter by error cannot be decrypted; start another redrive", nil
	}
	// Read about five seconds of work ahead. Dead dead letters replayed meanwhile are skipped.
	ahead := min(max(5*run.r.Rate, 10), redrivePage)
	for {
		stmtCtx, cancel := context.WithTimeout(ctx, pageTimeout)
		page, err := run.api.DB.RedrivePage(stmtCtx, run.r, ahead)
		cancel()
		if err != nil || len(page) == 0 {
			return "", err
		}
		run.skipped = 0
		for _, part := range run.byDestination(page) {
			if reason, err := run.moveBatch(ctx, part); reason != "" || err != nil {
				return reason, err
			}
		}
		held, err := run.api.DB.SettleRedrive(ctx, run.r, page[len(page)-1].LetterKey, run.skipped)
		if err != nil {
			return "", err
		}
		if !held {
			return "", errLost
		}
		run.renewed = time.Now()
		run.done++
	}
}

// renew extends the claim if renewInterval has passed.
func (run *redriveRun) renew(ctx context.Context) error {
	if time.Since(run.renewed) < renewInterval {
		return nil
	}
	held, err := run.api.DB.RenewRedrive(ctx, run.r)
	if err != nil {
		return err
	}
	if !held {
		return errLost
	}
	run.renewed = time.Now()
	return nil
}

// partitionBatch is the part of a page that goes to one partition, in order.
type partitionBatch struct {
	to    store.Pair
	items []store.RedriveItem
}

// byDestination groups a page by destination, and skips dead letters without a payload.
func (run *redriveRun) byDestination(page []store.RedriveItem) (batches []*partitionBatch) {
	byName := map[store.Pair]*partitionBatch{}
	for _, it := range page {
		if it.Bytes < 0 {
			run.skip("have no payload, because retention had removed it")
			continue
		}
		to := run.r.Destination
		if to == (store.Pair{}) {
			to = store.Pair{Queue: run.r.Filter.Queue, Partition: it.Partition}
		}
		l := byName[to]
		if l == nil {
			l = &partitionBatch{to: to}
			byName[to] = l
			batches = append(batches, l)
		}
		l.items = append(l.items, it)
	}
	return batches
}

func (run *redriveRun) moveBatch(ctx context.Context, l *partitionBatch) (reason string, err error) {
	if err := run.renew(ctx); err != nil {
		return "", err
	}
	stmtCtx, cancel := context.WithTimeout(ctx, httpapi.DBTimeout)
	found, err := run.api.DB.Lookup(stmtCtx, run.r.Tenant, []store.Pair{l.to})
	cancel()
	if err != nil {
		return "", err
	}
	if found[0].ID == 0 {
		return run.missing(), nil
	}
	ids := make([]uuid.UUID, len(l.items))
	for i := range l.items {
		ids[i] = l.items[i].ID
	}
	verified, seen, err := run.api.scanDuplicates(ctx, found[0], ids)
	if err != nil {
		return "", err
	}
	if err := run.renew(ctx); err != nil {
		return "", err
	}
	for rest := l.items; len(rest) > 0; {
		n := run.chunk(rest, seen)
		chunk := rest[:n]
		rest = rest[n:]
		checked := verified
		if seen[chunk[0].ID] {
			checked = store.Watermark{} // let the database find the duplicate
		}
		if reason, err := run.move(ctx, found[0], chunk, checked); reason != "" || err != nil {
			return reason, err
		}
	}
	return "", nil
}

// missing returns the failure reason for a deleted destination. A deleted source partition is no failure: its dead
// letters were deleted with it.
func (run *redriveRun) missing() (reason string) {
	if run.r.Destination == (store.Pair{}) {
		return ""
	}
	return "the destination does not exist any more"
}

// chunk returns the size of the next transaction: a quarter second of work, limited in bytes. A known duplicate goes
// alone.
func (run *redriveRun) chunk(items []store.RedriveItem, seen map[uuid.UUID]bool) int {
	most := min(max(run.r.Rate/4, 1), RedriveChunk, len(items))
	bytes := 0
	for i := range most {
		bytes += items[i].Bytes
		if i > 0 && (bytes > redriveChunkBytes || seen[items[i].ID] || seen[items[0].ID]) {
			return i
		}
	}
	return most
}

// move waits for the rate limit and moves a chunk. It falls back to moveEach if a dead letter changed or cannot be
// decrypted.
func (run *redriveRun) move(ctx context.Context, to store.Partition, items []store.RedriveItem, verified store.Watermark) (reason string, err error) {
	if err := run.wait(ctx, len(items)); err != nil {
		return "", err
	}
	ids := make([]uuid.UUID, len(items))
	for i := range items {
		ids[i] = items[i].ID
	}
	stmtCtx, cancel := context.WithTimeout(ctx, httpapi.DBTimeout)
	letters, err := run.api.DB.LettersByID(stmtCtx, run.r.Tenant, ids)
	cancel()
	if err != nil {
		return "", err
	}
	letters = inOrder(letters, ids)
	if len(letters) == 0 {
		return "", nil // already replayed or deleted
	}
	letters, twins, err := run.onePerMessage(ctx, to, letters)
	if err != nil {
		return "", err
	}
	m, err := run.api.newMove(run.r.Tenant, to, run.r.Producer, letters)
	switch {
	case err == nil:
	case errors.Is(err, seal.ErrNoKey):
		return "", err // a broker with a key will resume
	case len(items) == 1:
		run.skip("cannot be decrypted")
		run.api.Log.Error("cannot decrypt dead letter; redrive skips it", "redrive", run.r.ID, "letter", letters[0].ID, "err", err)
		return "", nil
	default:
		return run.moveEach(ctx, to, items)
	}
	m.Verified, m.Redrive, m.Twins = verified, run.r, twins
	v, err := run.api.move(ctx, m)
	switch {
	case err != nil:
		return "", err
	case v.Outcome == store.MoveLost:
		return "", errLost
	case v.Outcome == store.MoveMissing:
		return run.missing(), nil
	case v.Outcome == store.MoveNoReader && len(items) == 1:
		run.skip("belong to a consumer group that no longer reads this queue; start that group again, or name another destination")
		return "", run.renew(ctx)
	case v.Outcome == store.MovePlain:
		to.Encrypted = true // enabled after the lookup
		run.next = run.next.Add(-run.cost(len(items)))
		return run.move(ctx, to, items, verified)
	}
	run.renewed = time.Now()
	if v.Outcome == store.MoveDone {
		run.done++
	}
	if v.Outcome == store.MoveDone || len(items) == 1 {
		return "", nil
	}
	return run.moveEach(ctx, to, items) // some are deleted, locked, duplicates or without a reader
}

// onePerMessage keeps the first dead letter of each message, and returns the redrive's other ones as its twins. Every group of the
// destination gets a copy, so a second one would run the job twice. In the original's partition, each group needs its own copy.
func (run *redriveRun) onePerMessage(ctx context.Context, to store.Partition, letters []store.Letter,
) (kept []store.Letter, twins []store.Twin, err error) {
	type message struct{ partition, offset int64 }
	seen := map[message]bool{}
	var leaving []uuid.UUID
	for _, l := range letters {
		m := message{l.PartitionID, l.Offset}
		if seen[m] {
			continue
		}
		kept = append(kept, l)
		if l.PartitionID != to.ID {
			seen[m] = true
			leaving = append(leaving, l.ID)
		}
	}
	if len(leaving) == 0 {
		return kept, nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, httpapi.DBTimeout)
	defer cancel()
	twins, err = run.api.DB.Twins(ctx, run.r, leaving)
	return kept, twins, err
}

// moveEach moves a chunk one by one, without charging the rate limit again.
func (run *redriveRun) moveEach(ctx context.Context, to store.Partition, items []store.RedriveItem) (reason string, err error) {
	for i := range items {
		run.next = run.next.Add(-run.cost(1))
		if reason, err := run.move(ctx, to, items[i:i+1], store.Watermark{}); reason != "" || err != nil {
			return reason, err
		}
	}
	return "", nil
}

// inOrder returns the dead letters in the order of ids, without those that are gone.
func inOrder(letters []store.Letter, ids []uuid.UUID) []store.Letter {
	at := make(map[uuid.UUID]int, len(letters))
	for i := range letters {
		at[letters[i].ID] = i
	}
	out := make([]store.Letter, 0, len(letters))
	for _, id := range ids {
		if i, ok := at[id]; ok && letters[i].Payload != nil {
			out = append(out, letters[i])
		}
	}
	return out
}

// cost is the time that n dead letters take at the redrive's rate.
func (run *redriveRun) cost(n int) time.Duration {
	return time.Duration(n) * time.Second / time.Duration(run.r.Rate)
}

// wait returns when the rate allows n more dead letters and no operator has stopped pushes. Time that was not used is not
// saved up.
func (run *redriveRun) wait(ctx context.Context, n int) error {
	for run.api.PushesOpen(time.Now()) != nil {
		if !wait.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
		if err := run.renew(ctx); err != nil {
			return err
		}
	}
	now := time.Now()
	if run.next.Before(now) {
		run.next = now
	}
	until := run.next.Sub(now)
	run.next = run.next.Add(run.cost(n))
	wait.Sleep(ctx, until)
	return ctx.Err()
}
