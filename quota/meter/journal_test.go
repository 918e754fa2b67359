package meter

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/steady"
	"github.com/queengate/queengate/migrations"
)

type journalWorld struct {
	*testing.T
	pool    *pgxpool.Pool
	cluster uuid.UUID
	now     time.Time
}

func newJournalWorld(t *testing.T) *journalWorld {
	t.Parallel()
	w := &journalWorld{T: t, now: time.Now(), pool: pgtest.New(t, migrations.Gateway)}
	_, err := w.pool.Exec(t.Context(), "SELECT queengate.create_cell('c', 'http://h:1')")
	w.must(err)
	w.must(w.pool.QueryRow(t.Context(), "SELECT queengate.create_cluster(queengate.create_tenant('acme', 'Acme'), 'main', 'free', 'c')").Scan(&w.cluster))
	return w
}

func (w *journalWorld) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *journalWorld) open(dir, gateway string) *Journal {
	j, err := OpenJournal(slog.New(slog.DiscardHandler), NewStore(w.pool), dir, gateway, prometheus.NewRegistry())
	w.must(err)
	return j
}

// add counts one request for each of n keys.
func (w *journalWorld) add(j *Journal, n int) {
	for i := range n {
		j.Add(&Usage{Cluster: w.cluster, Key: uuid.UUID{byte(i), byte(i >> 8), byte(i >> 16)}, Op: "push", At: w.now, Requests: 1})
	}
}

func (w *journalWorld) want(want int, sql string) {
	w.Helper()
	var got int
	if w.must(w.pool.QueryRow(w.Context(), sql).Scan(&got)); got != want {
		w.Errorf("%s: got %d, want %d", sql, got, want)
	}
}

const monthlyRequests = "SELECT sum(requests) FROM queengate.usage_all WHERE period = 'month'"

func TestJournalIsAppliedOnceAfterCrashes(t *testing.T) {
	w, dir, backup := newJournalWorld(t), t.TempDir(), t.TempDir()
	crashed := w.open(dir, "1")
	w.add(crashed, batchRecords+5)
	w.must(crashed.sync())
	w.must(os.CopyFS(backup, os.DirFS(dir)))
	w.must(crashed.saveOldest(t.Context()))

	w.must(w.open(dir, "2").Flush(t.Context()))
	w.want(batchRecords+5, monthlyRequests)
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("files are left: %v", left)
	}
	// A crash between commit and deletion brings the files back.
	w.must(os.Link(filepath.Join(backup, "000000000001.1"), filepath.Join(backup, "000000000001.1.bak")))
	w.must(w.open(backup, "3").Flush(t.Context()))
	w.want(batchRecords+5, monthlyRequests)
}

func TestManyActiveKeysTakeOneRecordEach(t *testing.T) {
	w := newJournalWorld(t)
	j := w.open(t.TempDir(), "1")
	const keys = 2*batchRecords + 5
	for range 3 {
		w.add(j, keys)
	}
	if j.unsaved() != 3 || j.backlog() != 1 {
		t.Errorf("got %d batches, reported as %v; want 3, reported as 1", j.unsaved(), j.backlog())
	}
	w.must(j.saveOldest(t.Context()))
	w.add(j, keys) // must not go to the batch that is saved
	w.must(j.Flush(t.Context()))
	w.want(4*keys, monthlyRequests)
}

func TestConcurrentUsageIsCountedOnceThroughFlushes(t *testing.T) {
	w := newJournalWorld(t)
	j := w.open(t.TempDir(), "1")
	var adding sync.WaitGroup
	for range 8 {
		adding.Go(func() {
			for range 500 {
				w.add(j, 3)
			}
		})
	}
	w.must(errors.Join(j.sync(), j.Flush(t.Context())))
	adding.Wait()
	w.must(j.Flush(t.Context()))
	w.want(8*500*3, monthlyRequests)
}

func TestOnlyManyRecordsOnDiskSkipAFlush(t *testing.T) {
	w := newJournalWorld(t)
	onDisk, inMemory := w.open(t.TempDir(), "1"), w.open("", "2")
	w.add(onDisk, manyRecords-1)
	if onDisk.worthMerging() {
		t.Error("a few records wait")
	}
	w.add(onDisk, manyRecords)
	w.add(inMemory, manyRecords)
	if !onDisk.worthMerging() || inMemory.worthMerging() {
		t.Errorf("many records wait: on disk %t, in memory %t", onDisk.worthMerging(), inMemory.worthMerging())
	}
}

func TestRollingUpChangesNoReport(t *testing.T) {
	w := newJournalWorld(t)
	j := w.open("", "1")
	const keys, flushes = 1000, rollUpRows/1000 + 1
	const total = "SELECT sum(requests) FROM queengate.usage_all"
	for range flushes {
		w.add(j, keys)
		w.must(j.Flush(t.Context()))
	}
	w.want(0, "SELECT count(*) FROM queengate.usage")
	w.want(4*keys*flushes, total)
	w.must(j.store.RollUp(t.Context()))
	w.want(4*keys, "SELECT count(*) FROM queengate.usage_all")
	w.want(4*keys*flushes, total)
}

func TestJournalSkipsOnlyDamagedRecords(t *testing.T) {
	w, dir := newJournalWorld(t), t.TempDir()
	crashed := w.open(dir, "1")
	w.add(crashed, 5)
	crashed.Add(&Usage{Cluster: uuid.New(), At: time.Now(), Requests: 1}) // a deleted cluster
	b := crashed.batches[0]
	b.data[20]++
	b.data[recordSize+countersAt+7] = 0xff
	w.must(os.Truncate(b.path, 6*recordSize))

	j := w.open(dir, "2")
	w.must(j.Flush(t.Context()))
	w.want(3, monthlyRequests)
	if n := testutil.ToFloat64(j.dropped); n != 2 {
		t.Errorf("%v records reported as dropped, want 2", n)
	}
}

func TestJournalWithoutDiskUsesBoundedMemory(t *testing.T) {
	w, dir := newJournalWorld(t), filepath.Join(t.TempDir(), "usage")
	j := w.open(dir, "1")
	w.must(os.Remove(dir))
	w.must(os.WriteFile(dir, nil, 0o600)) // as on a full disk, the folder cannot be created
	for range maxMemoryBatches + 1 {
		w.add(j, 1)
		j.closeBatches() // as if it were full
	}
	if n := testutil.ToFloat64(j.dropped); n != 1 {
		t.Errorf("%v records reported as dropped, want 1", n)
	}
	w.must(j.Flush(t.Context()))
	w.want(maxMemoryBatches, monthlyRequests)

	load := steady.Start(t, func() error { w.add(j, 1); return nil })
	w.must(os.Remove(dir))
	w.must(j.Flush(t.Context()))
	added := load.FinishWithoutFailures()
	w.must(w.open(dir, "2").Flush(t.Context())) // files are used again, so this survives a crash
	w.want(maxMemoryBatches+added, monthlyRequests)
}

// A mapped page past the end of its file raises SIGBUS, as a store on a full copy-on-write file system does.
func TestJournalMovesToMemoryAfterAFault(t *testing.T) {
	perPage := os.Getpagesize() / recordSize
	for name, c := range map[string]struct{ keys, pagesLeft, kept int }{
		"new record":      {keys: perPage, pagesLeft: 1, kept: perPage},
		"existing record": {keys: 5, pagesLeft: 0, kept: 0},
	} {
		t.Run(name, func(t *testing.T) {
			w, dir := newJournalWorld(t), t.TempDir()
			j := w.open(dir, "1")
			w.add(j, c.keys)
			w.must(j.sync())
			w.must(os.Truncate(j.batches[0].path, int64(c.pagesLeft*os.Getpagesize())))
			w.must(os.Truncate(j.spare.path, 0))
			w.add(j, perPage+1)
			if j.inMemory != 1 || j.unsaved() != 2 {
				t.Fatalf("got %d batches, %d in memory; want 2 and 1", j.unsaved(), j.inMemory)
			}
			w.must(j.Flush(t.Context())) // reads the missing pages
			w.want(c.kept+perPage+1, monthlyRequests)

			w.add(j, 1)
			w.must(w.open(dir, "2").Flush(t.Context())) // files are used again, so this survives a crash
			w.want(c.kept+perPage+2, monthlyRequests)
		})
	}
}

func TestAmountsAreNotAddedTwiceAfterAFault(t *testing.T) {
	b, page := new(batch), os.Getpagesize()
	if err := errors.Join(b.createFile(t.TempDir()), os.Truncate(b.path, int64(page))); err != nil {
		t.Fatal(err)
	}
	a := amounts{1, 2, 3, 4, 5, 6, 7, 8, 9}
	if ok := tryAccess(func() { a.moveTo(b.data[page-16:]) }); ok || a != (amounts{0, 0, 3, 4, 5, 6, 7, 8, 9}) {
		t.Errorf("after a fault on the third counter: finished %t, left %v", ok, a)
	}
}

func TestJournalIsSyncedAtStopIfItCannotBeSaved(t *testing.T) {
	w := newJournalWorld(t)
	j := w.open(t.TempDir(), "1")
	w.pool.Close()
	w.add(j, 1)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if w.must(j.Run(ctx)); len(j.batches) != 1 || j.batches[0].dirty.Load() {
		t.Errorf("want one synced batch, got %d", len(j.batches))
	}
}

func TestOldUsageIsPruned(t *testing.T) {
	w := newJournalWorld(t)
	j := w.open("", "1")
	w.add(j, 1)
	w.must(j.Flush(t.Context()))
	w.must(j.store.RollUp(t.Context()))
	for i, age := range []string{"6 days", "2 days", "93 days", "300 days", "6 years"} {
		_, err := w.pool.Exec(t.Context(), "UPDATE queengate.usage SET start = start - interval '"+age+
			"'; UPDATE queengate.usage_batches SET at = at - interval '"+age+"'; SELECT queengate.prune_usage()")
		w.must(err)
		w.want(4-i, "SELECT count(*) FROM queengate.usage")
	}
	w.want(0, "SELECT count(*) FROM queengate.usage_batches")
}

// BenchmarkJournalAdd counts pushes of 1,000 clusters: their messages, and then the request.
func BenchmarkJournalAdd(b *testing.B) {
	j, err := OpenJournal(slog.Default(), nil, b.TempDir(), "1", prometheus.NewRegistry())
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for i, now := 0, time.Now(); b.Loop(); i = (i + 1) % 1000 {
		cluster := uuid.UUID{byte(i), byte(i >> 8)}
		j.Add(&Usage{Cluster: cluster, Op: "push", At: now, Month: 1, Stored: 1, Quota: 1})
		j.Add(&Usage{Cluster: cluster, Op: "push", At: now, Requests: 1, BytesIn: 1000, BytesOut: 150})
	}
}

// BenchmarkRollUp adds up a minute of 1,000 clusters: twelve flushes of five operations each.
func BenchmarkRollUp(b *testing.B) {
	pool := pgtest.New(b, migrations.Gateway)
	exec := func(sql string) {
		if _, err := pool.Exec(b.Context(), sql); err != nil {
			b.Fatal(err)
		}
	}
	exec(`SELECT queengate.create_cell('c', 'http://h:1');
		SELECT queengate.create_cluster(queengate.create_tenant('t' || n, 'T'), 'c' || n, 'free', 'c') FROM generate_series(1, 1000) n`)
	for b.Loop() {
		b.StopTimer()
		exec(`SELECT queengate.record_usage('1', json_agg(json_build_object(
				'cluster', c.id, 'key', c.id, 'op', op, 'minute', date_trunc('minute', now()), 'n', '{7,0,7,0,0,0,2000,900,0}'::bigint[])))
			FROM queengate.clusters c, unnest('{push,pop,ack,delivery,storage}'::text[]) op, generate_series(1, 12) flush GROUP BY flush`)
		b.StartTimer()
		if err := NewStore(pool).RollUp(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
}
