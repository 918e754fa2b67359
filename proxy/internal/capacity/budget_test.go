package capacity

import "testing"

func TestByteBudgetIsShared(t *testing.T) {
	t.Parallel()
	b := NewBudget(100<<10, 20<<10)
	l, m := &Cluster{}, &Cluster{}
	if !b.Take(l, 20<<10) || b.Take(l, 10<<10) {
		t.Error("a cluster has another share than a quarter")
	}
	for range 4 {
		if !b.Take(m, 16<<10) {
			break
		}
		m = &Cluster{}
	}
	if b.Take(&Cluster{}, 20<<10) {
		t.Error("the whole is exceeded")
	}
	b.Release(l, 20<<10)
	if l.bodyBytes.Load() != 0 {
		t.Error("a share is not given back")
	}
}

func TestBodyBuffersGrowWithinTheirClass(t *testing.T) {
	t.Parallel()
	for size, class := range map[int64]int{0: 0, 1: 0, 4096: 0, 4097: 1, 8192: 1, 8193: 2, 16 << 20: 12} {
		if got := classOf(size); got != class || int64(MinBuffer)<<got < size {
			t.Errorf("%d bytes: class %d, want %d", size, got, class)
		}
	}
	budget, load := NewBudget(16<<10, 16<<10), &Cluster{}
	b := NewBuffer(budget, load, 1)
	b.Bytes = append(b.Bytes, "kept"...)
	if !b.Grow() || string(b.Bytes) != "kept" || budget.used.Load() != 8<<10 {
		t.Errorf("grown to %q with %d bytes", b.Bytes, budget.used.Load())
	}
	if b.Grow() {
		t.Error("growing past the budget, both buffers being in memory")
	}
	b.Release()
	if budget.used.Load() != 0 {
		t.Errorf("%d bytes are kept", budget.used.Load())
	}
}

func TestAnOwnedBodyIsNotReused(t *testing.T) {
	t.Parallel()
	budget, load := NewBudget(MinBuffer, MinBuffer), &Cluster{}
	first := NewBuffer(budget, load, 1)
	first.Bytes = append(first.Bytes, "first"...)
	first.Own()
	kept := first.Bytes
	first.Release()
	next := NewBuffer(budget, load, 1)
	if next == nil {
		t.Fatal("the released body still counts against the budget")
	}
	if next.Bytes = append(next.Bytes, "other"...); string(kept) != "first" {
		t.Errorf("the owned body is %q", kept)
	}
}

func TestClustersAtTheirSharesLeaveRoomForASmallBody(t *testing.T) {
	t.Parallel()
	const total = 1 << 20
	for name, c := range map[string]struct {
		busy         int
		severalCells bool
	}{"the whole budget": {4, false}, "a cell's share": {2, true}} {
		b, cell := NewBudget(total, MinBuffer), &Cell{tracker: &Tracker{}}
		cell.tracker.severalCells.Store(c.severalCells)
		for i := range c.busy {
			busy := &Cluster{Cell: cell}
			for b.Take(busy, MinBuffer) {
			}
			if held := busy.bodyBytes.Load(); i == 0 && held != b.Share() {
				t.Errorf("%s: a cluster alone holds %d of its share of %d", name, held, b.Share())
			}
		}
		if !b.Take(&Cluster{Cell: cell}, MinBuffer) {
			t.Errorf("%s: a quiet cluster's body is refused", name)
		}
	}
}

func TestTheLargestBodyFitsASmallBudgetBesideAnotherCluster(t *testing.T) {
	t.Parallel()
	b := NewBudget(20<<20, 16<<20)
	if !b.Take(&Cluster{}, MinBuffer) || !b.Take(&Cluster{}, 16<<20) {
		t.Error("a body that fits is refused")
	}
}

func TestASmallClusterMayBeDelayedBesideClustersAtTheirShares(t *testing.T) {
	t.Parallel()
	b, busy := NewBudget(64<<20, MinBuffer), &Cluster{}
	for range 4 {
		for busy = (&Cluster{}); b.Take(busy, MinBuffer); {
		}
	}
	if b.MayDelay(busy) {
		t.Errorf("a cluster with %d bytes may wait in the last quarter", busy.bodyBytes.Load())
	}
	delayed := 0
	for small := (&Cluster{}); b.Take(small, MinBuffer); small, delayed = (&Cluster{}), delayed+1 {
		if !b.MayDelay(small) {
			break
		}
	}
	if delayed == 0 {
		t.Error("a cluster with one small body may not wait")
	}
	if !b.Take(&Cluster{}, MinBuffer) {
		t.Errorf("%d delayed bodies leave no room for an ack", delayed)
	}
}
