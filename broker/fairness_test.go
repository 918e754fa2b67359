package broker

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/batch"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

var tenantA, tenantB = uuid.UUID{15: 0xa}, uuid.UUID{15: 0xb}

// bundleGate wraps a store, records the tenants in each bundle, and can block bundles.
type bundleGate struct {
	Store

	mu      sync.Mutex
	held    chan struct{} // lets one bundle pass per value, and all when it is closed; nil: they pass
	bundles [][]string    // since the last hold
}

func (s *bundleGate) pass(n int, who func(int) string) {
	of := make([]string, n)
	for i := range of {
		of[i] = who(i)
	}
	s.mu.Lock()
	s.bundles = append(s.bundles, of)
	held := s.held
	s.mu.Unlock()
	if held != nil {
		<-held
	}
}

func (s *bundleGate) PushBundle(ctx context.Context, segs []store.Segment) ([]store.PushVerdict, error) {
	s.pass(len(segs), func(i int) string { return segs[i].Tenant.String() })
	return s.Store.PushBundle(ctx, segs)
}

func (s *bundleGate) ClaimBundle(ctx context.Context, claims []store.Claim) ([][]store.Claimed, error) {
	s.pass(len(claims), func(i int) string { return claims[i].Group })
	return s.Store.ClaimBundle(ctx, claims)
}

func (s *bundleGate) AckBundle(ctx context.Context, groups []store.AckGroup) ([]store.AckVerdict, error) {
	s.pass(len(groups), func(i int) string { return groups[i].Tenant.String() })
	return s.Store.AckBundle(ctx, groups)
}

func (s *bundleGate) seen() [][]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bundles
}

// hold blocks bundles until the maximum number is in flight, created by calling one with 0, 1, …. Once opened, it keeps
// all but one in flight until the next bundle arrives, because two concurrent bundles may arrive in either order.
func (s *bundleGate) hold(w *world, one func(int)) (open func()) {
	s.mu.Lock()
	held := make(chan struct{})
	s.held, s.bundles = held, nil
	s.mu.Unlock()
	var wg sync.WaitGroup
	for i := range batch.MaxInFlight {
		wg.Go(func() { one(i) })
		testkit.Eventually(w.t, testkit.Patience, "a bundle in flight", func() bool { return len(s.seen()) == i+1 })
	}
	return func() {
		s.mu.Lock()
		s.held, s.bundles = nil, nil
		s.mu.Unlock()
		held <- struct{}{}
		testkit.Eventually(w.t, testkit.Patience, "the next bundle", func() bool { return len(s.seen()) > 0 })
		close(held)
		wg.Wait()
	}
}

// cachePartitions loads the partitions p0, p1, … into the broker's cache. They never expire, even if the change feed has
// yet to report the queue's creation.
func (w *world) cachePartitions(tenant uuid.UUID, queue string, n int) {
	pairs := make([]store.Pair, n)
	for i := range pairs {
		pairs[i] = store.Pair{Queue: queue, Partition: fmt.Sprint("p", i)}
	}
	found, err := w.b.db.Lookup(w.t.Context(), tenant, pairs)
	if err != nil {
		w.t.Fatal(err)
	}
	w.b.names.Put(math.MaxInt64, found)
}

// However much one tenant has waiting, all of another tenant's work is in the next bundle.
func TestNoisyTenantDelaysOthersByAtMostOneBundle(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	m := newMint(t)
	pool := pgtest.Reused(t)
	db := &bundleGate{Store: store.New(pool)}
	w := serveFrom(t, pool, db, m.tenancy)
	flood, lone := m.headers(tenantA, wire.AccessReadWrite), m.headers(tenantB, wire.AccessReadWrite)
	call := func(headers []string, method, path, body string) {
		if a, err := w.try(method, path, body, headers...); err != nil || a.status/100 != 2 {
			t.Errorf("%s %.80s: %d %.200s, %v", method, path, a.status, a.body, err)
		}
	}
	items := func(first, n int) string {
		all := make([]string, n)
		for i := range all {
			all[i] = fmt.Sprintf(`{"queue":"q","partition":"p%d","payload":%d}`, first+i, i)
		}
		return `{"items":[` + strings.Join(all, ",") + `]}`
	}
	// next returns which of the following bundles have the neighbour's work, once all of it is waiting.
	next := func(t *testing.T, who string, want int) {
		t.Helper()
		bundles := db.seen()
		served := 0
		for i, of := range bundles {
			for _, owner := range of {
				if owner == who {
					served++
				}
			}
			if served > 0 {
				if i > 0 || served != want {
					t.Errorf("%d of %d are served in bundle %d of %d", served, want, i+1, len(bundles))
				}
				return
			}
		}
		t.Errorf("nothing of %s in %d bundles", who, len(bundles))
	}

	const few, many = 6, 300
	t.Run("push", func(t *testing.T) {
		call(flood, "POST", "/api/v1/push", items(0, many)) // the partitions are there from now on
		call(lone, "POST", "/api/v1/push", items(0, few))
		open := db.hold(w, func(i int) { call(flood, "POST", "/api/v1/push", items(many+i, 1)) })
		var wg sync.WaitGroup
		wg.Go(func() { call(flood, "POST", "/api/v1/push", items(0, many)) })
		testkit.Eventually(w.t, testkit.Patience, "the flood waits", func() bool {
			return w.b.committer.Stats().Pending == many+batch.MaxInFlight
		})
		wg.Go(func() { call(lone, "POST", "/api/v1/push", items(0, few)) })
		testkit.Eventually(w.t, testkit.Patience, "the neighbour waits", func() bool {
			return w.b.committer.Stats().Pending == many+few+batch.MaxInFlight
		})
		open()
		wg.Wait()
		next(t, tenantB.String(), few)
	})

	pop := func(headers []string, group string, i int) {
		call(headers, "GET", fmt.Sprintf("/api/v1/pop/queue/q/partition/p%d?consumerGroup=%s&subscriptionMode=all", i, group), "")
	}
	t.Run("pop", func(t *testing.T) {
		const few, many = 3, 150
		pop(flood, "flood", many) // the groups are registered from now on
		pop(lone, "lone", many)
		w.cachePartitions(tenantA, "q", many) // or the flood would wait for lookups instead of claims
		open := db.hold(w, func(i int) { pop(flood, "flood", many+1+i) })
		var wg sync.WaitGroup
		for i := range many {
			wg.Go(func() { pop(flood, "flood", i) })
		}
		testkit.Eventually(w.t, testkit.Patience, "the flood waits", func() bool { return w.b.batchers.claims.Waiting() == many })
		for i := range few {
			wg.Go(func() { pop(lone, "lone", i) })
		}
		testkit.Eventually(w.t, testkit.Patience, "the neighbour waits", func() bool { return w.b.batchers.claims.Waiting() == many+few })
		open()
		wg.Wait()
		next(t, "lone", few)
	})

	t.Run("ack", func(t *testing.T) {
		leased := func(headers []string) string {
			var acks []map[string]string
			for {
				got := w.pop("q?consumerGroup=acks&subscriptionMode=all&partitions=0&batch=1000", headers...)
				if len(got.Messages) == 0 {
					break
				}
				for _, m := range got.Messages {
					acks = append(acks, map[string]string{"transactionId": m.TransactionID, "partitionId": m.PartitionID, "leaseId": m.LeaseID})
				}
			}
			body, err := json.Marshal(map[string]any{"acknowledgments": acks, "consumerGroup": "acks"})
			if err != nil {
				t.Fatal(err)
			}
			return string(body)
		}
		big, small := leased(flood), leased(lone)
		ack := func(headers []string, body string) { call(headers, "POST", "/api/v1/ack/batch", body) }
		open := db.hold(w, func(i int) {
			ack(flood, fmt.Sprintf(`{"consumerGroup":"acks","acknowledgments":[{"transactionId":"x","partitionId":%q}]}`, uuid.UUID{15: byte(i)}))
		})
		var wg sync.WaitGroup
		wg.Go(func() { ack(flood, big) })
		testkit.Eventually(w.t, testkit.Patience, "the flood waits", func() bool { return w.b.batchers.acks.Waiting() > maxAcksPerBundle })
		before := w.b.batchers.acks.Waiting()
		wg.Go(func() { ack(lone, small) })
		testkit.Eventually(w.t, testkit.Patience, "the neighbour waits", func() bool { return w.b.batchers.acks.Waiting() == before+few })
		open()
		wg.Wait()
		next(t, tenantB.String(), few)
	})
}

// The tenant's row is locked, so all its requests to create partitions block.
func TestCreatingPartitionsDoesNotExhaustThePool(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	m := newMint(t)
	pool := pgtest.New(t, migrations.Broker)
	w := serveFrom(t, pool, store.New(pool), m.tenancy)
	maker, neighbour := m.headers(tenantA, wire.AccessReadWrite), m.headers(tenantB, wire.AccessReadWrite)
	push := func(headers []string, partition int) error {
		a, err := w.try("POST", "/api/v1/push", fmt.Sprintf(`{"items":[{"queue":"q","partition":"p%d","payload":1}]}`, partition), headers...)
		if err == nil && a.status != 201 {
			err = fmt.Errorf("%d %s", a.status, a.body)
		}
		return err
	}
	for _, headers := range [][]string{maker, neighbour} {
		if err := push(headers, 0); err != nil {
			t.Fatal(err)
		}
	}
	tx, err := pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tx.Exec(t.Context(), "SELECT 1 FROM queen.tenants WHERE tenant_id = $1 FOR UPDATE", tenantA); err != nil {
		t.Fatal(err)
	}
	const many = 100 // more than the pool has sessions
	var wg sync.WaitGroup
	failed := make([]error, many)
	for i := range many {
		wg.Go(func() { failed[i] = push(maker, 1+i) })
	}
	testkit.Eventually(w.t, testkit.Patience, "they wait", func() bool { return w.b.batchers.provisions.Backlog().Pending == many-1 })
	if n := pool.Stat().AcquiredConns(); n > 5 {
		t.Errorf("%d sessions are taken", n)
	}
	for i := range 3 { // two that are there and one that is new
		if err := push(neighbour, i%2*1000); err != nil {
			t.Errorf("the neighbour: %v", err)
		}
	}
	if err := tx.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	wg.Wait()
	if i := slices.IndexFunc(failed, func(err error) bool { return err != nil }); i >= 0 {
		t.Error(failed[i])
	}
}
