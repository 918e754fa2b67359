package broker

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/steady"
	"github.com/queengate/queengate/wire"
)

// delayedPushes is a database whose commits of pushes wait, as for a distant standby.
type delayedPushes struct {
	Store
	delay time.Duration
}

func (s delayedPushes) PushBundle(ctx context.Context, segs []store.Segment) ([]store.PushVerdict, error) {
	time.Sleep(s.delay)
	return s.Store.PushBundle(ctx, segs)
}

func TestSpoolEndsWhileProducersKeepPushing(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool, cable := plug(t)
	w := serveWith(t, pool, Deps{Store: delayedPushes{store.New(pool), 100 * time.Millisecond}, Spool: spoolOf(t, t.TempDir())}, nil)
	w.push(items(item("q", "a", "first")))
	cable.pull()

	ctx, stop := context.WithCancel(t.Context())
	var producers sync.WaitGroup
	defer producers.Wait()
	defer stop()
	accepted := make([][]string, 4)
	for p := range accepted {
		producers.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
				id := fmt.Sprint(p, "-", len(accepted[p]))
				if a, err := w.try("POST", "/api/v1/push", items(item("q", "a", id))); err == nil && a.status == 201 {
					accepted[p] = append(accepted[p], id)
				}
			}
		})
	}
	testkit.Eventually(t, testkit.Patience, "spooled messages", func() bool { return w.b.spool.Messages() > 100 })
	cable.plugIn()
	w.drained()
	for path, body := range map[string]string{
		pushUnspooled:         items(item("q", "a", "unspooled")),
		"/api/v1/transaction": `{"operations":[{"type":"push","items":[` + item("q", "a", "transacted") + `]}]}`,
	} {
		testkit.Eventually(t, testkit.Patience, path, func() bool { return w.do("POST", path, body).status < 300 })
	}
	stop()
	producers.Wait()
	w.drained()

	stored := w.all("q", "a")
	for p, want := range accepted {
		got := slices.DeleteFunc(slices.Clone(stored), func(id string) bool { return !strings.HasPrefix(id, fmt.Sprint(p, "-")) })
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("producer %d (-accepted +stored):\n%s", p, d)
		}
	}
}

func TestScheduleTicksDoNotWaitForTheSpool(t *testing.T) {
	t.Parallel()
	m, record := newMint(t), recordFor("q", "1")
	record.Tenant = tenantA
	w, _ := setupWithBlockedDrain(t, m.tenancy, record)
	for subject, status := range map[string]int{"key-1": 503, "schedule": 201} {
		token := m.token(wire.CellClaims{Tenant: tenantA, Access: wire.AccessReadWrite, Subject: subject})
		w.do("POST", pushUnspooled, items(item("q", "a", "tick")), wire.HeaderTenant, tenantA.String(), "Authorization", token).want(t, status)
	}
}

func TestTenantCannotFillTheSpool(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	checkSpoolShares(t, spool.Config{Dir: t.TempDir(), MaxBytes: 1 << 20}, func() {})
}

// checkSpoolShares lets two tenants take all that they can of a spool with about 1 MiB of room. A third must still get in, and
// everything must be stored after the outage.
func checkSpoolShares(t *testing.T, cfg spool.Config, beforeRecovery func()) {
	t.Helper()
	pool, cable := plug(t)
	m := newMint(t)
	w := serveWith(t, pool, Deps{Store: store.New(pool), Spool: openSpool(t, cfg)}, m.tenancy)
	body := items(`{"queue":"q","payload":"` + strings.Repeat("x", 50<<10) + `"}`)
	push := func(tenant uuid.UUID) answer {
		return w.do("POST", "/api/v1/push", body, m.headers(tenant, wire.AccessReadWrite)...)
	}
	cable.pull()
	for i, tenant := range []uuid.UUID{tenantA, tenantB} {
		for range 10 >> i { // half of the free room
			push(tenant).want(t, 201)
		}
		if a := push(tenant).want(t, 503); !strings.Contains(a.body, "its share of the spool") || !strings.Contains(a.body, `"outcome":"none"`) {
			t.Errorf("the refusal is %s", a.body)
		}
	}
	push(uuid.New()).want(t, 201)
	beforeRecovery()
	settled, refused := 16, 2
	headers := m.headers(tenantA, wire.AccessReadWrite)
	load := steady.StartFailing(t, func() error {
		a, err := w.try("POST", "/api/v1/push", body, headers...)
		settled += strings.Count(a.body, `"status":"buffered"`)
		if a.status == 503 && !strings.Contains(a.body, "broker_overloaded") {
			refused++
		}
		return a.check(err, 201, `"queued"`)
	})
	cable.plugIn()
	w.drained()
	load.Finish()
	w.drained()
	if st := w.b.spool.Stats(); int(st.Settled) != settled || int(st.Refused) != refused || st.Quarantined != 0 {
		t.Errorf("counters are %+v, want %d settled and %d refused", st, settled, refused)
	}
	push(tenantA).want(t, 201)
}

func TestFullSpoolDoesNotBlameAWorkingDatabase(t *testing.T) {
	t.Parallel()
	pool := pgtest.Reused(t)
	disk := &blockedSpool{Spool: openSpool(t, spool.Config{Dir: t.TempDir(), MaxBytes: 300})}
	w := serveWith(t, pool, Deps{Store: store.New(pool), Spool: disk}, nil)
	refused := func(cause string) {
		t.Helper()
		a := w.do("POST", "/api/v1/push", items(item("q", "a", strings.Repeat("x", 200)))).want(t, 503)
		if !strings.Contains(a.body, cause+" and the spool is full") {
			t.Errorf("got %s, want %q", a.body, cause)
		}
	}
	w.do("POST", "/api/v1/system/maintenance", `{"enabled":true}`).want(t, 200)
	w.buffered(items(item("q", "a", "1")))
	refused("stopped for maintenance")
	w.do("POST", "/api/v1/system/maintenance", `{"enabled":false}`).want(t, 200)
	refused("still in the spool")
}

// lockedQueue is a database in which pushes to the queue "locked" hit lock_timeout.
type lockedQueue struct {
	Store
	timeouts atomic.Int64
}

func (s *lockedQueue) PushBundle(ctx context.Context, segs []store.Segment) ([]store.PushVerdict, error) {
	if segs[0].Queue != "locked" {
		return s.Store.PushBundle(ctx, segs)
	}
	s.timeouts.Add(1)
	return nil, &pgconn.PgError{Code: "55P03"}
}

func (s *lockedQueue) PushBundleWait(ctx context.Context, segs []store.Segment) ([]store.PushVerdict, error) {
	return s.PushBundle(ctx, segs)
}

func TestLockTimeoutIsSpooledWithoutAnOutage(t *testing.T) {
	t.Parallel()
	pool := pgtest.Reused(t)
	db := &lockedQueue{Store: store.New(pool)}
	w := serveWith(t, pool, Deps{Store: db, Spool: spoolOf(t, t.TempDir())}, nil)
	w.buffered(items(item("locked", "a", "1")))
	testkit.Eventually(t, testkit.Patience, "failed drains", func() bool {
		if w.b.spool.Outage() {
			t.Fatal("the timeout counts as an outage")
		}
		return db.timeouts.Load() > 6
	})
}
