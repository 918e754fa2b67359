package broker

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/broker/internal/spooling"
	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func (w *world) wantStored(queue, partition string, txns ...string) {
	w.t.Helper()
	if d := cmp.Diff(txns, w.all(queue, partition)); d != "" {
		w.t.Errorf("%s/%s (-want +got):\n%s", queue, partition, d)
	}
}

func recordFor(queue, txn string) *spooling.Record {
	return &spooling.Record{Accepted: time.Now(), Tenant: DefaultTenant, Pair: store.Pair{Queue: queue, Partition: "a"}, TransactionID: txn, Payload: []byte(`1`)}
}

// spoolOf returns a spool in dir that holds the records.
func spoolOf(t *testing.T, dir string, records ...*spooling.Record) *spool.Spool {
	t.Helper()
	disk := openSpool(t, spool.Config{Dir: dir})
	for _, r := range records {
		if err := disk.Append(r.Encode(nil)); err != nil {
			t.Fatal(err)
		}
	}
	return disk
}

func TestReadOnlyDatabaseIsAnOutage(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, server, _ := beside(t, 4, func(s *store.Store) Deps { return Deps{Store: s} })
	w.push(items(item("q", "a", "1")))
	server.Set("default_transaction_read_only", "on")
	w.buffered(items(item("q", "a", "2")))
	w.do("GET", "/api/v1/pop/queue/q", "").want(t, 503)
	testkit.Eventually(w.t, testkit.Patience, "not ready", func() bool { return w.do("GET", "/readyz", "").status == 503 })

	server.Stop()
	w.buffered(items(item("q", "a", "3"), item("new", "a", "4")))
	server.Start()
	if err := w.b.deps.Ping(t.Context()); err == nil {
		t.Error("a database that came back read-only counts as available")
	}
	server.Set("default_transaction_read_only", "off")
	w.drained()
	testkit.Eventually(w.t, testkit.Patience, "recovery", func() bool { return !w.b.databaseLost() })
	w.wantStored("q", "a", "1", "2", "3")
	w.wantStored("new", "a", "4")
}

func TestDatabaseErrorsKeepMessagesInTheSpool(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, table := range []string{"log_partitions", "log_segments"} {
		t.Run(table, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t, migrations.Broker)
			// Each attempt fails with the next error: read-only, permission denied, missing table, sequence exhausted,
			// transaction id wraparound, corruption, a constraint, and then one of a trigger.
			_, err := pool.Exec(t.Context(), `CREATE SEQUENCE attempts;
				CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
					RAISE USING ERRCODE = ('{25006,42501,42P01,2200H,54000,XX001,23514,P0001}'::text[])[least(nextval('public.attempts'), 8)];
				END $$;
				CREATE TRIGGER refuse BEFORE INSERT ON queen.`+table+` EXECUTE FUNCTION refuse()`)
			if err != nil {
				t.Fatal(err)
			}
			disk := spoolOf(t, t.TempDir(), recordFor("q", "1"), recordFor("q", "2"))
			w := serveWith(t, pool, Deps{Store: store.New(pool), Spool: disk}, nil)
			testkit.Eventually(w.t, testkit.Patience, "every error", func() (done bool) {
				w.b.spool.Wake()
				return pool.QueryRow(t.Context(), "SELECT last_value > 8 FROM attempts").Scan(&done) == nil && done
			})
			w.stop()
			// A message marked as possibly stored would be dropped if its id was in use before.
			batch, err := disk.Next(10, 1<<20)
			if err != nil || batch == nil || len(batch.Records) != 2 || batch.Records[0].Unsure {
				t.Fatalf("the spool has %+v, %v", batch, err)
			}
			batch.SettleSome(nil, false)

			if _, err := pool.Exec(t.Context(), "DROP FUNCTION refuse CASCADE"); err != nil {
				t.Fatal(err)
			}
			w = serveWith(t, pool, Deps{Store: store.New(pool), Spool: disk}, nil)
			w.drained()
			w.wantStored("q", "a", "1", "2")
		})
	}
}

// A message that may be stored already is stored in its place however old it is, unless the database still has its id.
func TestOldUnknownOutcomeIsStoredInOrder(t *testing.T) {
	t.Parallel()
	pool := pgtest.Reused(t)
	w := serve(t, pool, nil)
	w.do("POST", "/api/v1/configure", `{"queue":"q","options":{"dedupWindowSeconds":60}}`).want(t, 200)
	w.push(items(item("q", "a", "stored")))
	w.sql("UPDATE queen.log_txns SET created_at = created_at - interval '2 hours'")
	stored, lost := recordFor("q", "stored"), recordFor("q", "lost")
	for _, r := range []*spooling.Record{stored, lost} {
		r.Unsure = true
		r.Accepted = time.Now().Add(-2 * time.Hour)
	}
	disk := spoolOf(t, t.TempDir(), stored, lost, recordFor("q", "later"))
	w = serveWith(t, pool, Deps{Store: store.New(pool), Spool: disk}, nil)
	w.drained()
	w.wantStored("q", "a", "stored", "lost", "later")
	if n := disk.Stats().Quarantined; n != 0 {
		t.Errorf("%d messages are in quarantine", n)
	}
}

func TestMissingKeyKeepsMessagesInTheSpool(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool, dir := pgtest.Reused(t), t.TempDir()
	withKey := func(c *Config) { c.Encryption = ringOf(t) }
	w := serve(t, pool, withKey)
	w.do("POST", "/api/v1/configure", `{"queue":"secret","options":{"encryptionEnabled":true}}`).want(t, 200)
	w.do("POST", "/api/v1/configure", `{"queue":"other","options":{"dedupWindowSeconds":0,"encryptionEnabled":false}}`).want(t, 200)
	sealed := recordFor("q", "1")
	if err := w.b.spool.Encrypt(sealed); err != nil {
		t.Fatal(err)
	}
	disk := spoolOf(t, dir, sealed, recordFor("other", "x"), recordFor("q", "2"), recordFor("secret", "s"), recordFor("nul\x00", "bad"))
	w = serveWith(t, pool, Deps{Store: store.New(pool), Spool: disk}, nil)
	testkit.Eventually(w.t, testkit.Patience, "the messages that need no key", func() bool { return disk.Stats().Settled == 2 })
	load := w.keepPushing()
	load.Between(func() {
		w.stop()
		if err := disk.Close(); err != nil || disk.Stats().Quarantined != 1 {
			t.Fatalf("%+v, %v", disk.Stats(), err)
		}

		w = serveWith(t, pool, Deps{Store: store.New(pool), Spool: spoolOf(t, dir)}, withKey)
		load.target = w
	})
	w.drained()
	load.wantAllStored()
	w.wantStored("q", "a", "1", "2")
	w.wantStored("secret", "a", "s")
	w.wantStored("other", "a", "x")
}

func TestRunningBrokerReplaysQuarantine(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, _, dir := setupWithSpool(t, func(c *Config) { c.Encryption = ringOf(t) })
	w.do("POST", "/api/v1/configure", `{"queue":"q","options":{"dedupWindowSeconds":0}}`).want(t, 200)
	w.push(items(item("q", "a", "stored")))
	stored, old := recordFor("q", "stored"), recordFor("q", "old")
	stored.Unsure, old.Unsure, old.Accepted = true, true, time.Now().Add(-48*time.Hour)
	for _, r := range []*spooling.Record{stored, old, recordFor("q", "plain")} {
		if err := errors.Join(w.b.spool.Encrypt(r), w.b.deps.Spool.Quarantine(r.Encode(nil), "test")); err != nil {
			t.Fatal(err)
		}
	}
	load := w.keepPushing()
	var ids []string
	err := spool.EachQuarantined(dir, func(e spool.Entry) error { ids = append(ids, e.ID); return nil })
	// Asking twice stores nothing twice.
	if err := errors.Join(err, spool.RequestReplay(dir, ids), spool.RequestReplay(dir, ids)); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(w.t, testkit.Patience, "an empty quarantine", func() bool {
		left, err := os.ReadDir(filepath.Join(dir, "quarantine"))
		return err == nil && len(left) == 0
	})
	w.drained()
	load.wantAllStored()
	w.wantStored("q", "a", "stored", "old", "plain")
}

func TestPopIsUnavailableOnceAPushWasBuffered(t *testing.T) {
	t.Parallel()
	pool, cable := plug(t)
	deps := unprobed(store.New(pool))
	deps.Spool = spoolOf(t, t.TempDir())
	w := serveWith(t, pool, deps, nil)
	w.push(items(item("q", "a", "1")))
	const pop = "/api/v1/pop/queue/q?autoAck=true"
	w.do("GET", pop, "").want(t, 200)
	w.do("GET", pop, "").want(t, 204)
	cable.pull()
	w.buffered(items(item("q", "a", "2")))
	w.do("GET", pop, "").want(t, 503)
}
