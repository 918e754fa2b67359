//go:build long

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

var ownKey = "QUEENGATE_BROKER_ENCRYPTION_KEY=" + strings.Repeat("0123456789abcdef", 4)

// The subtests change the whole system, so they run one after another.
func TestMoveGuards(t *testing.T) {
	t.Parallel()
	s := startTwoCells(t)
	s.exec(t, "UPDATE queengate.cells SET class = 'dedicated', capacity_msgs_per_sec = 1e9") // as the plan of newMovable
	t.Run("a freeze that hangs ends with the maximum pause", func(t *testing.T) { testMaxPause(t, s) })
	t.Run("only the keys of the data are needed", func(t *testing.T) { testMoveKeys(t, s) })
	url, _ := s.startBroker(t, "second", s.dsn["second"], ownKey)
	s.asOperator(t).want(200, "PATCH /cells/second", m{"base_url": url})
	t.Run("a spool is forwarded to a cell without its key", func(t *testing.T) { testMoveStrandedSpool(t, s) })
	t.Run("a cell with stranded messages stays", func(t *testing.T) { testDeleteCellWithStrandedMessages(t, s) })
	t.Run("cells that share a database lose nothing", func(t *testing.T) { testReconcileSharedDatabase(t, s) })
}

func testMaxPause(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	c.push(t, items("q", "p", "old", 1))
	s.exec(t, `CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(3600); END';
		CREATE TRIGGER hang AFTER INSERT ON queen.parked_rows EXECUTE FUNCTION hang()`)
	job := c.awaitState(c.operator.want(202, "POST /clusters/"+c.slug+"/move", m{"cell": "second", "max_pause_ms": 1000}).text("id"), "failed")
	// A freeze that is not cancelled holds the cluster for 150 seconds.
	if !strings.Contains(job.Error, "its maximum of 1s") || job.PauseMS == nil || *job.PauseMS > 60_000 {
		t.Fatalf("the job ended as %+v", job)
	}
	t.Logf("paused for %d ms", *job.PauseMS)
	if got := c.messages(); got != "old " {
		t.Errorf("got the messages %q", got)
	}
	s.exec(t, `DROP FUNCTION hang CASCADE`)
}

func testMoveKeys(t *testing.T, s *twoCells) {
	_, sharedKey, _ := strings.Cut(movePayloadKey, "=")
	s.addCell(t, "own", pgtest.DSN(t, migrations.Broker), ownKey)
	s.addCell(t, "both", pgtest.DSN(t, migrations.Broker), ownKey, "QUEENGATE_BROKER_ENCRYPTION_READ_KEYS="+sharedKey)
	s.exec(t, "UPDATE queengate.cells SET capacity_msgs_per_sec = 1e9")
	encrypt := func(c *movable) {
		c.api.want(200, "POST /api/v1/configure", m{"queue": "q", "options": m{"encryptionEnabled": true}})
		c.push(t, items("q", "p", "secret", 1))
	}
	refused := func(c *movable, cell string) {
		c.operator.do("POST /clusters/"+c.slug+"/move", m{"cell": cell}).shows(t, 409, "lacks the encryption key")
	}

	// This cluster never uses the shared key, although the cell "both" has it.
	c := s.newMovable(t)
	c.push(t, items("q", "p", "plain", 1))
	c.moveTo("own")
	c.moveTo("both")
	encrypt(c)
	refused(c, "local")
	c.moveTo("own")
	if got := c.messages(); got != "plain secret " {
		t.Errorf("got the messages %q", got)
	}

	c = s.newMovable(t)
	encrypt(c)
	c.api.want(200, "POST /api/v1/configure", m{"queue": "q", "options": m{"encryptionEnabled": false}})
	refused(c, "own")
	c.moveTo("both")
	refused(c, "own")

	// A queue becomes encrypted after the check.
	c = s.newMovable(t)
	c.push(t, items("q", "p", "plain", 1))
	s.exec(t, fmt.Sprintf(`CREATE FUNCTION await_encryption() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF NOT EXISTS (SELECT FROM queen.queues WHERE tenant_id = '%s' AND encryption_enabled) THEN RAISE lock_not_available; END IF;
			RETURN NEW; END $$;
		CREATE TRIGGER await_encryption BEFORE INSERT ON queen.transfer_ranges FOR EACH ROW EXECUTE FUNCTION await_encryption()`, c.tenant))
	id := c.startMove(m{"cell": "own"})
	c.awaitJob(id, "the first round", func(job wire.Move) bool { return strings.Contains(job.WaitingFor, "gave way") })
	encrypt(c)
	if job := c.awaitState(id, "failed"); !strings.Contains(job.Error, "lacks the encryption key") {
		t.Errorf("the job ended as %+v", job)
	}
	s.exec(t, `DROP FUNCTION await_encryption CASCADE`)
}

func testDeleteCellWithStrandedMessages(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	c.moveTo("second")
	for _, slug := range c.operator.get("/clusters?cell=second").column("slug") {
		s.open(t, slug).moveTo("local")
	}
	// No cluster owns these, as after a restore of the control database, so gateways neither forward nor drop them.
	c.number("second", `WITH kept AS (INSERT INTO queen.stranded_messages (tenant, record) SELECT md5($1)::uuid, 'x' FROM generate_series(1, 10)) SELECT 0`)
	testkit.Eventually(t, time.Minute, "the metric", func() bool {
		return metric(t, s.proc.Credentials.OpsURL+"/metrics", "queengate_stranded_messages") == 10
	})
	c.operator.do("DELETE /cells/second", nil).shows(t, 409, "still has 10 buffered messages")
	c.number("second", `WITH gone AS (DELETE FROM queen.stranded_messages WHERE tenant = md5($1)::uuid) SELECT 0`)
	c.operator.want(200, "PATCH /cells/second", m{"base_url": "http://" + testkit.FreeAddr(t)})
	c.operator.do("DELETE /cells/second", nil).shows(t, 409, "set its status to dead")
	c.operator.want(200, "PATCH /cells/second", m{"status": "dead"})
	c.operator.want(200, "DELETE /cells/second", nil)
}

func testReconcileSharedDatabase(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	c.push(t, items("q", "p", "old", 1))
	s.exec(t, "UPDATE queengate.cells SET status = 'dead' WHERE slug <> 'local'") // their brokers ended with the other subtests
	twin, _ := s.startBroker(t, "twin", s.dsn["local"], movePayloadKey)
	s.exec(t, "SELECT queengate.create_cell('twin', '"+twin+"')") // the admin API refuses it while its broker runs
	s.command("reconcile", "--repair").shows(t, 3, c.tenant+" in cell twin: cluster "+c.slug+" belongs to cell local, which uses the same database")
	s.command("reconcile", "--wipe", c.tenant).shows(t, 1, "nothing was changed")
	if got := c.messages(); got != "old " {
		t.Errorf("got the messages %q", got)
	}
}
