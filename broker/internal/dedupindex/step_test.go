package dedupindex

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

// world is one partition whose hashes the test writes directly.
type world struct {
	testing.TB
	pool *pgxpool.Pool
	db   *store.Store
	part store.Partition
	next int64 // offset
}

func newWorld(t testing.TB) *world {
	w := &world{TB: t, pool: pgtest.New(t, migrations.Broker)}
	w.db = store.New(w.pool)
	parts, err := w.db.Provision(t.Context(), uuid.New(), []store.Pair{{Queue: "q", Partition: "p"}}, store.Caps{})
	w.must(err)
	w.part = parts[0]
	return w
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) exec(sql string, args ...any) {
	w.Helper()
	_, err := w.pool.Exec(w.Context(), sql, args...)
	w.must(err)
}

func (w *world) number(sql string) (n int64) {
	w.Helper()
	w.must(w.pool.QueryRow(w.Context(), sql).Scan(&n))
	return n
}

// hotEvery is the distance between the copies of the id at offset 0. They fill several pages.
const hotEvery = 250

// idAt returns the unordered id at an offset.
func idAt(offset int64) (id dedup.ID) {
	if offset%hotEvery == 0 {
		offset = 0
	}
	binary.BigEndian.PutUint64(id.Hash[:], rand.NewPCG(uint64(offset), 1).Uint64())
	return id
}

// write appends rows of 500 ids. ranges returns the id_ranges of a row.
func (w *world) write(rows int, ranges func(base int64) []byte) {
	w.Helper()
	_, err := w.pool.CopyFrom(w.Context(), pgx.Identifier{"queen", "log_txns"}, []string{"partition_id", "base_offset", "end_offset", "created_at", "hashes", "id_ranges"},
		pgx.CopyFromSlice(rows, func(int) ([]any, error) {
			base, hashes := w.next, []byte(nil)
			for ; w.next < base+500; w.next++ {
				id := idAt(w.next)
				hashes = append(hashes, id.Hash[:]...)
			}
			return []any{w.part.ID, base, w.next - 1, time.Now(), hashes, ranges(base)}, nil
		}))
	w.must(err)
	w.exec("UPDATE queen.log_partitions SET last_offset = $1", w.next-1)
}

func noRanges(int64) []byte { return nil }

func (w *world) step() bool {
	w.Helper()
	more, err := Step(w.Context(), w.db, w.part.Tenant, w.part.ID)
	w.must(err)
	return more
}

func (w *world) finish() {
	for w.step() {
		continue
	}
}

// lookUp returns for each id where it may be stored.
func (w *world) lookUp(ids ...dedup.ID) (all [][]dedup.Offsets) {
	w.Helper()
	l := &dedup.Lookup{To: math.MaxInt64}
	for _, id := range ids {
		l.Fingerprints = id.AppendFingerprints(l.Fingerprints)
	}
	read := store.SidecarRead{Tenant: w.part.Tenant, Partition: w.part.ID, Window: time.Hour, After: -1, Page: &dedup.Page{Lookup: l}}
	_, err := w.db.Sidecar(w.Context(), read, nil)
	w.must(err)
	for _, id := range ids {
		candidates, _ := l.Candidates(id.AppendFingerprints(nil), dedup.Offsets{To: w.next - 1})
		all = append(all, candidates)
	}
	return all
}

// wantFound checks that a sample of the offsets from first on are among the candidates of their ids.
func (w *world) wantFound(first int64) {
	w.Helper()
	var offsets []int64
	var ids []dedup.ID
	for offset := first; offset < w.next; offset += (w.next-first)/300 | 1 {
		offsets, ids = append(offsets, offset), append(ids, idAt(offset))
	}
	lastHot := (w.next - 1) / hotEvery * hotEvery
	offsets, ids = append(offsets, lastHot), append(ids, idAt(lastHot))
	for i, candidates := range w.lookUp(ids...) {
		if !slices.ContainsFunc(candidates, func(o dedup.Offsets) bool { return o.From <= offsets[i] && offsets[i] <= o.To }) {
			w.Fatalf("the id at %d has the candidates %v", offsets[i], candidates)
		}
	}
}

func (w *world) purgeBelow(offset int64) {
	w.exec("UPDATE queen.log_partitions SET txns_start = $1", offset)
	w.exec("DELETE FROM queen.log_txns WHERE base_offset < $1", offset)
}

// Some of these merges take several steps, during which rows are added and purged.
func TestEveryIDIsFoundAfterEveryStep(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	w.write(1000, noRanges)
	var first, interrupted int64
	for more := true; more; {
		more = w.step()
		if w.number("SELECT count(*) FROM queen.dedup_runs WHERE state = 'merging'") > 0 {
			interrupted, first = interrupted+1, first+40_500
			w.purgeBelow(first)
			w.write(9, noRanges)
		}
		w.wantFound(first)
	}
	if runs := w.number("SELECT count(*) FROM queen.dedup_runs"); interrupted == 0 || runs > 4 {
		t.Errorf("%d steps ended within a merge, and %d runs are left", interrupted, runs)
	}
	got := w.lookUp(idAt(w.next+1), idAt(1), idAt(400_001))
	if len(got[0])+len(got[1]) > 0 || !slices.Equal(got[2], []dedup.Offsets{{From: 399_872, To: 400_127}}) {
		t.Errorf("a new, a purged and a stored id have the candidates %v", got)
	}
}

func TestOrderedIDsTakeFewEntries(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const start = 1_700_000_000_000
	w.write(40, func(base int64) []byte { // two ids a millisecond
		if base == 10_000 { // a clock that is a year off makes this range too wide to list
			return dedup.Ranges{{Low: start, High: start + 3e10}}.Append(nil)
		}
		return dedup.Ranges{{Low: dedup.Key(start + base/2), High: dedup.Key(start + base/2 + 249)}}.Append(nil)
	})
	w.finish()
	if n := w.number("SELECT sum(entries) FROM queen.dedup_runs"); n > 600 {
		t.Errorf("%d entries", n)
	}
	inWideRow := idAt(10_001)
	inWideRow.Key = start + 1e10
	got := w.lookUp(dedup.ID{Key: start + 2000}, inWideRow, dedup.ID{Key: start + 20_000})
	if len(got[0]) != 1 || got[0][0].From > 4499 || got[0][0].To < 4499 || got[0][0].To-got[0][0].From > 3000 || len(got[1]) != 1 || len(got[2]) != 0 {
		t.Errorf("a late retry, an id of the wide row and a new id have the candidates %v", got)
	}
}

func TestAStepChecksThePartitionsOwner(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.write(10, noRanges)
	if _, err := Step(t.Context(), w.db, uuid.New(), w.part.ID); err != nil || w.number("SELECT count(*) FROM queen.dedup_runs") != 0 {
		t.Errorf("another tenant's step has indexed the partition, or failed: %v", err)
	}
}

func TestAStepWaitsForNoLock(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.write(10, noRanges)
	for _, c := range []struct {
		lock string
		runs int64
	}{
		{"SELECT queen.lock_dedup_index($1)", 0},
		{"SELECT FROM queen.log_partitions WHERE id = $1 FOR UPDATE", 1}, // so it blocks no push either
	} {
		w.must(pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) error {
			_, err := tx.Exec(t.Context(), c.lock, w.part.ID)
			w.finish()
			return err
		}))
		if n := w.number("SELECT count(*) FROM queen.dedup_runs"); n != c.runs {
			t.Errorf("%s: %d runs, want %d", c.lock, n, c.runs)
		}
	}
}

func TestTheIndexIsDeletedWithItsHashes(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(*world){
		"retention": func(w *world) {
			w.purgeBelow(w.next)
			_, err := New(w.db, nil).Purge(w.Context())
			w.must(err)
		},
		"a deleted queue": func(w *world) {
			w.exec("SELECT queen.delete_queue($1, 'q')", w.part.Tenant)
			for w.number("SELECT queen.sweep_dropped(3)") > 0 {
				continue
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.write(10, noRanges)
			w.finish()
			const rows = "SELECT (SELECT count(*) FROM queen.dedup_runs) + (SELECT count(*) FROM queen.dedup_pages)"
			if n, err := New(w.db, nil).Purge(t.Context()); n != 0 || err != nil || w.number(rows) != 11 {
				t.Fatalf("a purge of a current index removed %d rows and left %d: %v", n, w.number(rows), err)
			}
			w.exec("DELETE FROM queen.log_txns") // so that only the index is left to delete
			if remove(w); w.number(rows) != 0 {
				t.Errorf("%d rows are left", w.number(rows))
			}
		})
	}
}
