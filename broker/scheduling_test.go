package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// twoTenants starts a broker for two cores, whose store refuses unscheduled calls, and has both tenants push.
func twoTenants(t *testing.T) (w *world, noisy, quiet []string) {
	m := newMint(t)
	pool := pgtest.Reused(t)
	db := store.New(pool, store.RequireScheduling())
	w = serveWith(t, pool, Deps{Store: db, Timers: db}, func(c *Config) { m.tenancy(c); c.cores = 2 })
	noisy, quiet = m.headers(tenantA, wire.AccessAdmin), m.headers(tenantB, wire.AccessAdmin)
	for _, headers := range [][]string{noisy, quiet} {
		w.push(`{"items":[{"queue":"q","payload":1}]}`, headers...)
	}
	return w, noisy, quiet
}

// lockTable makes every statement on a table wait until unlock is called.
func (w *world) lockTable(table string) (unlock func()) { return w.holdLock("LOCK queen." + table) }

// holdLock keeps the locks of a statement until unlock is called.
func (w *world) holdLock(statement string) (unlock func()) {
	tx, err := w.pool.Begin(w.t.Context())
	if err == nil {
		_, err = tx.Exec(w.t.Context(), "SET LOCAL idle_in_transaction_session_timeout = 0; "+statement)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	unlock = sync.OnceFunc(func() { _ = tx.Rollback(context.Background()) })
	w.t.Cleanup(unlock)
	return unlock
}

// lockWaits counts the sessions that wait for a lock.
func (w *world) lockWaits() (n int) {
	const sql = `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`
	if err := w.pool.QueryRow(w.t.Context(), sql).Scan(&n); err != nil {
		w.t.Fatal(err)
	}
	return n
}

func TestATenantsSlowRequestsUseOneConnectionAndDelayNobodyElse(t *testing.T) {
	t.Parallel()
	w, noisy, quiet := twoTenants(t)
	var wg sync.WaitGroup
	send := func(n int) {
		for range n {
			wg.Go(func() {
				if a, err := w.try("GET", "/api/v1/traces/names", "", noisy...); err != nil || a.status != 200 {
					t.Errorf("%d %s, %v", a.status, a.body, err)
				}
			})
		}
		testkit.Eventually(w.t, testkit.Patience, "one runs and the others wait", func() bool {
			return w.lockWaits() == 1 && w.b.resources.Requests.Stats().Waiting == n-1
		})
	}
	unlock := w.lockTable("message_trace_names")
	send(1)
	time.Sleep(fair.SlowAfter) // the route is known to be slow from now on
	unlock()
	wg.Wait()

	unlock = w.lockTable("message_trace_names")
	send(30) // more than the pool has
	w.push(`{"items":[{"queue":"new","payload":1}]}`, quiet...)
	w.do("GET", "/api/v1/resources/queues", "", quiet...).want(t, 200)
	unlock()
	wg.Wait()
}

// A route that is not scheduled would respond although its tenant has no turn left.
func TestEveryTenantRouteWaitsForItsTurn(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, noisy, _ := twoTenants(t)
	var held []*fair.Turn[uuid.UUID]
	hold := func() bool {
		turn := w.b.resources.Requests.Begin(tenantA, "held", 0, nil)
		if turn != nil {
			held = append(held, turn)
		}
		return turn != nil
	}
	for hold() {
	}
	var wg sync.WaitGroup
	waiting := 0
	for _, r := range wire.Routes {
		_, concurrent := concurrentRoutes[r.Op]
		if !r.Tenant || r.Op == wire.OpPush || concurrent && r.Method != "POST" {
			continue
		}
		body := ""
		if r.Method == "POST" {
			body = "{}"
		}
		if concurrent {
			body += strings.Repeat(" ", largeBody)
		}
		wg.Go(func() {
			if _, err := w.try(r.Method, strings.ReplaceAll(r.Pattern, ":", ""), body, noisy...); err != nil {
				t.Error(err)
			}
		})
		waiting++
		testkit.Eventually(w.t, testkit.Patience, r.Name()+" waits", func() bool { return w.b.resources.Requests.Stats().Waiting == waiting })
	}
	for _, turn := range held {
		turn.End()
	}
	wg.Wait()
}

// After a restart, thousands of consumers register at once, and some get no turn in time.
func TestAPollThatGetsNoTurnKeepsWaiting(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, noisy, _ := twoTenants(t)
	var held []*fair.Turn[uuid.UUID]
	for turn := w.b.connections.Begin(tenantA, "held", 0, nil); turn != nil; turn = w.b.connections.Begin(tenantA, "held", 0, nil) {
		held = append(held, turn)
	}
	refused := w.b.connections.Stats().Refused
	var wg sync.WaitGroup
	wg.Go(func() {
		if a, err := w.try("GET", "/api/v1/pop/queue/q?wait=true&timeout=30000", "", noisy...); err != nil || a.status != 200 {
			t.Errorf("%d %s, %v", a.status, a.body, err)
		}
	})
	testkit.Eventually(t, testkit.Patience, "the poll's turn to time out", func() bool { return w.b.connections.Stats().Refused > refused })
	for _, turn := range held {
		turn.End()
	}
	wg.Wait()
}

func TestTheStoreRefusesUnscheduledCalls(t *testing.T) {
	t.Parallel()
	w, _, _ := twoTenants(t)
	if _, err := w.b.db.Overview(t.Context(), tenantA); !errors.Is(err, dbwork.ErrUnmarked) {
		t.Errorf("got %v", err)
	}
}

// rangeLog records the partitions of every FetchRanges.
type rangeLog struct {
	Store
	reads chan string
}

func (s rangeLog) FetchRanges(ctx context.Context, tenant uuid.UUID, entries []wire.FetchEntry, records, total int64) ([]store.Range, error) {
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Partition
	}
	found, err := s.Store.FetchRanges(ctx, tenant, entries, records, total)
	s.reads <- strings.Join(names, " ")
	return found, err
}

func TestAWaitingFetchHoldsNoTurnAndRereadsOnlyWhatChanged(t *testing.T) {
	t.Parallel()
	pool := pgtest.Reused(t)
	db := rangeLog{store.New(pool), make(chan string, 16)}
	w := serveWith(t, pool, Deps{Store: db, Mesh: emptyMesh{}}, nil)
	for _, p := range []string{"a", "b", "other"} {
		w.one1("q", p, `1`)
	}
	free := w.b.resources.Requests.Stats().Free
	done := make(chan fetched, 1)
	go func() {
		done <- w.fetch(`{"minBytes":12,"maxWaitMs":30000,"entries":[{"queue":"q","partition":"a","offset":0},
			{"queue":"q","partition":"b","offset":1},{"queue":"q","partition":"later","offset":0}]}`)
	}()
	for i, step := range []struct{ push, reads string }{
		{"", "a b later"},
		{"b", "b"},
		{"other", "later"}, // its id might be that of "later"
		{"other", ""},
		{"later", "later"},
		{"a", "a"},
	} {
		if step.push != "" {
			w.one1("q", step.push, `1`)
		}
		if step.reads != "" {
			if got := <-db.reads; got != step.reads {
				t.Fatalf("step %d reads %q, want %q", i, got, step.reads)
			}
		}
		testkit.Eventually(w.t, testkit.Patience, "parked", func() bool { return w.b.park.Waiting() == 1 })
		if got := w.b.resources.Requests.Stats().Free; got != free {
			t.Errorf("step %d: %d of %d turns are free", i, got, free)
		}
	}
	w.one1("q", "b", `12345678`)
	got := (<-done).Entries
	if counts := fmt.Sprint(len(got[0].Records), len(got[1].Records), len(got[2].Records)); counts != "2 2 1" {
		t.Errorf("records per entry: %s", counts)
	}
}

// slowOverview makes the overview slow enough to be reused for 30 seconds.
type slowOverview struct{ *store.Store }

func (s slowOverview) Overview(ctx context.Context, tenant uuid.UUID) (store.Overview, error) {
	defer time.Sleep(time.Second)
	return s.Store.Overview(ctx, tenant)
}

func TestOnlyLargeTenantsGetOlderStatistics(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	m := newMint(t)
	pool := pgtest.Reused(t)
	w := serveFrom(t, pool, slowOverview{store.New(pool)}, m.tenancy)
	large, small := m.headers(tenantA, wire.AccessAdmin), m.headers(tenantB, wire.AccessAdmin)
	pushAndCount := func(headers []string, wantTotal int, wantOld bool) {
		t.Helper()
		w.push(`{"items":[{"queue":"q","payload":1}]}`, headers...)
		a := w.do("GET", "/api/v1/resources/overview", "", headers...).want(t, 200)
		o := decode[struct {
			Messages struct{ Total int }
			StatsAge int
		}](t, a)
		if age := a.header.Get("Age"); o.Messages.Total != wantTotal || (o.StatsAge > 0) != wantOld || cmp.Or(age, "0") != fmt.Sprint(o.StatsAge) {
			t.Errorf("%+v with Age %q, want %d messages and reused=%v", o, age, wantTotal, wantOld)
		}
	}
	w.push(`{"items":[{"queue":"q","payload":1}]}`, large...)
	if _, err := pool.Exec(t.Context(), `INSERT INTO queen.log_consumers (partition_id, consumer_group, committed)
		SELECT p.id, 'g' || n, -1 FROM queen.log_partitions p, generate_series(1, 5000) n`); err != nil {
		t.Fatal(err)
	}
	pushAndCount(large, 2, false)
	w.do("POST", "/api/v1/queues/q/jobs/retry", `{"offset":0,"consumerGroup":"g1"}`, large...).want(t, 200)
	w.do("POST", "/api/v1/queues/q/jobs/cancel", `{"offset":0}`, large...).want(t, 409)
	pushAndCount(large, 2, true)
	pushAndCount(small, 1, false)
	pushAndCount(small, 2, false)
	w.do("POST", "/api/v1/configure", `{"queue":"second"}`, large...).want(t, 200)
	pushAndCount(large, 4, false)
}
