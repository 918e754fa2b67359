package broker

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

func smallDedupCache(c *Config) { c.GroupCommit.DedupCacheBytes = 32 << 10 }

// fillWindow pushes thousands of messages to the queue q, with ids that the broker makes, and returns the last id.
func (w *world) fillWindow(thousands int) (last string) {
	const item = `{"queue":"q","payload":1}`
	for range thousands {
		last = w.push(`{"items":[` + strings.Repeat(item+",", 999) + item + `]}`)[999].TransactionID
	}
	return last
}

func TestOnlyOwnIDsMakeTheDedupCacheTooSmall(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := serveTimers(t, pgtest.Reused(t), smallDedupCache)
	q := tenantQueue{world: w, name: "q"}
	everyPath := func(id func() string) {
		w.one("q", id())
		q.request("POST", "transaction", fmt.Sprintf(`{"operations":[{"type":"push","queue":"q","payload":1,"transactionId":%q}]}`, id()), `"success":true`)()
		q.request("POST", "timers", fmt.Sprintf(`[{"op":"push","queue":"q","txn":%q,"payload":"MQ==","delayMs":1}]`, id()), `"scheduled"`)()
	}
	generated := func() string { return httpkit.NewUUID().String() }
	everyPath(generated)
	testkit.Eventually(t, testkit.Patience, "three rows with id ranges", func() (ok bool) {
		err := w.pool.QueryRow(t.Context(), `SELECT count(id_ranges) = 3 FROM queen.log_txns`).Scan(&ok)
		return err == nil && ok
	})
	// Once the index covers the ids, a small cache does no harm. This lock keeps the indexer behind.
	indexing, err := w.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = indexing.Rollback(t.Context()) }() // it has written nothing
	if _, err := indexing.Exec(t.Context(), `SELECT queen.lock_dedup_index(id) FROM queen.log_partitions`); err != nil {
		t.Fatal(err)
	}
	w.fillWindow(30)
	everyPath(generated)
	if st := w.b.committer.Stats(); st.SearchedIDs > 0 || st.Evictions == 0 || st.CacheTooSmall {
		t.Errorf("with generated ids: %+v", st)
	}

	n := 0
	own := func() string { n++; return fmt.Sprint("order-", n) }
	items := make([]string, 5000)
	for i := range items {
		items[i] = fmt.Sprintf(`{"queue":"q","payload":1,"transactionId":%q}`, own())
	}
	w.push(`{"items":[` + strings.Join(items, ",") + `]}`)
	for range 4 {
		everyPath(own)
	}
	if fact, err := w.b.Serving(t.Context()); err != nil || !strings.Contains(fact, "broker.dedup_cache_mb") {
		t.Errorf("health: %q, %v", fact, err)
	}
}

// searchLog counts the batches that a tenant has alone, and the late acks that are searched for within a batch.
type searchLog struct {
	*store.Store
	alone, lateAcks atomic.Int32
}

func (s *searchLog) count(ctx context.Context) {
	if wait, _ := dbwork.LockWaitOf(ctx); wait.Alone {
		s.alone.Add(1)
	}
}

func (s *searchLog) ApplyTimers(ctx context.Context, calls []*store.TimerCall) ([]store.TimerOutcome, error) {
	s.count(ctx)
	return s.Store.ApplyTimers(ctx, calls)
}

func (s *searchLog) AckBundle(ctx context.Context, groups []store.AckGroup) ([]store.AckVerdict, error) {
	s.count(ctx)
	verdicts, err := s.Store.AckBundle(ctx, groups)
	if err == nil && verdicts[0].Items[0].Noop {
		s.lateAcks.Add(1)
	}
	return verdicts, err
}

func TestLongSearchesLeaveTheSharedBatches(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := pgtest.Reused(t)
	db := &searchLog{Store: store.New(pool)}
	w := serveWith(t, pool, Deps{Store: db, Timers: db}, nil)
	q := tenantQueue{world: w, name: "q"}
	w.one("q", "done")
	done := q.lease()
	w.mustSucceed("/api/v1/ack", ackJSON(done, `"status":"completed"`))
	w.one("q", "waiting")
	last := w.fillWindow(66)

	const delayed = `[{"op":%q,"queue":"q","txn":%q,"payload":"MQ==","delayMs":3600000%s}]`
	const ack = `{"transactionId":%q,"partitionId":%q,"status":"completed"}`
	for _, c := range []struct {
		path, body, want string
		alone            bool
	}{
		{"timers", fmt.Sprintf(delayed, "push", "new", ""), `"scheduled"`, false},
		{"timers", fmt.Sprintf(delayed, "push", "waiting", ""), `"duplicate"`, true},
		{"timers", fmt.Sprintf(delayed, "pushUnique", "done", `,"dedupUntil":"finished"`), `"scheduled"`, true},
		{"ack", fmt.Sprintf(ack, last, done.PartitionID), `"success":true`, true},
	} {
		q.request("POST", c.path, c.body, c.want)()
		if alone := db.alone.Swap(0) > 0; alone != c.alone {
			t.Errorf("%s ran alone: %t", c.body, alone)
		}
	}
	q.request("POST", "ack", fmt.Sprintf(ack, "done", done.PartitionID), `"noop":true`)()
	if db.lateAcks.Load() > 0 {
		t.Error("a batch has searched for a late ack")
	}
}
