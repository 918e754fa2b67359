package schedule

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// world is a Service on a control database whose clock is fixed. It implements Gateway.
type world struct {
	*Service
	t        *testing.T
	clusters map[uuid.UUID]*plans.Cluster
	respond  func(*plans.Cluster) *wire.Error // nil: every push succeeds
	downCell string

	mu     sync.Mutex
	pushed []string // ids, refused ones included
}

func newWorld(t *testing.T) *world {
	pool, err := pgxpool.New(t.Context(), pgtest.DSN(t, migrations.Gateway))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	w := &world{t: t, clusters: map[uuid.UUID]*plans.Cluster{}}
	w.useKeys(pool, "first")
	w.setClock("00:00:30")
	w.exec("SELECT queengate.create_cell('local', 'http://127.0.0.1:1'), queengate.create_tenant('acme', 'acme')")
	return w
}

func (w *world) useKeys(pool *pgxpool.Pool, keys ...string) {
	var secrets [][]byte
	for _, key := range keys {
		secrets = append(secrets, []byte(key))
	}
	var err error
	if w.Service, err = New(slog.New(slog.DiscardHandler), pool, secrets); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) exec(sql string, args ...any) {
	w.t.Helper()
	if _, err := w.pool.Exec(w.t.Context(), sql, args...); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) setClock(clock string) {
	w.exec("CREATE OR REPLACE FUNCTION queengate.schedule_clock() RETURNS timestamptz LANGUAGE sql STABLE RETURN timestamptz '2027-01-01 " + clock + "Z'")
}

// addCluster creates a cluster with n schedules that tick every minute, named after it. Its cell is only a label.
func (w *world) addCluster(slug, cell string, n int) *plans.Cluster {
	c := &plans.Cluster{Slug: slug, Cell: cell}
	if err := w.pool.QueryRow(w.t.Context(), "SELECT queengate.create_cluster(id, $1, 'free', 'local') FROM queengate.tenants", slug).Scan(&c.ID); err != nil {
		w.t.Fatal(err)
	}
	w.clusters[c.ID] = c
	for i := range n {
		w.put(c, fmt.Sprint(slug, i), "* * * * *")
	}
	return c
}

func (w *world) put(c *plans.Cluster, name, cron string) {
	w.t.Helper()
	if _, _, err := w.Put(c, name, wire.ScheduleConfig{Queue: "q", Partition: "p", Cron: cron, Timezone: "UTC", Payload: []byte(`"secret"`)}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) Cluster(id uuid.UUID) *plans.Cluster { return w.clusters[id] }

func (w *world) CellDown(cell string) bool { return cell == w.downCell }

func (w *world) Stored(context.Context, *plans.Cluster, Tick) (bool, error) { return false, nil }

func (w *world) Push(c *plans.Cluster, t Tick) *wire.Error {
	w.mu.Lock()
	w.pushed = append(w.pushed, t.TransactionID)
	w.mu.Unlock()
	if w.respond == nil {
		return nil
	}
	return w.respond(c)
}

func (w *world) attempts() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.pushed)
}

// polled returns the backlog of a gateway that has just polled.
func (w *world) polled() *backlog {
	l := newBacklog()
	if err := w.poll(w.t.Context(), w, l); err != nil {
		w.t.Fatal(err)
	}
	return l
}

// pushClaimed runs the batches of one claim, and reports whether there were any.
func (w *world) pushClaimed(l *backlog) bool {
	batches, err := w.claim(w.t.Context(), l)
	if err != nil {
		w.t.Fatal(err)
	}
	for _, b := range batches {
		b.more = w.runBatch(w.t.Context(), w, b)
		l.finish(b)
	}
	return len(batches) > 0
}

// step runs the schedule a0 at a time, and checks the tick that it tries ("": none) and the last result.
func (w *world) step(c *plans.Cluster, clock, tick, status string) {
	w.t.Helper()
	w.setClock(clock)
	w.pushed = nil
	w.pushClaimed(w.polled())
	var want []string
	if tick != "" {
		want = []string{"schedule:a0:2027-01-01T" + tick + ":00Z"}
	}
	s, err := w.Get(c.ID, "a0", false)
	if err != nil || !slices.Equal(w.pushed, want) || s.LastResult.Status != status {
		w.t.Fatalf("at %s: pushed %v with the result %+v (%v), want %v and %s", clock, w.pushed, s.LastResult, err, want, status)
	}
}

func TestTicksAreRetriedSkippedAndCaughtUp(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	c := w.addCluster("a", "local", 1)
	refuse := func(e *wire.Error) { w.respond = func(*plans.Cluster) *wire.Error { return e } }
	w.step(c, "00:01:00", "00:01", "pushed")
	w.step(c, "00:01:59", "", "pushed")
	w.step(c, "05:07:10", "05:07", "pushed") // after an outage

	refuse(&wire.Error{Code: wire.RateLimited, RetryAfter: 5 * time.Second})
	w.step(c, "05:08:00", "05:08", "retrying")
	w.step(c, "05:08:04", "", "retrying")
	refuse(&wire.Error{Code: wire.BrokerUnavailable})
	w.step(c, "05:08:05", "05:08", "retrying")
	refuse(&wire.Error{Code: wire.StorageQuotaExceeded})
	w.step(c, "05:09:00", "05:09", "skipped")
	refuse(nil)
	w.step(c, "05:09:30", "", "skipped")

	w.setClock("05:10:01")
	w.put(c, "a0", "* * * * *") // declared again while its tick is due
	w.step(c, "05:10:01", "05:10", "pushed")
	w.put(c, "a0", "*/5 * * * *")
	w.step(c, "05:11:00", "", "pushed")

	for _, paused := range []bool{true, false} {
		if _, err := w.SetPaused(c.ID, "a0", paused); err != nil {
			t.Fatal(err)
		}
		w.step(c, "05:21:00", "", "pushed")
	}
	w.step(c, "05:25:00", "05:25", "pushed")
	w.wantStored("dropped_ticks", "307") // 305 in the outage, 05:08 and 05:09, and none in the pause
}

// wantStored checks a column of the only schedule.
func (w *world) wantStored(column, want string) {
	w.t.Helper()
	var got string
	if err := w.pool.QueryRow(w.t.Context(), "SELECT "+column+"::text FROM queengate.schedules").Scan(&got); err != nil || got != want {
		w.t.Errorf("%s is %q (%v), want %q", column, got, err, want)
	}
}

func TestATickFromOtherZoneRulesIsNotRepeated(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	c := w.addCluster("a", "local", 0)
	w.put(c, "a0", "*/60 9 * * *")
	w.wantStored("cron", "0 9 * * *")
	w.wantStored("next_local", "2027-01-01T09:00:00Z UTC")
	for _, saved := range []struct{ tick, local string }{
		{"07:00", "2027-01-01T09:00:00+02:00 UTC"},
		// A gateway of 0.4.0 has created the row, advanced it, or changed its zone.
		{"08:00", ""},
		{"08:00", "2026-12-31T09:00:00Z UTC"},
		{"08:00", "2027-01-01T03:00:00-05:00 America/New_York"},
	} {
		w.exec("UPDATE queengate.schedules SET next_tick = $1, due_at = $1, next_local = $2", instant(t, "2027-01-01 "+saved.tick), saved.local)
		w.put(c, "a0", "*/60 9 * * *")
		w.respond = func(*plans.Cluster) *wire.Error { return &wire.Error{Code: wire.RateLimited} }
		w.step(c, saved.tick+":00", saved.tick, "retrying")
		w.respond = nil
		w.step(c, saved.tick+":30", saved.tick, "pushed")
		w.step(c, "09:00:00", "", "pushed")
		w.wantStored("next_local", "2027-01-02T09:00:00Z UTC")
	}
	w.wantStored("dropped_ticks", "0")
}

func TestClustersTakeTurnsAndAHungCellDelaysNoOther(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const large = 2 * batchSize
	for i := range batchesPerCell {
		w.addCluster(fmt.Sprint("large", i), "slow", large)
	}
	w.setClock("00:01:30") // so the others are due later
	w.addCluster("small", "slow", 1)
	w.addCluster("elsewhere", "other", 1)
	// Pushes to the slow cell hang. Those of its first cluster can be released one by one.
	first, others := make(chan struct{}), make(chan struct{})
	open := sync.OnceFunc(func() { close(first); close(others) })
	w.respond = func(c *plans.Cluster) *wire.Error {
		if c.Slug == "large0" {
			<-first
		} else if c.Cell == "slow" {
			<-others
		}
		return nil
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer func() { open(); cancel(); running.Wait() }()
	running.Go(func() { _ = w.Run(ctx, w) }) // never fails
	await := func(what string, n int) {
		t.Helper()
		testkit.Eventually(t, time.Minute, what, func() bool { return len(w.attempts()) >= n })
		if got := len(w.attempts()); got != n {
			t.Fatalf("%s: %d pushes, want %d", what, got, n)
		}
	}
	await("the slow cell to be full", batchesPerCell*batchSize)
	w.exec("UPDATE queengate.schedules SET due_at = '2027-01-01 00:01Z', next_tick = '2027-01-01 00:01Z' WHERE name IN ('small0', 'elsewhere0')")
	await("the other cell's tick", batchesPerCell*batchSize+1)

	for range batchSize {
		first <- struct{}{}
	}
	testkit.Eventually(t, time.Minute, "the small cluster to get a turn while the large ones have ticks left", func() bool {
		return slices.Contains(w.attempts(), "schedule:small0:2027-01-01T00:01:00Z")
	})
	open()
	await("all ticks", batchesPerCell*large+2)
}

func TestPayloadsAreEncryptedAndFollowAKeyRotation(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	c := w.addCluster("a", "local", 1)
	var stored []byte
	if err := w.pool.QueryRow(t.Context(), "SELECT payload FROM queengate.schedules").Scan(&stored); err != nil || bytes.Contains(stored, []byte("secret")) {
		t.Fatalf("stored %q, %v", stored, err)
	}
	// A page of rows that no key decrypts must not end the rotation.
	w.exec(`INSERT INTO queengate.schedules (cluster_id, name, queue, partition, cron, timezone, payload, key_id)
		SELECT cluster_id, n, queue, partition, cron, timezone, payload, key_id FROM queengate.schedules, generate_series(1, $1) n`, reencryptPage)

	w.useKeys(w.pool.Pool, "second")
	w.step(c, "00:01:00", "", "retrying")
	w.useKeys(w.pool.Pool, "second", "first")
	w.reencrypt(t.Context())
	w.useKeys(w.pool.Pool, "second")
	w.step(c, "00:01:30", "00:01", "pushed")
	if s, err := w.Get(c.ID, "a0", true); err != nil || string(s.Payload) != `"secret"` {
		t.Errorf("got %s, %v", s.Payload, err)
	}
}

func TestConcurrentRequestsCannotExceedTheLimit(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	c := w.addCluster("a", "local", 0)
	c.Limits.MaxSchedules = new(int64(5))
	config := wire.ScheduleConfig{Queue: "q", Cron: "* * * * *", Timezone: "UTC", Payload: []byte("1")}
	var putting sync.WaitGroup
	for i := range 20 {
		putting.Go(func() {
			if _, _, err := w.Put(c, fmt.Sprint(i), config); err != nil && wire.AsError(err).Code != wire.QuotaExceeded {
				t.Error(err)
			}
		})
	}
	putting.Wait()
	page, err := w.List(c.ID, "", 100, false)
	if err != nil || len(page.Schedules) != 5 {
		t.Fatalf("got %d schedules, %v", len(page.Schedules), err)
	}
	w.put(c, page.Schedules[0].Name, "0 * * * *") // replacing needs no room

	c.Limits.Modes = map[string]plans.Mode{plans.LimitSchedules: plans.Shadow}
	if _, shadowed, err := w.Put(c, "more", config); err != nil || !shadowed {
		t.Errorf("in shadow mode: shadowed %t, %v", shadowed, err)
	}
	w.exec(`INSERT INTO queengate.schedules (cluster_id, name, queue, partition, cron, timezone, payload, key_id)
		SELECT $1, 'filler' || n, '', '', '', '', '', 0 FROM generate_series(7, $2) n`, c.ID, maxPerCluster)
	if _, _, err := w.Put(c, "too many", config); err == nil || wire.AsError(err).Limit.Limit != maxPerCluster {
		t.Errorf("beyond the fixed limit: %v", err)
	}
}
