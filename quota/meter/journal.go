package meter

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/telemetry/metric"
	"github.com/queengate/queengate/internal/wait"
)

// Usage is what one request, or one storage sample, adds to a cluster's minute. No amount may be negative.
type Usage struct {
	Cluster, Key uuid.UUID
	Op           string // at most 12 bytes of ASCII
	At           time.Time
	Month        Month // that Quota was charged to

	Requests, Refusals  int64
	Stored, Unconfirmed int64 // messages; unconfirmed ones have an unknown outcome
	Delivered           int64
	Quota               int64 // messages charged to the monthly quota
	BytesIn, BytesOut   int64
	Retained            int64 // a level, of which the highest is kept
}

const (
	syncInterval   = 500 * time.Millisecond
	flushInterval  = 5 * time.Second
	rollUpInterval = time.Minute
	flushTimeout   = 30 * time.Second
	stopTimeout    = 3 * time.Second

	manyRecords = 1000 // see worthMerging

	// Unsaved usage is limited to 1 GiB of files, and 64 MiB of memory while files cannot be written.
	maxFileBatches   = 4096
	maxMemoryBatches = 256
	// Requests with the same labels share a record in any of so many batches. The index of 65,536 records takes about 12 MB.
	maxOpenBatches = 32
)

// Journal counts usage in memory-mapped files, which survive a kill of the process, and adds each file to the control
// database exactly once. A nil *Journal counts nothing. Its locks are declared in the order in which they are taken.
type Journal struct {
	log          *slog.Logger
	store        *Store
	dir, gateway string
	dropped      prometheus.Counter

	flushing *semaphore.Weighted
	syncing  sync.Mutex // keeps a batch mapped while it is synced

	mu       sync.RWMutex // Add holds it shared, unless it has to start a batch
	batches  []*batch     // unsaved, oldest first
	inMemory int          // how many of them have no file
	open     int          // how many of the last ones still take usage
	claimed  atomic.Int64 // records of the last batch that were asked for; may exceed batchRecords
	shards   [32]recordShard

	creating sync.Mutex
	spare    *batch // created in advance, so that requests do not wait for the file system
	sequence int64
}

// recordShard indexes some clusters' records in the open batches. Whoever holds Journal.mu exclusively need not lock it.
type recordShard struct {
	mu      sync.Mutex
	records map[labels]openRecord
	_       [48]byte // fills the cache line
}

// openRecord is a record that still takes usage.
type openRecord struct {
	batch    *batch
	counters []byte
}

// OpenJournal takes over the files that earlier runs left in dir, which no other process may use. With an empty dir,
// unsaved usage is kept in memory. gateway is the number under which this run saves monthly usage.
func OpenJournal(log *slog.Logger, store *Store, dir, gateway string, reg prometheus.Registerer) (*Journal, error) {
	j := &Journal{log: log, store: store, dir: dir, gateway: gateway, flushing: semaphore.NewWeighted(1)}
	j.dropped = metric.Counter(reg, "queengate_usage_dropped_total", "Usage records lost because the journal was full or damaged.")
	metric.GaugeFunc(reg, "queengate_usage_unsaved_batches",
		"Journal batches of 256 KiB that are not yet in the control database. Those still being filled count as one.", j.backlog)
	if dir == "" {
		return j, nil
	}
	if err := os.MkdirAll(dir, 0o700); datadir.IsFull(err) {
		log.Error("cannot create the usage journal; keeping usage in memory until the disk has room", "err", err)
		return j, nil
	} else if err != nil {
		return nil, err
	}
	if err := datadir.SyncDir(filepath.Dir(dir)); err != nil && !datadir.IsFull(err) {
		return nil, err
	}
	files, err := os.ReadDir(dir) // sorted by sequence
	if err != nil {
		return nil, err
	}
	for _, f := range files {
		b := new(batch)
		// A copy such as "….bak" must not pass for another gateway's batch.
		if _, err := fmt.Sscanf(f.Name(), batchName, &b.sequence, &b.gateway); err != nil || !isNumber(b.gateway) {
			log.Warn("ignoring an unknown file in the usage journal", "file", f.Name())
			continue
		}
		if err := b.mapFile(filepath.Join(dir, f.Name())); err != nil {
			return nil, err
		}
		b.dirty.Store(true)
		j.batches = append(j.batches, b)
	}
	return j, nil
}

func isNumber(s string) bool { return strings.Trim(s, "0123456789") == "" }

func (j *Journal) unsaved() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return len(j.batches)
}

func (j *Journal) backlog() int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return int64(len(j.batches) - max(0, j.open-1))
}

// Add counts u. It does I/O only if a batch fills up before the next one is prepared.
func (j *Journal) Add(u *Usage) {
	if j == nil {
		return
	}
	l, a, shard := u.labels(), u.amounts(), &j.shards[int(u.Cluster[15])%len(j.shards)]
	if j.addShared(shard, &l, &a) {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	addOrOpenBatch := func(inMemory bool) {
		if !j.add(shard, &l, &a) && (!j.openBatch(inMemory) || !j.add(shard, &l, &a)) {
			j.dropped.Inc()
		}
	}
	if !tryAccess(func() { addOrOpenBatch(false) }) {
		j.closeBatches() // the files keep what they have counted
		j.log.Error("cannot write to the usage journal; the disk may be full; keeping usage in memory, where a crash loses it")
		addOrOpenBatch(true)
	}
}

// addShared is the usual case of Add, in which shards do not wait for each other. It reports false if it needs a new batch,
// or after a fault.
func (j *Journal) addShared(shard *recordShard, l *labels, a *amounts) (added bool) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	shard.mu.Lock()
	defer shard.mu.Unlock()
	return tryAccess(func() { added = j.add(shard, l, a) }) && added
}

// add counts in the open record of l, or in a new one. It reports false if no open batch has room for that.
func (j *Journal) add(shard *recordShard, l *labels, a *amounts) bool {
	r, ok := shard.records[*l]
	if !ok {
		n := j.claimed.Add(1)
		if j.open == 0 || n > batchRecords {
			return false
		}
		r.batch = j.batches[len(j.batches)-1]
		r.counters = r.batch.start(int(n-1), l)
		if shard.records == nil {
			shard.records = map[labels]openRecord{}
		}
		shard.records[*l] = r
	}
	if !r.batch.dirty.Load() {
		r.batch.dirty.Store(true)
	}
	a.moveTo(r.counters)
	return true
}

// closeBatches makes further usage go to a new batch.
func (j *Journal) closeBatches() {
	j.open = 0
	for i := range j.shards {
		j.shards[i].records = nil
	}
}

// openBatch starts a new batch unless the journal is full.
func (j *Journal) openBatch(inMemory bool) bool {
	if len(j.batches)-j.inMemory >= maxFileBatches || j.inMemory >= maxMemoryBatches {
		return false
	}
	j.creating.Lock()
	defer j.creating.Unlock()
	if inMemory && j.spare != nil {
		_ = j.spare.remove() // it holds no usage
		j.spare = nil
	}
	j.prepareSpare(inMemory)
	if j.open == maxOpenBatches {
		j.closeBatches()
	}
	j.open++
	j.claimed.Store(0)
	if j.spare.path == "" {
		j.inMemory++
	}
	j.batches, j.spare = append(j.batches, j.spare), nil
	return true
}

func (j *Journal) prepareSpare(inMemory bool) {
	if j.spare != nil {
		return
	}
	j.sequence++
	j.spare = &batch{gateway: j.gateway, sequence: j.sequence}
	if j.dir != "" && !inMemory {
		err := j.spare.createFile(j.dir)
		if err == nil {
			return
		}
		j.log.Error("cannot extend the usage journal; keeping usage in memory, where a crash loses it", "err", err)
	}
	j.spare.data = make([]byte, batchSize)
}

// sync makes all counted usage survive a power cut, and prepares the next batch.
func (j *Journal) sync() (err error) {
	j.syncing.Lock()
	defer j.syncing.Unlock()
	var dirty []*batch
	j.mu.Lock()
	for _, b := range j.batches {
		if b.path != "" && b.dirty.Swap(false) {
			dirty = append(dirty, b)
		}
	}
	j.mu.Unlock()
	for _, b := range dirty {
		err = errors.Join(err, b.sync())
	}
	if len(dirty) > 0 {
		err = errors.Join(err, datadir.SyncDir(j.dir))
	}
	j.creating.Lock()
	defer j.creating.Unlock()
	j.prepareSpare(false)
	return err
}

// Flush saves everything counted so far. After an error the rest stays in the journal.
func (j *Journal) Flush(ctx context.Context) error {
	if j == nil {
		return nil
	}
	if err := j.flushing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer j.flushing.Release(1)
	for range j.unsaved() {
		if err := j.saveOldest(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (j *Journal) saveOldest(ctx context.Context) error {
	j.mu.Lock()
	b := j.batches[0]
	if len(j.batches) == j.open {
		j.closeBatches() // a batch must not change once it may have been applied
	}
	j.mu.Unlock()

	records, damaged, unreadable := b.records()
	if len(records) > 0 {
		if _, err := j.store.pool.Exec(ctx, "SELECT queengate.add_usage($1, $2, $3)", b.gateway, b.sequence, records); err != nil {
			return pg.Error("save usage", err)
		}
	}
	if damaged > 0 || unreadable > 0 {
		j.dropped.Add(float64(damaged))
		j.log.Error("skipped damaged records in the usage journal", "file", b.path, "records", damaged, "unreadable_pages", unreadable)
	}
	j.syncing.Lock()
	defer j.syncing.Unlock()
	j.mu.Lock()
	j.batches = slices.Delete(j.batches, 0, 1)
	if b.path == "" {
		j.inMemory--
	}
	j.mu.Unlock()
	return b.remove()
}

// Run syncs and flushes the journal until ctx ends, and then once more. It also rolls up what was saved.
func (j *Journal) Run(ctx context.Context) error {
	flush := func(ctx context.Context, timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return j.Flush(ctx)
	}
	var loops sync.WaitGroup
	loops.Go(func() {
		j.repeat(ctx, syncInterval, "cannot sync the usage journal; a power cut would lose usage", j.sync)
	})
	loops.Go(func() {
		j.repeat(ctx, rollUpInterval, "cannot roll up saved usage; will retry", func() error { return j.store.rollUp(ctx, wait.NewPacer()) })
	})
	skipped := true // what an earlier run has left is saved at once
	j.repeat(ctx, flushInterval, "cannot save usage; will retry", func() error {
		if skipped = !skipped && j.worthMerging(); skipped {
			return nil
		}
		return flush(ctx, flushTimeout)
	})
	loops.Wait()
	if err := errors.Join(j.sync(), flush(context.WithoutCancel(ctx), stopTimeout)); err != nil {
		j.log.Warn("stopping with unsaved usage; only a start with the same data folder can save it", "err", err)
	}
	return nil
}

// worthMerging reports whether to skip one flush. Each record costs the database a row and its roll-up, whatever it has
// counted, so fewer flushes write fewer rows for active clusters. Usage that a crash would lose does not wait.
func (j *Journal) worthMerging() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	many := j.open > 1 || j.open == 1 && j.claimed.Load() >= manyRecords
	return many && j.inMemory == 0 && len(j.batches) == j.open
}

// repeat runs a task now and at an interval, and logs the first of consecutive failures.
func (j *Journal) repeat(ctx context.Context, interval time.Duration, failure string, task func() error) {
	failing := false
	for range wait.NowAndEvery(ctx, interval) {
		err := task()
		if err != nil && !failing && ctx.Err() == nil {
			j.log.Warn(failure, "err", err)
		}
		failing = err != nil
	}
}
