package quota

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/queengate/queengate/quota/internal/monthly"
	"github.com/queengate/queengate/quota/meter"
)

// restarts runs one gateway several times over the same data directory.
type restarts struct {
	*usageTest
	path string
}

func newRestarts(t *testing.T) *restarts {
	return &restarts{
		&usageTest{t: t, months: newFakeMonthStore(), cluster: clusterWith(allowance(1000)), now: start},
		filepath.Join(t.TempDir(), "months.unsaved"),
	}
}

// start begins a run of the gateway.
func (w *restarts) start() *Limiter {
	g := NewLimiter(slog.New(slog.DiscardHandler), WithMonthStore(w.months), WithClock(w.clock), WithUnsavedFile(meter.NewFile(w.path)))
	g.epoch = start.Add(-time.Hour)
	return g
}

// stop ends a run as Run does.
func (w *restarts) stop(g *Limiter) {
	w.t.Helper()
	ctx, cancel := context.WithCancel(w.t.Context())
	cancel()
	g.months.Run(ctx)
}

func (w *restarts) databaseDown(is bool) { w.months.set(func(f *fakeMonthStore) { f.down = is }) }

func (w *restarts) file() bool {
	_, err := os.Stat(w.path)
	return err == nil
}

// saved checks the total in the control database.
func (w *restarts) saved(want int64) {
	w.t.Helper()
	if got := w.months.total(w.cluster.ID, monthOf(w.now)); got != want {
		w.t.Fatalf("%d messages were saved, want %d", got, want)
	}
}

// Usage counted during a database outage is saved exactly once, by a later run.
func TestUnsavedUsageSurvivesAStop(t *testing.T) {
	t.Parallel()
	w := newRestarts(t)
	first := w.start()
	w.offer(first, 10, 1)
	if err := first.SaveMonths(t.Context()); err != nil || w.file() {
		t.Fatalf("saved: %v, with a file: %v", err, w.file())
	}
	w.databaseDown(true)
	w.offer(first, 20, 1)
	w.stop(first)
	second := w.start()
	w.offer(second, 5, 1) // it starts without the database, and does not know what the month has used
	w.stop(second)
	w.saved(10)

	left, err := os.ReadFile(w.path)
	if err != nil {
		t.Fatal(err)
	}
	w.databaseDown(false)
	w.months.set(func(f *fakeMonthStore) { f.loseReplies = true })
	third := w.start()
	w.offer(third, 7, 1)
	w.stop(third)
	if !w.file() {
		t.Fatal("the file is gone before the save was confirmed")
	}
	w.months.set(func(f *fakeMonthStore) { f.loseReplies = false })
	w.stop(w.start())
	w.saved(42)
	if w.file() {
		t.Error("a file is left when all is saved")
	}
	if err := os.WriteFile(w.path, left, 0o600); err != nil { // a crash before it was removed
		t.Fatal(err)
	}
	w.stop(w.start())
	w.saved(42)
}

// A gateway that is killed in the middle of an outage loses what it counted since its last attempt to save.
func TestUnsavedUsageSurvivesAKill(t *testing.T) {
	t.Parallel()
	w := newRestarts(t)
	first := w.start()
	w.databaseDown(true)
	w.offer(first, 20, 1)
	if err := first.SaveMonths(t.Context()); err == nil {
		t.Fatal("saved without a database")
	}
	w.offer(first, 3, 1)
	w.databaseDown(false)
	w.stop(w.start())
	w.saved(20)
}

// If the database returns before the stop, no file is left for the next run.
func TestUsageFileIsClearedAfterASave(t *testing.T) {
	t.Parallel()
	w := newRestarts(t)
	g := w.start()
	w.databaseDown(true)
	w.offer(g, 20, 1)
	if err := g.SaveMonths(t.Context()); err == nil || !w.file() {
		t.Fatalf("saved: %v, with a file: %v", err, w.file())
	}
	w.databaseDown(false)
	w.now = w.now.Add(failurePause)
	if err := g.SaveMonths(t.Context()); err != nil || w.file() {
		t.Fatalf("saved: %v, with a file: %v", err, w.file())
	}
	w.saved(20)
}

func TestASweptClusterContinuesItsCountDuringAnOutage(t *testing.T) {
	t.Parallel()
	w := newRestarts(t)
	g := w.start()
	w.offer(g, 30, 1)
	if err := g.SaveMonths(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.now = w.now.Add(idleAfter)
	if g.Sweep(w.now) != 1 {
		t.Fatal("the cluster is not forgotten")
	}
	w.databaseDown(true)
	w.offer(g, 40, 1)
	w.stop(g)
	if !w.file() {
		t.Error("the unsaved count was not written to the file")
	}
	w.databaseDown(false)
	w.stop(w.start())
	w.saved(70)
}

// A damaged file loses only its own content.
func TestDamagedUsageFileIsReplaced(t *testing.T) {
	t.Parallel()
	w := newRestarts(t)
	if err := os.WriteFile(w.path, []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	w.databaseDown(true)
	g := w.start()
	w.offer(g, 20, 1)
	w.stop(g)
	w.databaseDown(false)
	w.stop(w.start())
	w.saved(20)
}

// A file that cannot be read may hold usage, so later usage does not replace it.
func TestUnreadableUsageFileIsNotOverwritten(t *testing.T) {
	t.Parallel()
	w := newRestarts(t)
	w.databaseDown(true)
	g := w.start()
	w.offer(g, 20, 1)
	w.stop(g)
	away := w.path + ".away"
	if err := os.Rename(w.path, away); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(w.path, w.path); err != nil { // a loop
		t.Fatal(err)
	}
	g = w.start()
	w.offer(g, 7, 1)
	if err := g.SaveMonths(t.Context()); err == nil {
		t.Fatal("saved without a database")
	}
	if target, err := os.Readlink(w.path); err != nil || target != w.path {
		t.Fatalf("the file was overwritten: %q, %v", target, err)
	}
	if err := os.Rename(away, w.path); err != nil {
		t.Fatal(err)
	}
	w.databaseDown(false)
	w.now = w.now.Add(failurePause)
	w.stop(g)
	w.saved(27)
}

// Saving a count into a folded month could count it twice.
func TestUnsavedUsageOfAFoldedMonthIsDropped(t *testing.T) {
	t.Parallel()
	w := newRestarts(t)
	g := w.start()
	w.databaseDown(true)
	w.offer(g, 20, 1)
	w.stop(g)
	w.databaseDown(false)
	counted := w.now
	w.now = w.now.AddDate(0, monthly.FoldAfter, 0)
	w.stop(w.start())
	if got := w.months.total(w.cluster.ID, monthOf(counted)); got != 0 || w.file() {
		t.Errorf("%d messages of %v were saved in %v; with a file: %v", got, monthOf(counted), monthOf(w.now), w.file())
	}
}
