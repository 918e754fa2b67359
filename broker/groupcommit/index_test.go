package groupcommit_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/internal/dedupindex"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/seeded"
	"github.com/queengate/queengate/migrations"
)

// index brings a partition's index up to date.
func index(t errorReporter, s *store.Store, p store.Partition) {
	for more, err := true, error(nil); more; {
		if more, err = dedupindex.Step(context.Background(), s, p.Tenant, p.ID); err != nil {
			t.Errorf("%v", err)
		}
	}
}

// indexedPartition returns a partition with 20,000 indexed ids and 500 newer ones.
func indexedPartition(t *testing.T, pool *pgxpool.Pool, id func(int) string) (*observedStore, store.Partition) {
	s, ps := provision(t, pool, 1, hour)
	writer := realWorld(t, s, groupcommit.Config{})
	writer.fill(t, ps[0], id, 0, 20_000)
	index(t, s, ps[0])
	writer.fill(t, ps[0], id, 20_000, 20_500)
	return &observedStore{Store: s}, ps[0]
}

func TestAfterARestartPushesReadOnlyWhatIsNotIndexed(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := pgtest.New(t, migrations.Broker)
	for name, id := range map[string]func(int) string{"own": ownID, "generated": orderedID} {
		t.Run(name, func(t *testing.T) {
			db, p := indexedPartition(t, pool, id)
			w := realWorld(t, db, groupcommit.Config{})
			reads := func(what string, most int64) {
				t.Helper()
				if n := db.hashes.Swap(0); n > most {
					t.Errorf("%s read %d hashes, want at most %d", what, n, most)
				}
			}
			want(t, "the first push", show(w.push(p, id(30_000))), "[20500]")
			reads("the first push", 500)
			want(t, "late retries", show(w.push(p, id(7), id(30_001), id(19_000))), "[d7 20501 d19000]")
			reads("late retries", 3000)

			out, done := make([]groupcommit.Result, 2), make(chan struct{})
			w.StartUnsure(p, 2*hour, framesOf(id(30_002), id(10_000)), out, func() { close(done) })
			<-done
			want(t, "spooled messages", show(out), "[20502 d10000]")
			reads("spooled messages", 3000)

			for _, reusable := range []bool{false, true} {
				held := w.Hold([]store.Partition{p})
				stored, fresh := dedup.IDOf(&framesOf(id(15_000))[0]), dedup.IDOf(&framesOf(id(30_003))[0])
				stored.Reusable, fresh.Reusable = reusable, reusable
				want(t, "a transaction's duplicate", held.Search(p.ID, []dedup.ID{stored}).Offset, int64(14_999))
				want(t, "a transaction's new id", held.Search(p.ID, []dedup.ID{fresh}).Offset >= 20_501, true)
				held.Release()
			}
			reads("transactions", 3000)
			want(t, "searches by the database", w.Stats().Solos, uint64(0))
		})
	}
}

// slowReloads blocks the reads of a reload until release is closed, and counts lookups.
type slowReloads struct {
	*observedStore
	release          chan struct{}
	blocked, lookups atomic.Int32
}

func (s *slowReloads) Sidecar(ctx context.Context, read store.SidecarRead, each func(store.SidecarRow)) (store.Watermark, error) {
	if page := read.Page; page.Lookup != nil {
		s.lookups.Add(1)
	} else if !page.ExactWindow && page.SkipIndexed == 0 {
		s.blocked.Add(1)
		select {
		case <-s.release:
		case <-ctx.Done():
		}
	}
	return s.observedStore.Sidecar(ctx, read, each)
}

func TestOwnIDsThatFitAreReloadedWhilePushesGoOn(t *testing.T) {
	t.Parallel()
	observed, p := indexedPartition(t, pgtest.New(t, migrations.Broker), ownID)
	db := &slowReloads{observedStore: observed, release: make(chan struct{})}
	w := realWorld(t, db, groupcommit.Config{})
	w.fill(t, p, ownID, 20_500, 24_000)
	testkit.Eventually(t, testkit.Patience, "the start of the reload", func() bool { return db.blocked.Load() == 1 })
	want(t, "during the reload", show(w.push(p, "during", ownID(5))), "[24000 d5]")

	held := w.Hold([]store.Partition{p})
	close(db.release)
	testkit.Eventually(t, testkit.Patience, "the end of the reload", func() bool { return w.Stats().Hydrations == 2 })
	_, unseen := held.Check(p.ID, []dedup.ID{dedup.IDOf(&framesOf("after")[0])})
	want(t, "the holder has the new entry", unseen, true)
	held.Release()

	db.lookups.Store(0)
	want(t, "after the reload", show(w.push(p, "after", "during", ownID(6))), "[24001 d24000 d6]")
	want(t, "lookups", db.lookups.Load(), int32(0))
	want(t, "cached partitions", w.Stats().CachePartitions, 1)
}

// To the steps of TestDeduplicationIsExactWithATinyCache, this adds the index, a changing window and the purge of hashes.
func TestDeduplicationIsExactWithAnIndex(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := pgtest.New(t, migrations.Broker)
	run := func(t *testing.T, round int) {
		s, ps := provision(t, pool, 1, hour)
		m := &dedupModel{t: t, rng: seeded.Rand(round), db: &observedStore{Store: s}, part: ps[0], offsets: map[string]int{}}
		for i := range m.brokers {
			m.restart(i)
			defer func() { m.stop[i]() }()
		}
		exec := func(sql string, args ...any) {
			if _, err := pool.Exec(t.Context(), sql, args...); err != nil {
				t.Fatal(err)
			}
		}
		ages, purged := []int{0, 0, 0}, 0 // offsets below ages[i] are at least 40 × (i+1) minutes old
		for range 40 {
			switch broker, step := m.rng.IntN(2), m.rng.IntN(20); step {
			case 0, 1:
				m.restart(broker)
			case 2:
				age(t, pool, m.part, 40*time.Minute)
				exec(`UPDATE queen.dedup_runs SET newest_at = newest_at - interval '40 minutes' WHERE partition_id = $1`, m.part.ID)
				ages = append([]int{len(m.log)}, ages...)
			case 3:
				m.part.DedupWindow = time.Duration(20+40*m.rng.IntN(3)) * time.Minute
			case 4:
				purged = ages[1]
				exec(`UPDATE queen.log_partitions SET txns_start = $2 WHERE id = $1`, m.part.ID, purged)
				exec(`DELETE FROM queen.log_txns WHERE partition_id = $1 AND base_offset < $2`, m.part.ID, purged)
			case 5, 6, 7, 8:
				m.push(broker, 0, m.newFrames(2500))
				index(t, s, m.part)
			case 9, 10:
				m.write(nil, m.frames())
			case 11, 12:
				m.write(m.brokers[broker].Hold([]store.Partition{m.part}), m.frames())
			default:
				m.push(broker, time.Duration(m.rng.IntN(2))*time.Minute, m.frames())
			}
			clear(m.offsets)
			for offset := len(m.log) - 1; offset >= max(purged, ages[m.part.DedupWindow/(40*time.Minute)]); offset-- {
				m.offsets[m.log[offset]] = offset
			}
		}
	}
	for round := range 15 {
		t.Run(fmt.Sprint(round), func(t *testing.T) { run(t, round) })
	}
}

// newFrames returns n new ids of one kind.
func (m *dedupModel) newFrames(n int) []segment.Frame {
	id := []func(int) string{ownID, orderedID, func(n int) string { return fmt.Sprintf("k.%d.0.%d", n%3, n) }}[m.rng.IntN(3)]
	for range n {
		m.made = append(m.made, id(len(m.made)))
	}
	return framesOf(m.made[len(m.made)-n:]...)
}

// After the restore, other ids get the offsets that the cache and the lost runs have covered.
func TestARestoreTakesTheIndexBackWithTheHashes(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := pgtest.New(t, migrations.Broker)
	db, p := indexedPartition(t, pool, ownID)
	eachTable := func(format string) {
		t.Helper()
		for _, table := range []string{"log_segments", "log_txns", "dedup_runs", "dedup_pages"} {
			if _, err := pool.Exec(t.Context(), fmt.Sprintf(format, table)); err != nil {
				t.Fatal(err)
			}
		}
	}
	eachTable("CREATE TABLE public.%[1]s AS TABLE queen.%[1]s")
	w := realWorld(t, db, smallCache)
	w.fill(t, p, ownID, 20_500, 28_000)
	index(t, db.Store, p)

	eachTable("TRUNCATE queen.%[1]s; INSERT INTO queen.%[1]s TABLE public.%[1]s; UPDATE queen.log_partitions SET last_offset = 20499")
	w.ForgetAll() // as the broker does in a new incarnation
	realWorld(t, db, groupcommit.Config{}).fill(t, p, ownID, 50_000, 57_500)
	index(t, db.Store, p)
	want(t, "a kept, a lost and a later id", show(w.push(p, ownID(5), ownID(25_000), ownID(54_000))), "[d5 28000 d24500]")
}
