package broker

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

// Only the claim fails here, so the broker itself sees no outage.
func TestPollWhoseLastClaimFailedIsDegraded(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := serve(t, pgtest.New(t, migrations.Broker), nil)
	w.one("q", "1")
	w.ack("completed", "", w.pop("q?wait=true&timeout=20000").Messages...)
	w.one("q", "2")
	w.sql(`CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE io_error; END $$;
		CREATE TRIGGER refuse BEFORE UPDATE ON queen.log_consumers FOR EACH ROW EXECUTE FUNCTION refuse()`)
	h := w.do("GET", "/api/v1/pop/queue/q?wait=true&timeout=1400", "").want(t, 204).header
	if h.Get(wire.HeaderDegraded) != "upstream" || h.Get(wire.HeaderDegradedReason) != string(dbfault.Unavailable) {
		t.Errorf("the poll looks like that of an empty queue: %v", h)
	}
	w.sql("DROP FUNCTION refuse CASCADE")
	w.do("GET", "/api/v1/pop/queue/q?wait=true&timeout=20000", "").want(t, 200)
	if h := w.do("GET", "/api/v1/pop/queue/q?wait=true&timeout=100", "").want(t, 204).header; h.Get(wire.HeaderDegraded) != "" {
		t.Errorf("an empty poll is degraded: %v", h)
	}
}

func TestRefusedConnectionsAreNoOutage(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, server, _ := beside(t, 16, func(s *store.Store) Deps { return Deps{Store: s} })
	server.Exec("ALTER SYSTEM SET max_connections = 3")
	server.Exec("ALTER SYSTEM SET superuser_reserved_connections = 0")
	server.Stop()
	server.Start()
	w.pool.Reset()
	testkit.Eventually(t, testkit.Patience, "recovery", func() bool { return w.one("first", "1").Status != "buffered" && !w.b.databaseLost() })

	var clients sync.WaitGroup
	for c := range 24 {
		clients.Go(func() {
			queue := fmt.Sprint("q", c)
			for i := range 4 {
				if r := w.one(queue, fmt.Sprint(i)); r.Status != "queued" {
					t.Errorf("push: %+v", r)
				}
				if r := w.ack("completed", "", w.pop(queue+"?wait=true&timeout=20000").Messages...); !r[0].Success {
					t.Errorf("ack: %+v", r)
				}
				if problem, _ := w.b.DatabaseProblem(); problem != "" {
					t.Error(problem)
				}
			}
		})
	}
	clients.Wait()
	if s := w.pool.Stat(); s.IdleConns()+s.AcquiredConns() > 3 {
		t.Error("the connection limit did not apply")
	}
}

// Slow commits can occupy the whole pool.
func TestBusyPoolIsNoOutage(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, _, _ := beside(t, 2, unprobed)
	for range 2 {
		conn, err := w.pool.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Release()
	}
	w.do("GET", "/readyz", "").want(t, 200)
	if problem, inService := w.b.DatabaseProblem(); problem != "" || !inService {
		t.Errorf("problem %q, in service %v", problem, inService)
	}
}

func TestARefusedLoginIsAnOutageThatOnlyOperatorsCanName(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, server, _ := beside(t, 4, func(s *store.Store) Deps { return Deps{Store: s} })
	w.one("q", "1")
	running := w.pop("q?wait=true&timeout=20000")
	server.Exec(`ALTER ROLE postgres NOLOGIN; COMMIT;
		SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE datname = 'postgres' AND pid <> pg_backend_pid()`)
	testkit.Eventually(t, testkit.Patience, "the cause", func() bool {
		problem, _ := w.b.DatabaseProblem()
		return problem == string(dbfault.LoginRefused) && !w.b.dbHealth.Available()
	})
	w.buffered(items(item("q", "p", "2")))
	for _, a := range []answer{w.do("POST", "/api/v1/lease/"+running.LeaseID+"/extend", "{}"), w.do("GET", "/health", ""), w.do("GET", "/readyz", "")} {
		if text := fmt.Sprint(a.header, a.body); a.status != 503 || !strings.Contains(text, string(dbfault.Unavailable)) || strings.Contains(text, "login") {
			t.Errorf("got %d %s, want an outage without details", a.status, text)
		}
	}
}

// A batch from the spool ends with its slowest write. Its other writes may have succeeded long before the outage.
func TestDrainedMessagesDoNotHideAnOutage(t *testing.T) {
	t.Parallel()
	pool := pgtest.Reused(t)
	db := &observedStore{Store: store.New(pool)}
	var down atomic.Bool
	ping := func(context.Context) error {
		if down.Load() {
			return context.DeadlineExceeded
		}
		return nil
	}
	w := serveWith(t, pool, Deps{Store: db, Mesh: noPeers{}, Ping: ping, Spool: openSpool(t, spool.Config{Dir: t.TempDir()})}, nil)
	duringDrain := func() error {
		down.Store(true)
		_ = w.b.dbHealth.Check(0)
		return nil
	}
	db.beforePush.Store(new(func() error {
		db.beforePush.Store(&duringDrain)
		return &wire.Error{Code: wire.DatabaseUnavailable}
	}))
	w.buffered(items(item("q", "p", "1")))
	w.drained()
	w.do("GET", "/health", "").want(t, 503)
	w.do("GET", "/readyz", "").want(t, 503)

	down.Store(false)
	testkit.Eventually(t, testkit.Patience, "recovery", func() bool { return w.do("GET", "/health", "").status == 200 })
}

// A completion and a failure take one commit each, and the outage begins between them.
func TestAnOutageDoesNotDenyAnAckThatHasCommitted(t *testing.T) {
	t.Parallel()
	w, _ := observe(t)
	var acks []string
	for _, status := range []string{"completed", "failed"} {
		w.push(items(item("q", status, status)))
		m := w.job("")
		acks = append(acks, fmt.Sprintf(`{"transactionId":%q,"partitionId":%q,"leaseId":%q,"status":%[1]q}`, status, m.PartitionID, m.LeaseID))
	}
	if _, err := w.pool.Exec(t.Context(), `
		CREATE FUNCTION public.outage() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE read_only_sql_transaction; END';
		CREATE TRIGGER outage BEFORE UPDATE ON queen.log_consumers FOR EACH ROW WHEN (NEW.batch_retry_count > 0) EXECUTE FUNCTION public.outage()`); err != nil {
		t.Fatal(err)
	}
	a := w.do("POST", "/api/v1/ack/batch", `{"acknowledgments":[`+strings.Join(acks, ",")+`]}`).want(t, 200)
	if got := decode[[]struct{ Success bool }](t, a); !got[0].Success || got[1].Success || !strings.Contains(a.body, `"outcome":"none"`) {
		t.Errorf("got %s, want a confirmed completion and an undecided failure", a.body)
	}
}
