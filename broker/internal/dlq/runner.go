package dlq

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/httpkit"
	"github.com/queengate/queengate/wire"
)

// A redrive is a row of the database; brokers take turns at running it. Whoever claims it pages through the letters
// that it is to move, from old to new, and moves them in small transactions at its rate. Each moves counters and lease
// with the letters, under the fence of the claim, so a broker that dies loses no count and one that comes back from a
// pause moves nothing that is not its own.

const (
	ClaimInterval = 10 * time.Second // how often a broker looks for redrives that nobody runs
	redriveSlots  = 32               // run by one broker at once: most of their time they wait for their rate
	renewInterval = 5 * time.Second  // between signs of life of a run that moves nothing
	pageTimeout   = 20 * time.Second // for a page: a rare filter may look at every letter of a queue

	RedriveChunk      = 250     // letters per transaction, at most
	redriveChunkBytes = 4 << 20 // of payload per transaction, but for a single letter
	redrivePage       = 1000    // letters looked at ahead

	redriveTries = 5 // in a row that the database undoes, before the redrive is given up
)

// Runs is what a broker runs at the moment.
type Runs struct {
	holder  string
	wake    chan struct{} // capacity 1: there may be one to claim
	mu      sync.Mutex    // guards running
	running int
}

func NewRuns() *Runs {
	return &Runs{holder: httpkit.NewUUID().String(), wake: make(chan struct{}, 1)}
}

// Wake makes the loop look for a redrive to run.
func (r *Runs) Wake() {
	select {
	case r.wake <- struct{}{}:
	default: // it will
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

// RunRedrives runs what nobody runs, until ctx ends; then it gives up its claims, so that another broker goes on.
func (api *API) RunRedrives(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	tick := time.NewTicker(ClaimInterval)
	defer tick.Stop()
	for {
		for api.Redrives.Count() < redriveSlots {
			ask, cancel := context.WithTimeout(ctx, httpapi.DBTimeout)
			r, err := api.DB.ClaimRedrive(ask, api.Redrives.holder)
			cancel()
			if err != nil {
				if ctx.Err() == nil {
					api.Log.Debug("redrives could not be claimed", "err", err)
				}
				break
			}
			if r == nil {
				break
			}
			api.Redrives.add(1)
			wg.Go(func() {
				api.redrive(ctx, r)
				api.Redrives.add(-1)
				api.Redrives.Wake() // one that found no slot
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

// errLost ends a run whose redrive ended or is another's.
var errLost = errors.New("the redrive is held by nobody or another broker")

// redrive runs a claimed redrive until it ends, is lost, or ctx ends.
func (api *API) redrive(ctx context.Context, r *store.Redrive) {
	run := &redriveRun{api: api, r: r, next: time.Now(), renewed: time.Now()}
	reason, err := run.runWithRetries(ctx)
	end, cancel := httpapi.DBContext()
	defer cancel()
	switch {
	case errors.Is(err, errLost):
		return
	case ctx.Err() != nil:
		err = api.DB.ReleaseRedrive(end, r)
	case err == nil && reason == "":
		err = api.DB.FinishRedrive(end, r, store.RedriveDone, "")
	case err == nil:
		err = api.DB.FinishRedrive(end, r, store.RedriveFailed, reason)
	case wire.AsError(err).Code == wire.Internal && wire.AsError(err).Outcome != wire.OutcomeNone:
		api.Log.Error("a redrive failed", "redrive", r.ID, "err", err)
		err = api.DB.FinishRedrive(end, r, store.RedriveFailed, wire.Internal.Text())
	default:
		// The database is away or busy. The claim runs out, and whoever takes it up goes on where this one stopped.
		api.Log.Warn("a redrive is interrupted", "redrive", r.ID, "err", err)
		return
	}
	if err != nil {
		api.Log.Debug("the end of a redrive was not recorded", "redrive", r.ID, "err", err)
	}
}

// redriveRun is one broker's turn at a redrive.
type redriveRun struct {
	api     *API
	r       *store.Redrive
	next    time.Time // when the rate allows the next letter
	renewed time.Time // the last sign of life
	done    int       // steps that were committed

	undecryptable int // letters of the page that could not be decrypted; they stay
}

// runWithRetries runs all, and again when the database has undone a step: what is wrong may pass. What does not pass within a
// few tries in a row becomes the reason of a failed redrive, so that nothing is tried for ever; asking for the redrive
// again goes on where this one stopped. While the database is away there is nothing to count: that is an interruption.
func (run *redriveRun) runWithRetries(ctx context.Context) (reason string, err error) {
	pauses := run.api.RetryPause
	for tries, done := 1, 0; ; tries++ {
		reason, err = run.moveAll(ctx)
		e := wire.AsError(err)
		if e == nil || e.Code != wire.Internal || e.Outcome != wire.OutcomeNone || errors.Is(err, errLost) {
			return reason, err
		}
		if run.done > done {
			tries, done, pauses = 1, run.done, run.api.RetryPause
		}
		run.api.Log.Warn("a step of a redrive was undone", "redrive", run.r.ID, "try", tries, "err", err)
		if tries == redriveTries {
			return store.RedriveReason(err), nil
		}
		if err := pause(ctx, pauses); err != nil {
			return "", err
		}
		pauses *= 2
		if err := run.renew(ctx); err != nil {
			return "", err
		}
	}
}

// moveAll moves everything that is left. A reason says why the redrive cannot go on.
func (run *redriveRun) moveAll(ctx context.Context) (reason string, err error) {
	// A page holds what five seconds can move: letters that others replay meanwhile are met as gone.
	ahead := min(max(5*run.r.Rate, 10), redrivePage)
	for {
		ask, cancel := context.WithTimeout(ctx, pageTimeout)
		page, err := run.api.DB.RedrivePage(ask, run.r, ahead)
		cancel()
		if err != nil || len(page) == 0 {
			return "", err
		}
		failed := 0
		run.undecryptable = 0
		for _, lane := range run.byDestination(page, &failed) {
			if reason, err := run.moveBatch(ctx, lane); reason != "" || err != nil {
				return reason, err
			}
		}
		held, err := run.api.DB.SettleRedrive(ctx, run.r, page[len(page)-1].LetterKey, failed+run.undecryptable)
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

// renew gives a sign of life when none was given for a while.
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

// byDestination sorts a page by where its letters go, and counts those that have nothing to go.
func (run *redriveRun) byDestination(page []store.RedriveItem, failed *int) (lanes []*partitionBatch) {
	byName := map[store.Pair]*partitionBatch{}
	for _, it := range page {
		if it.Bytes < 0 {
			*failed++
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
			lanes = append(lanes, l)
		}
		l.items = append(l.items, it)
	}
	return lanes
}

func (run *redriveRun) moveBatch(ctx context.Context, l *partitionBatch) (reason string, err error) {
	if err := run.renew(ctx); err != nil {
		return "", err
	}
	ask, cancel := context.WithTimeout(ctx, httpapi.DBTimeout)
	found, err := run.api.DB.Lookup(ask, run.r.Tenant, []store.Pair{l.to})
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
	verified, seen, err := run.api.scanDuplicates(found[0], ids)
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
		vouched := verified
		if seen[chunk[0].ID] {
			vouched = store.Watermark{} // the probe shall find it
		}
		if reason, err := run.move(ctx, found[0], chunk, vouched); reason != "" || err != nil {
			return reason, err
		}
	}
	return "", nil
}

// missing says what a destination that is gone means: with a partition its letters are gone too.
func (run *redriveRun) missing() (reason string) {
	if run.r.Destination == (store.Pair{}) {
		return ""
	}
	return "the destination does not exist any more"
}

// chunk returns how many of the letters go into one transaction: what a quarter of a second may move, bounded in bytes.
// One that is in the log already goes alone.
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

// move moves a chunk, waiting for its turn; if some of it changed meanwhile or cannot be decrypted, one by one.
func (run *redriveRun) move(ctx context.Context, to store.Partition, items []store.RedriveItem, verified store.Watermark) (reason string, err error) {
	if err := run.wait(ctx, len(items)); err != nil {
		return "", err
	}
	ids := make([]uuid.UUID, len(items))
	for i := range items {
		ids[i] = items[i].ID
	}
	ask, cancel := context.WithTimeout(ctx, httpapi.DBTimeout)
	letters, err := run.api.DB.LettersByID(ask, run.r.Tenant, ids)
	cancel()
	if err != nil {
		return "", err
	}
	letters = inOrder(letters, ids)
	if len(letters) == 0 {
		return "", nil // others were faster
	}
	m, err := run.api.newMove(run.r.Tenant, to, run.r.Producer, letters)
	switch {
	case err == nil:
	case errors.Is(err, seal.ErrNoKey):
		return "", err // a broker with a key goes on
	case len(letters) == 1:
		run.undecryptable++
		run.api.Log.Error("a dead letter cannot be decrypted", "redrive", run.r.ID, "letter", letters[0].ID, "err", err)
		return "", nil
	default:
		return run.moveEach(ctx, to, items)
	}
	m.Verified, m.Redrive = verified, run.r
	v, err := run.api.move(m)
	switch {
	case err != nil:
		return "", err
	case v.Outcome == store.MoveLost:
		return "", errLost
	case v.Outcome == store.MoveMissing:
		return run.missing(), nil
	case v.Outcome == store.MovePlain:
		to.Encrypted = true // since it was looked up
		run.next = run.next.Add(-run.cost(len(items)))
		return run.move(ctx, to, items, verified)
	}
	run.renewed = time.Now()
	if v.Outcome == store.MoveDone {
		run.done++
	}
	if v.Outcome == store.MoveDone || len(letters) == 1 {
		return "", nil
	}
	return run.moveEach(ctx, to, items) // some are gone, held by another, or were in the log
}

// moveEach moves the letters of a chunk one by one; their share of the rate is paid.
func (run *redriveRun) moveEach(ctx context.Context, to store.Partition, items []store.RedriveItem) (reason string, err error) {
	for i := range items {
		run.next = run.next.Add(-run.cost(1))
		if reason, err := run.move(ctx, to, items[i:i+1], store.Watermark{}); reason != "" || err != nil {
			return reason, err
		}
	}
	return "", nil
}

// inOrder returns the letters in the order of ids, without those that are gone.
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

// cost is the time that n letters take at the redrive's rate.
func (run *redriveRun) cost(n int) time.Duration {
	return time.Duration(n) * time.Second / time.Duration(run.r.Rate)
}

// wait returns when the rate allows n more letters and no operator has stopped pushes. Time that was not used is not
// saved up.
func (run *redriveRun) wait(ctx context.Context, n int) error {
	for run.api.PushesOpen(time.Now()) != nil {
		if err := pause(ctx, time.Second); err != nil {
			return err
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
	return pause(ctx, until)
}

// pause waits, or returns why it does not.
func pause(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}
