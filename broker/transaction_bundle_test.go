package broker

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/broker/internal/batch"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// bundleSpy passes the verdict of each transaction bundle to after, which may delay it or replace it with an error.
type bundleSpy struct {
	*store.Store
	after func(store.BundleVerdict) error
}

func (s bundleSpy) TransactBundle(ctx context.Context, segs []store.Segment, groups []store.AckGroup) (store.BundleVerdict, error) {
	v, err := s.Store.TransactBundle(ctx, segs, groups)
	if err != nil {
		return v, err
	}
	return v, s.after(v)
}

func spyOnBundles(t *testing.T, after func(store.BundleVerdict) error) *world {
	pool := pgtest.Reused(t)
	return serveFrom(t, pool, bundleSpy{store.New(pool), after}, nil)
}

// stallBundles holds every bundle until open is called. stalled counts them, and shared is the number of acks in the last
// one that committed several.
func stallBundles(t *testing.T) (w *world, stalled, shared *atomic.Int64, open func()) {
	stalled, shared = new(atomic.Int64), new(atomic.Int64)
	gate, open := context.WithCancel(t.Context())
	w = spyOnBundles(t, func(v store.BundleVerdict) error {
		if len(v.Acks) > 1 {
			shared.Store(int64(len(v.Acks)))
		}
		stalled.Add(1)
		<-gate.Done()
		return nil
	})
	return w, stalled, shared, open
}

// step leases a message of a new queue and returns a transaction that completes it and runs ops.
func (w *world) step(queue string, ops ...string) func() transacted {
	w.one(queue, "m")
	got := w.pop(queue + "?leaseSeconds=3600")
	return func() transacted {
		return w.transact([]string{got.LeaseID}, append(ops, ackOp(got.Messages[0], "completed", ""))...)
	}
}

func TestBundledTransactionsSucceedOrFailAlone(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, stalled, shared, open := stallBundles(t)
	defer open()
	promised := map[string]string{"old": w.one("out", "old").MessageID}
	steps := []struct {
		run    func() transacted
		reason string
	}{
		{w.step("first", pushOp("out", "a"), pushOp("out", "b")), ""},
		{w.step("expired", pushOp("out", "c")), "ack_rejected"},
		{w.step("repeats-old", pushOp("out", "d"), pushOp("out", "old")), "duplicate"},
		{w.step("second", pushOp("out", "e")), ""},
		{w.step("repeats-first", pushOp("out", "b")), "duplicate"},
		{w.step("repeats-expired", pushOp("out", "c")), ""},
		{w.step("ack-only"), ""},
	}
	const ofQueue = `FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE p.id = k.partition_id`
	if _, err := w.pool.Exec(t.Context(), `UPDATE queen.log_consumers k SET lease_expires_at = now() `+ofQueue+` AND q.name = 'expired'`); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	for i := range int64(batch.MaxInFlight) {
		blocker := w.step(fmt.Sprint("blocker", i))
		wg.Go(func() { blocker() })
		testkit.Eventually(w.t, testkit.Patience, "a bundle stalls", func() bool { return stalled.Load() == i+1 })
	}
	results := make([]transacted, len(steps))
	for i, s := range steps {
		wg.Go(func() { results[i] = s.run() })
		testkit.Eventually(w.t, testkit.Patience, "the transaction waits", func() bool { return w.b.batchers.transactions.Waiting() == i+1 })
	}
	open()
	wg.Wait()

	for i, r := range results {
		// Either of the two that push "c" may run alone first.
		if r.Success != (steps[i].reason == "") || r.Reason != steps[i].reason && i != 1 {
			t.Errorf("transaction %d: %+v, want reason %q", i, r, steps[i].reason)
		}
		for _, e := range r.Results {
			promised[e.TransactionID] = e.MessageID
		}
	}
	var order, unacked string
	for _, m := range w.pop("out?batch=100").Messages {
		if order += m.TransactionID + " "; m.ID != promised[m.TransactionID] {
			t.Errorf("message %s has id %s, promised %s", m.TransactionID, m.ID, promised[m.TransactionID])
		}
	}
	err := w.pool.QueryRow(t.Context(), `SELECT string_agg(name, ' ' ORDER BY name) FROM queen.log_consumers k, LATERAL (SELECT q.name `+ofQueue+`) q WHERE k.committed < 0`).Scan(&unacked)
	if err != nil || order != "old a b e c " || unacked != "expired out repeats-first repeats-old" || shared.Load() != 3 {
		t.Errorf("stored %q, unacknowledged %q, %d shared a commit, %v", order, unacked, shared.Load(), err)
	}
}

func TestABusyPartitionDelaysOnlyItsOwnTransactions(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.one("busy", "old")
	partitions, err := w.b.db.Lookup(t.Context(), DefaultTenant, []store.Pair{{Queue: "busy", Partition: "Default"}})
	if err != nil {
		t.Fatal(err)
	}
	held := w.b.committer.Hold(partitions)
	defer held.Release()
	const waiting = batch.MaxInFlight + 1
	done := make(chan transacted, waiting)
	for i := range waiting {
		go func() { done <- w.transact(nil, pushOp("busy", fmt.Sprint(i))) }()
		if r := w.step(fmt.Sprint("in", i), pushOp("out", fmt.Sprint(i)))(); !r.Success || len(done) > 0 {
			t.Errorf("%+v; %d transactions wrote the held partition", r, len(done))
		}
	}
	held.Release()
	for range waiting {
		if r := <-done; !r.Success {
			t.Errorf("after the release: %+v", r)
		}
	}
}

func TestABundleWithAnUnknownOutcomeIsNotRepeated(t *testing.T) {
	t.Parallel()
	w := spyOnBundles(t, func(v store.BundleVerdict) error {
		if !v.Committed() {
			return nil
		}
		return &wire.Error{Code: wire.DatabaseUnavailable, Outcome: wire.OutcomeUnknown}
	})
	w.one("out", "old")
	if a := w.do("POST", "/api/v1/transaction", `{"operations":[`+pushOp("out", "x")+`]}`).want(t, 503); !strings.Contains(a.body, `"outcome":"unknown"`) {
		t.Error(a.body)
	}
	if r := w.transact(nil, pushOp("out", "x")); r.Reason != "duplicate" {
		t.Errorf("the client's retry: %+v", r)
	}
}

func TestTransactionsOfUnorderedJobsShareACommit(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, stalled, shared, open := stallBundles(t)
	defer open()
	w.configure(`{"queue":"jobs","options":{"unordered":true}}`)
	w.one("out", "old")
	steps := map[string]func() transacted{"ordered": w.step("ordered", pushOp("out", "ordered"))}
	for _, id := range []string{"expired", "a", "b", "c"} {
		w.one("jobs", id)
		job := w.pop("jobs?leaseSeconds=3600").Messages[0]
		steps[id] = func() transacted {
			return w.transact([]string{job.LeaseID}, pushOp("out", id), ackOp(job, "completed", ""))
		}
	}
	w.sql(`UPDATE queen.log_spans SET due = now() WHERE last_offset = 0`)
	var wg sync.WaitGroup
	for i := range int64(batch.MaxInFlight) {
		blocker := w.step(fmt.Sprint("blocker", i))
		wg.Go(func() { blocker() })
		testkit.Eventually(t, testkit.Patience, "a bundle stalls", func() bool { return stalled.Load() == i+1 })
	}
	for id, step := range steps {
		wg.Go(func() {
			if r := step(); r.Success != (id != "expired") {
				t.Errorf("%s: %+v", id, r)
			}
		})
	}
	testkit.Eventually(t, testkit.Patience, "the transactions wait", func() bool { return w.b.batchers.transactions.Waiting() == len(steps) })
	open()
	wg.Wait()

	var unfinished int
	err := w.pool.QueryRow(t.Context(), `SELECT sum(unfinished) FROM queen.log_consumers`).Scan(&unfinished)
	if stored := len(w.pop("out?batch=100").Messages); err != nil || stored != 5 || unfinished != 1 || shared.Load() != 4 {
		t.Errorf("%d stored, %d unfinished, %d shared a commit, %v", stored, unfinished, shared.Load(), err)
	}
}
