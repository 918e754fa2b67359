package groupcommit_test

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

// smallCache holds about 3,000 ids.
var smallCache = groupcommit.Config{DedupCacheBytes: 36 << 10}

// timeID returns the version 7 UUID number n of a clock that shows ms.
func timeID(ms, n int) string {
	ms += 1_700_000_000_000
	return fmt.Sprintf("%08x-%04x-7000-8000-%012x", ms>>16, ms&0xffff, n)
}

func orderedID(n int) string { return timeID(n, n) }
func ownID(n int) string     { return fmt.Sprint("order-", n) }

func realWorld(t *testing.T, db groupcommit.Pusher, cfg groupcommit.Config) *world {
	f, stop := runCommitter(t, db, cfg)
	t.Cleanup(stop)
	return &world{Committer: f}
}

// fill stores the ids with the numbers from to below, 250 at a time.
func (w *world) fill(t *testing.T, p store.Partition, id func(int) string, from, below int) {
	t.Helper()
	for ids := make([]string, 250); from < below; from += len(ids) {
		for i := range ids {
			ids[i] = id(from + i)
		}
		if r := w.push(p, ids...)[0]; r.Err != nil || r.Duplicate {
			t.Fatalf("id %d: %+v", from, r)
		}
	}
}

// age moves the hashes of a partition into the past.
func age(t errorReporter, pool *pgxpool.Pool, p store.Partition, by time.Duration) {
	if _, err := pool.Exec(context.Background(), `UPDATE queen.log_txns SET created_at = created_at - $2::interval WHERE partition_id = $1`, p.ID, by); err != nil {
		t.Errorf("%v", err)
	}
}

// observedStore counts the hashes read, and injects faults.
type observedStore struct {
	*store.Store
	hashes       atomic.Int64
	loseResponse atomic.Bool           // of the next commit
	searched     func(partition int64) // runs after each page of a search
}

func (s *observedStore) PushBundle(ctx context.Context, segs []store.Segment) ([]store.PushVerdict, error) {
	v, err := s.Store.PushBundle(ctx, segs)
	if err == nil && v[0].Status == store.PushStored && s.loseResponse.Swap(false) {
		return nil, io.ErrUnexpectedEOF
	}
	return v, err
}

func (s *observedStore) Sidecar(ctx context.Context, read store.SidecarRead, each func(store.SidecarRow)) (store.Watermark, error) {
	if s.searched != nil && read.Page.ExactWindow {
		defer s.searched(read.Partition)
	}
	return s.Store.Sidecar(ctx, read, func(row store.SidecarRow) {
		s.hashes.Add(int64(len(row.Hashes) / 16))
		each(row)
	})
}

func TestARestartSkipsOldHashesThatDoNotFit(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := pgtest.New(t, migrations.Broker)
	s, ps := provision(t, pool, 1, hour)
	realWorld(t, s, smallCache).fill(t, ps[0], orderedID, 0, 140_000)
	age(t, pool, ps[0], 5*time.Minute)
	db := &observedStore{Store: s}
	w := realWorld(t, db, smallCache)
	want(t, "a new id", show(w.push(ps[0], orderedID(140_000))), "[140000]")
	if n := db.hashes.Load(); n > 70_000 {
		t.Errorf("read %d hashes, want only the first page", n)
	}
	want(t, "old ids", show(w.push(ps[0], orderedID(65_600), orderedID(65_750), orderedID(139_999))), "[d65600 d65750 d139999]")
}

func TestGeneratedIDsDoNotEvictANeighboursOwnIDs(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := pgtest.New(t, migrations.Broker)
	s, ps := provision(t, pool, 2, hour)
	writer, w := realWorld(t, s, groupcommit.Config{}), realWorld(t, s, smallCache)
	for n := 0; n < 10_000; n += 500 {
		writer.fill(t, ps[0], orderedID, n, n+500)
		age(t, pool, ps[0], 2*time.Minute)
	}
	w.fill(t, ps[1], ownID, 0, 2000) // more than half of the cache
	w.push(ps[0], orderedID(10_000))
	w.push(ps[1], "new")
	if st := w.Stats(); st.SearchedIDs > 0 || st.Evictions == 0 {
		t.Errorf("%+v", st)
	}
}

func TestASearchEndsAtItsMatch(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	s, ps := provision(t, pgtest.New(t, migrations.Broker), 1, hour)
	large, small := realWorld(t, s, groupcommit.Config{}), realWorld(t, s, smallCache)
	large.fill(t, ps[0], ownID, 0, 30_000)
	want(t, "cached", show(large.push(ps[0], ownID(0), "new", ownID(20_000))), "[d0 30000 d20000]")
	want(t, "evicted", show(small.push(ps[0], ownID(0))), "[d0]")
	for _, w := range []*world{large, small} {
		if st := w.Stats(); st.SearchedIDs == 0 || st.SearchedIDs > 1500 || st.Solos > 0 {
			t.Errorf("%+v", st)
		}
	}
}

func TestAMatchThatLeavesTheWindowHidesNoLaterCopy(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, migrations.Broker)
	s, ps := provision(t, pool, 1, hour)
	w := realWorld(t, &observedStore{Store: s, searched: func(int64) { age(t, pool, ps[0], 2*time.Minute) }}, groupcommit.Config{})
	w.fill(t, ps[0], ownID, 0, 1000)
	age(t, pool, ps[0], 59*time.Minute)
	withoutWindow := ps[0]
	withoutWindow.DedupWindow = 0
	w.push(withoutWindow, ownID(0))
	w.fill(t, ps[0], ownID, 1000, 2000)
	want(t, "results", show(w.push(ps[0], ownID(0), ownID(1))), "[d1000 2001]")
}

func TestSearchesDelayNoOtherTenant(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, migrations.Broker)
	s, busy := provision(t, pool, 6, hour)
	_, neighbour := provision(t, pool, 1, hour)
	writer := realWorld(t, s, groupcommit.Config{})
	for _, p := range slices.Concat(busy, neighbour) {
		writer.fill(t, p, ownID, 0, 4000)
	}
	var blocked atomic.Int32
	open, unblock := context.WithCancel(t.Context())
	defer unblock()
	w := realWorld(t, &observedStore{Store: s, searched: func(partition int64) {
		if partition != neighbour[0].ID {
			blocked.Add(1)
			<-open.Done()
		}
	}}, smallCache)
	var waits []func() []groupcommit.Result
	for _, p := range busy {
		waits = append(waits, w.begin(p, "new"))
	}
	testkit.Eventually(t, testkit.Patience, "the searches", func() bool { return blocked.Load() == 3 })
	want(t, "the neighbour's load, search and push", show(w.push(neighbour[0], "new", ownID(5))), "[4000 d5]")
	unblock()
	for _, wait := range waits {
		want(t, "after the search", show(wait()), "[4000]")
	}
}

func TestSearchesEndOnceTheWindowFitsAgain(t *testing.T) {
	t.Parallel()
	s, ps := provision(t, pgtest.New(t, migrations.Broker), 2, hour)
	w := realWorld(t, s, smallCache)
	w.fill(t, ps[0], ownID, 0, 2500)
	held := w.Hold(ps[:1]) // so that it is not dropped as idle on a slow machine
	w.fill(t, ps[1], ownID, 0, 1750)
	held.Release()
	w.Forget([]int64{ps[1].ID})
	for n := range 10 {
		w.push(ps[0], fmt.Sprint("new", n))
	}
	before := w.Stats()
	want(t, "cache too small", before.CacheTooSmall, true)
	testkit.Eventually(t, testkit.Patience, "the reload", func() bool { return w.Stats().Hydrations == 3 })
	w.push(ps[0], "after the reload")
	want(t, "ids searched", w.Stats().SearchedIDs, before.SearchedIDs)
}

func TestSearchingPushesAreReportedUntilTheyStop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newFake(t, 1, 2)
		db.searchLimit = 1
		w := start(t, db, groupcommit.Config{DedupCacheBytes: 4000})
		w.fill(t, partition(1, hour), ownID, 0, 500)
		for n := range 10 {
			want(t, "too small after a few searches", w.Stats().CacheTooSmall, false)
			want(t, "searched", w.push(partition(1, hour), fmt.Sprint("new", n))[0].Searched, true)
		}
		want(t, "too small", w.Stats().CacheTooSmall, true)
		want(t, "the neighbour has searched", w.push(partition(2, hour), "a")[0].Searched, false)
		time.Sleep(time.Minute)
		want(t, "too small a minute later", w.Stats().CacheTooSmall, false)
		w.stop()
	})
}

// The new incarnation has an id at an offset that the cache had ruled out.
func TestAFailoverDuringASearchDiscardsIt(t *testing.T) {
	t.Parallel()
	db := newFake(t, 1)
	db.searchLimit = 1
	w := start(t, db, groupcommit.Config{})
	w.push(partition(1, hour), "a", "b", "c")
	db.reads = func(int64) error {
		db.reads = nil
		db.failover(1, 0)
		db.foreign(1, "x", "y", "z")
		return nil
	}
	want(t, "results", show(w.push(partition(1, hour), "a", "y")), "[3 d1]")
}

// dedupModel has two brokers with tiny caches on one partition, and knows every id in its window.
type dedupModel struct {
	t       rapid.TB
	rng     *rand.Rand
	db      *observedStore
	part    store.Partition
	brokers [2]*groupcommit.Committer
	stop    [2]func()
	log     []string       // ids by offset
	offsets map[string]int // of the ids in the window
	made    []string
}

func (m *dedupModel) restart(i int) {
	if m.stop[i] != nil {
		m.stop[i]()
	}
	m.brokers[i], m.stop[i] = runCommitter(m.t, m.db,
		groupcommit.Config{DedupCacheBytes: []int64{-1, 1, 3000, 3000, 8000, 8000, 1 << 20}[m.rng.IntN(7)]})
}

// frames returns new ids of one kind, often mixed with a few earlier ones.
func (m *dedupModel) frames() []segment.Frame {
	var ids []string
	for range min(m.rng.IntN(4), len(m.made)) {
		if id := m.made[m.rng.IntN(len(m.made))]; !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	kind, clockError := m.rng.IntN(5), []int{0, 0, -5000, 5000, -1e11, 1e12}[m.rng.IntN(6)]
	for range max([]int{0, 2, 40, 400}[m.rng.IntN(4)], 1-len(ids)) {
		n := len(m.made)
		id := timeID(10*n+clockError, n)
		switch kind {
		case 0:
			id = ownID(n)
		case 1:
			id = fmt.Sprintf("k.%d.0.%d", n%3, n)
		}
		ids, m.made = append(ids, id), append(m.made, id)
	}
	m.rng.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	return framesOf(ids...)
}

// store adds an id to the model unless it is a duplicate.
func (m *dedupModel) store(id string) (offset int, duplicate bool) {
	if offset, duplicate = m.offsets[id]; !duplicate {
		offset = len(m.log)
		m.offsets[id], m.log = offset, append(m.log, id)
	}
	return offset, duplicate
}

// push checks a push. After a lost response, the other broker repeats it as a client or as the spool would.
func (m *dedupModel) push(broker int, lookback time.Duration, frames []segment.Frame) {
	out, done := make([]groupcommit.Result, len(frames)), make(chan struct{})
	m.brokers[broker].StartUnsure(m.part, lookback, frames, out, func() { close(done) })
	<-done
	for i, r := range out {
		if offset, duplicate := m.store(frames[i].TransactionID); r.Err == nil && (r.Offset != int64(offset) || r.Duplicate != duplicate) {
			m.t.Fatalf("%s: %+v, want offset %d and duplicate %t", frames[i].TransactionID, r, offset, duplicate)
		}
	}
	if slices.ContainsFunc(out, func(r groupcommit.Result) bool { return r.Err != nil }) {
		m.push(1-broker, time.Duration(m.rng.IntN(2))*hour, frames)
	}
}

// write stores a segment as a transaction does or, if held is nil, without id ranges.
func (m *dedupModel) write(held *groupcommit.Held, frames []segment.Frame) {
	s := store.Segment{
		PartitionID: m.part.ID, Tenant: m.part.Tenant, Count: len(frames), DedupWindow: m.part.DedupWindow,
		Blob: segment.Encode(nil, frames), Hashes: segment.AppendHashes(nil, frames),
	}
	if held != nil {
		defer held.Release()
		s.IDRanges, s.Verified = dedup.Encode(frames), held.Search(m.part.ID, dedup.IDsOf(frames, s.Hashes))
	}
	v, err := m.db.PushBundleWait(context.Background(), []store.Segment{s})
	if err != nil {
		m.t.Fatal(err)
	}
	var originals []int
	for _, f := range frames {
		if offset, ok := m.offsets[f.TransactionID]; ok {
			originals = append(originals, offset)
		}
	}
	if !slices.EqualFunc(v[0].Dups, originals, func(d store.Dup, offset int) bool { return d.Offset == int64(offset) }) {
		m.t.Fatalf("duplicates %+v, want those at %v", v[0].Dups, originals)
	}
	if originals != nil {
		return
	}
	for _, f := range frames {
		m.store(f.TransactionID)
	}
	if held != nil {
		held.StoredSegment(&s, &v[0])
	}
}
