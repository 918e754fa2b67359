package groupcommit_test

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/lanes"
	"github.com/queengate/queengate/broker/store"
)

// The fake database also fails the test if a partition is in two flushes at once.
func TestLanesFollowTheLoadAndKeepOrderAndDeduplication(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ partitions, lanes, least, most int }{
		"many partitions use every lane": {512, 4, 4, 4},
		"few partitions open none":       {lanes.MinPartitions, 4, 1, 2},
		"a small pool has no lane yet":   {512, 1, 1, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ids := make([]int64, c.partitions)
				for i := range ids {
					ids[i] = int64(i + 1)
				}
				db := newFake(t, ids...)
				var mu sync.Mutex
				running, atMax := 0, 0
				count := func(n int) {
					mu.Lock()
					defer mu.Unlock()
					running += n
					atMax = max(atMax, running)
				}
				db.enter = func(_ int, _ bool, segs []store.Segment) error {
					count(1)
					defer count(-1)
					time.Sleep(time.Duration(len(segs)) * 2 * time.Millisecond)
					return nil
				}
				w := start(t, db, groupcommit.Config{Lanes: c.lanes, MaxBundlePartitions: 64})
				var wg sync.WaitGroup
				for _, id := range ids {
					wg.Go(func() {
						p := partition(id, hour)
						first := w.begin(p, "a")
						time.Sleep(time.Millisecond)
						second := w.begin(p, "b")
						want(t, fmt.Sprint("partition ", id), show(first())+show(second())+show(w.push(p, "a", "c")), "[0][1][d0 2]")
					})
				}
				wg.Wait()
				w.stop()
				if atMax < c.least || atMax > c.most {
					t.Errorf("%d flushes ran at once, want %d to %d", atMax, c.least, c.most)
				}
			})
		})
	}
}
