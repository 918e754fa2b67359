//go:build long

package engine_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/engine"
	"github.com/queengate/queengate/internal/pg/embedpg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// producer is an engine with a spool, whose database address different servers take in turn.
type producer struct {
	*engine.Engine
	t        *testing.T
	cfg      engine.Config
	server   *pgtest.Server
	accepted int
}

func newProducer(t *testing.T, server *pgtest.Server) *producer {
	cfg := engine.Config{DSN: fmt.Sprintf("host=127.0.0.1 port=%d user=postgres", server.Port), SpoolDir: t.TempDir()}
	p := &producer{Engine: start(t, cfg), t: t, cfg: cfg, server: server}
	p.pushUntil("queued")
	return p
}

func (p *producer) giveAddressTo(next *pgtest.Server) {
	p.server.Stop()
	next.Stop()
	next.Port, p.server = p.server.Port, next
	next.Start()
}

func (p *producer) pushUntil(status string) {
	p.t.Helper()
	testkit.Eventually(p.t, testkit.Patience, "a push to be "+status, func() bool {
		got, err := p.Client().WithSpool().Push(p.t.Context(), client.Item{Queue: "q", TransactionID: strconv.Itoa(p.accepted)})
		if err != nil {
			return false
		}
		p.accepted++
		return fmt.Sprint(got[0].Status) == status
	})
}

func (p *producer) awaitStored(want int) {
	p.t.Helper()
	testkit.Eventually(p.t, testkit.Patience, fmt.Sprint(want, " stored messages"), func() bool {
		return p.server.Ask("SELECT coalesce(sum(last_offset + 1), 0)::text FROM queen.log_partitions") == strconv.Itoa(want)
	})
}

func TestPushesWaitInTheSpoolWhileAnotherDatabaseHasTheAddress(t *testing.T) {
	own, other := pgtest.NewServer(t, nil), pgtest.NewServer(t, nil)
	must(0, start(t, engine.Config{DSN: other.DSN()}).Close())
	p := newProducer(t, own)
	refusesLogin := pgtest.NewServer(t, map[string]string{"pg_hba.conf": "local all all trust\n"})
	for _, server := range []*pgtest.Server{refusesLogin, other} {
		p.giveAddressTo(server)
		p.pushUntil("buffered")
		if _, err := p.Client().Groups(t.Context()); err == nil {
			t.Fatal("the engine reads the other database")
		}
		p.pushUntil("buffered")
	}
	p.awaitStored(0)
	p.giveAddressTo(own)
	p.pushUntil("queued")
	p.awaitStored(p.accepted)

	// With an empty spool, a restart is enough to change the database.
	testkit.Eventually(t, testkit.Patience, "an empty spool", func() bool { return !must(spool.HasFiles(p.cfg.SpoolDir)) })
	must(0, p.Close())
	p.giveAddressTo(other)
	p.Engine = start(t, p.cfg)
	other.Stop()
	p.pushUntil("buffered")
	must(0, p.Close())

	p.giveAddressTo(own)
	file := filepath.Join(p.cfg.SpoolDir, "database-id")
	if _, err := engine.Start(t.Context(), p.cfg); err == nil || !strings.Contains(err.Error(), "remove "+file) {
		t.Fatalf("start with messages for another database: got %v", err)
	}
	must(0, os.Remove(file))
	p.Engine = start(t, p.cfg)
	p.awaitStored(p.accepted)
}

// It follows docs/operations/postgresql-ha.md.
func TestARunningBrokerFollowsABlueGreenSwitch(t *testing.T) {
	blue, green := pgtest.NewServer(t, nil, "wal_level=logical"), pgtest.NewServer(t, nil)
	p := newProducer(t, blue)
	shell := func(script string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "bash", "-eo", "pipefail", "-c", script+` | psql -v ON_ERROR_STOP=1 "$GREEN"`)
		cmd.Env = []string{"PATH=" + must(embedpg.Find(0)).Dir, "BLUE=" + blue.DSN(), "GREEN=" + green.DSN()}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
	shell(`pg_dump --schema-only --no-publications "$BLUE"`)
	blue.Exec("CREATE PUBLICATION queengate FOR ALL TABLES")
	green.Exec("CREATE SUBSCRIPTION queengate CONNECTION '" + blue.DSN() + "' PUBLICATION queengate WITH (synchronous_commit = on)")
	testkit.Eventually(t, testkit.Patience, "the first copy", func() bool {
		p.pushUntil("queued")
		return green.Ask("SELECT count(*)::text FROM pg_subscription_rel WHERE srsubstate <> 'r'") == "0"
	})

	blue.Set("default_transaction_read_only", "on")
	blue.Exec("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE application_name LIKE 'queengate-%'")
	p.pushUntil("buffered")
	end := blue.Ask("SELECT pg_current_wal_lsn()::text")
	testkit.Eventually(t, testkit.Patience, "the subscriber to catch up", func() bool {
		return blue.Ask("SELECT (confirmed_flush_lsn >= '"+end+"')::text FROM pg_replication_slots WHERE slot_name = 'queengate'") == "true"
	})
	shell(`psql -At "$BLUE" -c "SELECT format('SELECT setval(''%I.%I'', %s);', schemaname, sequencename, last_value) FROM pg_sequences WHERE last_value IS NOT NULL"`)
	green.Exec("DROP SUBSCRIPTION queengate")
	p.giveAddressTo(green)
	p.pushUntil("queued")
	must(p.Client().Push(t.Context(), client.Item{Queue: "new"}))
	p.awaitStored(p.accepted + 1)
}
