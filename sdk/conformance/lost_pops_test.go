//go:build system

package conformance

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

// Scenarios in which the response to a pop is lost. With a lease of an hour, only a release can deliver a message again.

const releasePath = "/lost-pops"

// pollResponseLost also requires that a release is retried and then sent again, and that it spares the lease of a running handler.
func pollResponseLost(lose fault) func(*session) {
	return func(s *session) {
		s.seed("other", "running")
		var lostID atomic.Value
		s.inject("/pop", always, func(x *exchange, forward func()) {
			id := x.requestHeader.Get(wire.HeaderPopID)
			if s.sdk.Partial && lostID.Load() == id { // Deno and Bun resend the pop, and report only a failure of that request
				lose(x, func() {})
				return
			}
			forward()
			if strings.Contains(x.response, `"lost"`) && lostID.CompareAndSwap(nil, id) {
				lose(x, func() {})
			}
		})
		s.inject(releasePath, 1, unavailable("none"))
		c := s.consume(fields{"concurrency": 2, "leaseMs": hour})
		running := c.expect("running", 1)
		equal(s, "releases without a loss", len(s.requests(releasePath)), 0)

		s.seed("Default", "lost")
		again := c.expect("lost", 1)
		s.awaitRequests(releasePath, 3)
		completeAll([]delivery{again, running})
		s.awaitDepth(0)
		c.stop()
		equal(s, "started handlers", len(c.Events("message")), 2)
	}
}

// degraded responds as a gateway whose broker has failed.
func degraded(x *exchange, _ func()) {
	x.respond(204, "")
	x.header.Set(wire.HeaderDegraded, "upstream")
}

// stopAbortsResponse holds a response with a lease back until the stopping consumer has aborted its poll.
func stopAbortsResponse(s *session) {
	s.seed("Default", "a")
	var leased atomic.Bool
	s.inject("/pop", 1, func(x *exchange, forward func()) {
		forward()
		leased.Store(true)
		hang(x, nil)
	})
	c := s.consume(fields{"leaseMs": hour})
	s.await("the lease", leased.Load)
	c.stop()
	c.wantNoLog()

	next := s.consume(nil)
	next.expect("a", 1).complete()
	next.stop()
}

// releaseRefused blocks the release, as a proxy with a list of paths does. It must not be retried or logged.
func releaseRefused(s *session) {
	s.inject(releasePath, always, func(x *exchange, _ func()) { x.respond(404, "") })
	s.seed("Default", "a")
	s.inject("/pop", 1, loseResponse)
	c := s.consume(fields{"leaseMs": 6000})
	c.expect("a", 2).complete()
	s.awaitDepth(0)
	if got := s.requests(releasePath); len(got) != 1 || got[0].status != 404 {
		s.Fatalf("got the releases %+v, want one with status 404", got)
	}
	c.stop()
	equal(s, "log lines about the release", c.logsWith("404")+c.logsWith("route")+c.logsWith("X-Pop-Id"), 0)
}

func brokerKilledDuringDelivery(s *session) {
	dsn := pgtest.DSN(s.T, migrations.Broker)
	s.killDuringDelivery(s.useCell(dsn), dsn)
}

func upKilledDuringDelivery(s *session) {
	dsn := pgtest.DSN(s.T)
	s.server = startServer(s.T, stack.Options{DSN: dsn})
	s.key, s.client["url"] = s.server.key, s.server.url
	s.killDuringDelivery(s.server.stack.Up, dsn)
}

// killDuringDelivery holds a claim in its database until the process is dead, so that it commits and gets no response.
func (s *session) killDuringDelivery(process *stack.Server, dsn string) {
	db, err := pgx.Connect(s.Context(), dsn)
	if err != nil {
		s.Fatal(err)
	}
	defer db.Close(s.Context())
	exec := func(sql string) {
		if _, err := db.Exec(s.Context(), sql); err != nil {
			s.Fatal(err)
		}
	}
	awaitRow := func(what, sql string) {
		s.await(what, func() (found bool) {
			if err := db.QueryRow(s.Context(), "SELECT EXISTS ("+sql+")").Scan(&found); err != nil {
				s.Fatal(err)
			}
			return found
		})
	}
	s.seed("Default", "a")
	exec(`CREATE FUNCTION public.hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		      PERFORM set_config('client_connection_check_interval', '0', true);
		      WHILE NOT pg_try_advisory_xact_lock_shared(1) LOOP PERFORM pg_sleep(0.01); END LOOP;
		      RETURN NEW;
		  END $$;
		  CREATE TRIGGER hold BEFORE UPDATE ON queen.log_consumers FOR EACH ROW WHEN (NEW.worker_id IS NOT NULL) EXECUTE FUNCTION public.hold();
		  SELECT pg_advisory_lock(1)`)

	c := s.consume(fields{"leaseMs": hour})
	awaitRow("the claim", "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'")
	process.Kill()
	exec("SELECT pg_advisory_unlock(1)")
	awaitRow("the lease", "SELECT FROM queen.log_consumers WHERE worker_id IS NOT NULL")
	stack.StartServers(s.T, process)
	s.Cleanup(process.Kill) // saves its drain delay
	started := time.Now()

	c.expect("a", 1).complete()
	s.Logf("delivered %v after the start", time.Since(started))
	s.awaitDepth(0)
	c.stop()
	equal(s, "started handlers", len(c.Events("message")), 1)
}
