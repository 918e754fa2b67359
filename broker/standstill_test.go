package broker

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

// unprobed returns the deps of a broker that reads no change feed, so only the test checks the database's health.
func unprobed(s *store.Store) Deps { return Deps{Store: s, Mesh: emptyMesh{}} }

// beside returns a broker with a spool, on a database server of its own that can be stopped. sent counts its sessions'
// writes.
func beside(t *testing.T, maxConn int32, on func(*store.Store) Deps) (w *world, server *pgtest.Server, sent *atomic.Int64) {
	t.Helper()
	server, sent = pgtest.NewServer(t, nil), new(atomic.Int64)
	at, err := pgx.ParseConfig(server.DSN())
	if err != nil {
		t.Fatal(err)
	}
	if err := migrations.Apply(t.Context(), at, migrations.Broker); err != nil {
		t.Fatal(err)
	}
	watch := new(pg.Watch)
	cfg, err := pg.Parse(pg.Config{DSN: server.DSN(), MaxConn: maxConn, Watch: watch})
	if err != nil {
		t.Fatal(err)
	}
	dial := cfg.ConnConfig.DialFunc
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		return &metered{conn, sent}, err
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	t.Cleanup(watch.Close)
	deps := on(store.New(pool))
	deps.Ping, deps.Cut, deps.Fault, deps.Spool = watch.Ping, watch.Cut, watch.Fault, openSpool(t, spool.Config{Dir: t.TempDir()})
	w = serveWith(t, pool, deps, nil)
	w.client.Timeout = 4 * testkit.Patience
	return w, server, sent
}

// metered counts the writes of a connection.
type metered struct {
	net.Conn
	writes *atomic.Int64
}

func (c *metered) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.writes.Add(1)
	return n, err
}

// Statements in flight are aborted when the database is found to hang, and each request reports the truth. A push is
// spooled and later stored once, with or without a dedup window. An autoAck pop and an ack report an unknown outcome. A
// poll keeps waiting. The database hangs until all have ended, so the test would block without the abort.
func TestStatementsAreAbortedWhenTheDatabaseHangs(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, server, sent := beside(t, 8, unprobed)
	w.do("POST", "/api/v1/configure", `{"queue":"plain","options":{"dedupWindowSeconds":0}}`).want(t, 200)
	w.push(items(item("plain", "a", "1"), item("q", "a", "1"), item("acked", "a", "1"), item("taken", "a", "1"), item("awaited", "a", "1")))
	leased := w.pop("acked?wait=true&timeout=20000")
	for _, queue := range []string{"taken?autoAck=true", "awaited?autoAck=true"} { // prepares the ready sets
		if got := w.pop(queue + "&wait=true&timeout=20000"); len(got.Messages) != 1 {
			t.Fatalf("%s: %+v", queue, got)
		}
	}
	w.push(items(item("taken", "a", "2"), item("awaited", "a", "2")))
	testkit.Eventually(w.t, testkit.Patience, "nobody asks the database", func() bool { return w.pool.Stat().AcquiredConns() == 0 })

	server.Freeze()
	send := func(method, path, body string) <-chan answer {
		before := sent.Load()
		c := make(chan answer, 1)
		go func() {
			a, err := w.try(method, path, body)
			if err != nil {
				t.Error(err)
			}
			c <- a
		}()
		testkit.Eventually(w.t, testkit.Patience, path+" is in flight", func() bool { return sent.Load() > before })
		return c
	}
	push := send("POST", "/api/v1/push", items(item("plain", "a", "2"), item("q", "a", "2")))
	ack := send("POST", "/api/v1/ack", fmt.Sprintf(`{"transactionId":"1","partitionId":%q,"leaseId":%q}`, leased.Messages[0].PartitionID, leased.LeaseID))
	taken := send("GET", "/api/v1/pop/queue/taken?autoAck=true&wait=true&timeout=90000", "")
	awaited := send("GET", "/api/v1/pop/queue/awaited?wait=true&timeout=90000", "")
	testkit.Eventually(w.t, testkit.Patience, "the broker to know", func() bool { return w.do("GET", "/readyz", "").status == 503 })

	for _, r := range decode[[]pushed](t, (<-push).want(t, 201)) {
		if r.Status != "buffered" {
			t.Errorf("the push in flight: %+v, want buffered", r)
		}
	}
	for name, c := range map[string]<-chan answer{"ack": ack, "pop that acknowledges by itself": taken} {
		if a := <-c; a.status != 503 || !strings.Contains(a.body, `"outcome":"unknown"`) || a.header.Get("Retry-After") == "" {
			t.Errorf("%s in flight: %d %s, want 503 with outcome unknown", name, a.status, a.body)
		}
	}
	// From now on requests fail immediately, with the outcome none.
	for name, a := range map[string]answer{
		"ack": w.do("POST", "/api/v1/ack", fmt.Sprintf(`{"transactionId":"1","partitionId":%q,"leaseId":%q}`, leased.Messages[0].PartitionID, leased.LeaseID)),
		"pop": w.do("GET", "/api/v1/pop/queue/q?autoAck=true", ""),
	} {
		if a.status != 503 || !strings.Contains(a.body, `"outcome":"none"`) {
			t.Errorf("%s of later: %d %s, want 503 with outcome none", name, a.status, a.body)
		}
	}
	w.buffered(items(item("plain", "a", "3"), item("q", "a", "3")))

	server.Thaw()
	testkit.Eventually(w.t, testkit.Patience, "the database is available again", func() bool { return w.do("GET", "/readyz", "").status == 200 })
	w.drained()
	for _, queue := range []string{"plain", "q"} {
		if d := cmp.Diff([]string{"1", "2", "3"}, w.all(queue, "a")); d != "" {
			t.Errorf("%s: %s", queue, d)
		}
	}
	w.push(items(item("awaited", "b", "3"))) // a claim whose response was lost may have leased the earlier messages
	if got := decode[popped](t, (<-awaited).want(t, 200)); len(got.Messages) == 0 {
		t.Error("the poll came back with nothing")
	}
}

// A broker detects the hang by itself, whichever of its statements is waiting.
func TestHungDatabaseIsDetectedWithoutProbes(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, server, _ := beside(t, 8, func(s *store.Store) Deps { return Deps{Store: s} })
	w.one("q", "1")
	server.Freeze()
	if r := w.one("q", "2"); r.Status != "buffered" {
		t.Errorf("the push in flight: %+v, want buffered", r)
	}
	server.Thaw()
	w.drained()
	if d := cmp.Diff([]string{"1", "2"}, w.all("q", "Default")); d != "" {
		t.Error(d)
	}
}

// lingerCounter counts how often broken sessions were found still running.
type lingerCounter struct {
	Store
	found atomic.Int64
}

func (s *lingerCounter) Lingering(ctx context.Context) (int, error) {
	n, err := s.Store.Lingering(ctx)
	if n > 0 {
		s.found.Add(1)
	}
	return n, err
}

// The server may execute a push long after the broker has lost its session. Without a dedup window, that would duplicate
// what the drain has stored meanwhile.
func TestTheDrainWaitsForALostSessionThatMayStillStore(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	db := new(lingerCounter)
	w, server, sent := beside(t, 1, func(s *store.Store) Deps {
		db.Store = s
		return Deps{Store: db, Mesh: emptyMesh{}}
	})
	w.do("POST", "/api/v1/configure", `{"queue":"q","options":{"dedupWindowSeconds":0}}`).want(t, 200)
	w.push(items(item("q", "a", "1")))
	w.push(items(item("q", "a", "2"))) // the statement is prepared: a push is one message now

	var pid int
	var line net.Conn
	if err := w.pool.AcquireFunc(t.Context(), func(c *pgxpool.Conn) error {
		pid, line = int(c.Conn().PgConn().PID()), c.Conn().PgConn().Conn()
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	stop := func(sig syscall.Signal) {
		if err := syscall.Kill(pid, sig); err != nil {
			t.Fatal(err)
		}
	}
	stop(syscall.SIGSTOP)
	before := sent.Load()
	lost := make(chan []pushed, 1)
	go func() { lost <- w.push(items(item("q", "a", "3"))) }()
	testkit.Eventually(w.t, testkit.Patience, "the push is in flight", func() bool { return sent.Load() > before })
	if err := line.Close(); err != nil {
		t.Fatal(err)
	}
	if r := <-lost; r[0].Status != "buffered" {
		t.Errorf("the push whose answer was lost: %+v, want buffered", r)
	}
	testkit.Eventually(w.t, testkit.Patience, "the drain to have seen that the session lingers, or to have passed it", func() bool {
		return db.found.Load() > 1 || w.b.deps.Spool.Empty()
	})
	stop(syscall.SIGCONT)
	testkit.Eventually(w.t, testkit.Patience, "the session to end", func() bool {
		return server.Ask("SELECT count(*)::text FROM pg_stat_activity WHERE pid = "+strconv.Itoa(pid)) == "0"
	})
	w.drained()
	if d := cmp.Diff([]string{"1", "2", "3"}, w.all("q", "a")); d != "" {
		t.Error(d)
	}
}
