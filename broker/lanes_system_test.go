//go:build system

package broker

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/queengate/queengate/broker/internal/lanes"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
)

func TestTheDefaultPoolRunsFourStatementsOfEachKindAtOnce(t *testing.T) {
	t.Parallel()
	pool := defaultPool(t)
	db := &bundleGate{Store: store.New(pool)}
	w := serveFrom(t, pool, db, nil)

	const want = 4
	// inLanes makes a call for each partition. It blocks their statements until all calls are waiting, and then releases
	// them together. The last calls would fill a fifth lane.
	const partitions = (want + 1) * lanes.MinPartitions
	inLanes := func(kind string, pending func() int, call func(partition int)) {
		held := make(chan struct{})
		db.mu.Lock()
		db.held, db.bundles = held, nil
		db.mu.Unlock()
		var wg sync.WaitGroup
		defer wg.Wait()
		defer close(held)
		for i := range partitions {
			wg.Go(func() { call(i) })
			if n := i + 1; n%lanes.MinPartitions == 0 {
				testkit.Eventually(t, testkit.Patience, kind+" calls wait and open a lane", func() bool {
					return pending() == n && len(db.seen()) >= min(n/lanes.MinPartitions, want)
				})
			}
		}
		if n := len(db.seen()); n != want {
			t.Errorf("%d %s statements are in flight, want %d", n, kind, want)
		}
	}
	item := func(partition int, id string) string {
		return fmt.Sprintf(`{"queue":"q","partition":"p%d","transactionId":%q,"payload":1}`, partition, id)
	}
	for i := range partitions {
		w.push(`{"items":[` + item(i, "a") + `]}`)
	}

	inLanes("push", func() int { return w.b.committer.Stats().Pending }, func(i int) {
		if got := w.push(`{"items":[` + item(i, "a") + "," + item(i, "b") + `]}`); got[0].Status != "duplicate" || got[1].Status != "queued" {
			t.Errorf("push to partition %d: %+v", i, got)
		}
	})
	leased := make([][]message, partitions)
	inLanes("claim", func() int { return w.b.batchers.claims.Backlog().Pending }, func(i int) {
		got := w.pop(fmt.Sprintf("q/partition/p%d?batch=10", i)).Messages
		if leased[i] = got; len(got) != 2 || got[0].TransactionID != "a" || got[1].TransactionID != "b" {
			t.Errorf("pop from partition %d: %+v", i, got)
		}
	})
	inLanes("ack", func() int { return w.b.batchers.acks.Backlog().Pending }, func(i int) {
		if got := w.ack("completed", "", leased[i]...); len(got) != 2 || !got[0].Success || !got[1].Success {
			t.Errorf("ack in partition %d: %+v", i, got)
		}
	})
	if left := w.pop("q").Messages; len(left) > 0 {
		t.Errorf("%d messages are left", len(left))
	}
}

func TestTheDefaultPoolRunsEightSlowStatementsOfJobQueuesAtOnce(t *testing.T) {
	t.Parallel()
	pool := defaultPool(t)
	db := &slowJobs{Store: store.New(pool)}
	w := serveFrom(t, pool, db, nil)
	const queues, workers, jobs = 16, 4, 20 // workers per queue, and jobs per worker
	for q := range queues {
		w.do("POST", "/api/v1/configure", fmt.Sprintf(`{"queue":"q%d","options":{"unordered":true}}`, q)).want(t, 200)
	}
	// A stall of the machine can spoil the governor's trial of lanes, and the next one follows after 30 seconds.
	testkit.Eventually(t, 3*testkit.Patience, "eight statements run at once", func() bool {
		for q := range queues {
			w.push(`{"items":[` + strings.Repeat(fmt.Sprintf(`,{"queue":"q%d","payload":1}`, q), workers*jobs)[1:] + `]}`)
		}
		var wg sync.WaitGroup
		var seen sync.Map
		for i := range queues * workers {
			wg.Go(func() {
				for range jobs {
					got := w.pop(fmt.Sprintf("q%d?batch=1&wait=true", i%queues)).Messages
					if len(got) != 1 || !w.ack("completed", "", got...)[0].Success {
						t.Errorf("worker %d could not complete %+v", i, got)
						return
					}
					if _, repeated := seen.LoadOrStore(got[0].ID, true); repeated {
						t.Errorf("job %s ran twice", got[0].ID)
					}
				}
			})
		}
		wg.Wait()
		return db.eight.Load() || t.Failed()
	})
}
