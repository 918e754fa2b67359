//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// movingFleet has one cell and a scheduled deletion.
type movingFleet struct {
	*stack.Stack
	t             *testing.T
	server        *pgtest.Server
	control, cell string // names of the databases in use
	copies        int
}

func startMovingFleet(t *testing.T, servers int, cell string) *movingFleet {
	f := &movingFleet{t: t, server: pgtest.NewServer(t, nil), control: "control", cell: cell}
	f.server.Exec("CREATE DATABASE control")
	f.server.Exec("CREATE DATABASE cell")
	f.Stack = stack.Start(t, stack.Options{
		Gateways: servers, Brokers: servers, DSN: f.dsn(f.cell), ControlDSN: f.dsn(f.control), Env: []string{"QUEENGATE_BROKER_DRAIN_DELAY=0s"},
	})
	f.ask(f.control, `INSERT INTO queengate.tenants (slug, name, delete_at) VALUES ('leaving', 'Leaving', now() + interval '7 days')`)
	return f
}

func (f *movingFleet) dsn(name string) string { return f.server.DSN() + " dbname=" + name }

func (f *movingFleet) ask(name, sql string) string {
	return runPostgres(f.t, "psql", "-XAt", "-d", f.dsn(name), "-c", sql)
}

// copyOf restores a dump into a new database, and returns its name.
func (f *movingFleet) copyOf(name string) string {
	f.copies++
	dump, target := filepath.Join(f.t.TempDir(), "dump"), fmt.Sprint("copy", f.copies)
	runPostgres(f.t, "pg_dump", "-Fc", "-Z0", "-d", f.dsn(name), "-f", dump)
	f.server.Exec("CREATE DATABASE " + target)
	runPostgres(f.t, "pg_restore", "-d", f.dsn(target), dump)
	return target
}

// alter changes a database, and ends Queengate's sessions in it.
func (f *movingFleet) alter(name, change string) {
	f.server.Exec("ALTER DATABASE " + name + " " + change)
	f.server.Exec("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE datname = '" + name + "' AND application_name LIKE 'queengate-%'")
}

func (f *movingFleet) start(servers ...*stack.Server) {
	for _, s := range servers {
		s.Env = append(s.Env, "QUEENGATE_POSTGRES_CONTROL_DSN="+f.dsn(f.control), "QUEENGATE_POSTGRES_DSN="+f.dsn(f.cell))
		stack.StartServers(f.t, s)
	}
}

func (f *movingFleet) pushThroughEachGateway() {
	f.t.Helper()
	for _, g := range f.Gateways {
		jsonClient("http://"+g.Addr, http.DefaultClient, f.Cells[0].Key).Push(f.t, items("q", "p", uniqueSlug(), 1))
	}
}

func (f *movingFleet) reconcile(status int, want string, args ...string) string {
	f.t.Helper()
	cmd := f.Command(append([]string{"reconcile", "--cell-key", f.CellKey()}, args...)...)
	cmd.Env = append(cmd.Env, "QUEENGATE_POSTGRES_CONTROL_DSN="+f.dsn(f.control))
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != status || !strings.Contains(string(out), want) {
		f.t.Fatalf("reconcile %v: %v, want status %d and %q in:\n%s", args, err, status, want, out)
	}
	return string(out)
}

// wantAudited counts the tenants' entries once all epochs have been handled.
func (f *movingFleet) wantAudited(rollbacks, postponements int) {
	f.t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); f.ask(f.cell, "SELECT count(report_id) FROM queen.epochs") != "0"; time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			f.t.Fatal("no gateway has reported the cell's epoch")
		}
	}
	f.ask(f.control, "SELECT queengate.start_due_deletions()")
	got := f.ask(f.control, `SELECT count(*) FILTER (WHERE action = 'data_rolled_back'), count(*) FILTER (WHERE action = 'deletion_postponed') FROM queengate.operations`)
	if want := fmt.Sprintf("%d|%d", rollbacks, postponements); got != want {
		f.t.Fatalf("rollbacks and postponements: got %s, want %s", got, want)
	}
}

func (f *movingFleet) wantHeld(want bool) {
	f.t.Helper()
	if held := f.ask(f.control, "SELECT queengate.notifications_held()") == "t"; held != want {
		f.t.Fatalf("the hold on webhooks and email is %t, want %t", held, want)
	}
}

// It follows docs/operations/moving-the-control-database.md.
func TestGatewaysRestartOneByOneOntoAMovedControlDatabase(t *testing.T) {
	t.Parallel()
	f := startMovingFleet(t, 2, "cell")
	restartGateways := func() {
		for _, g := range f.Gateways {
			g.Kill() // so that only the cell can rule out a loss, as for a gateway with a new data folder
			f.start(g)
			f.pushThroughEachGateway()
		}
	}
	f.alter(f.control, "SET default_transaction_read_only = on")
	f.control = f.copyOf(f.control)
	restartGateways()
	f.wantAudited(0, 0)
	f.wantHeld(false)
	if n := metric(t, "http://"+f.Brokers[0].Ops+"/metrics", "queengate_broker_control_conflicts_total"); n != 0 {
		t.Errorf("the move has counted %v conflicts", n)
	}

	// A dump of the running database needs the operator's word, and may have lost an undo.
	old := f.control
	f.control = f.copyOf(old)
	f.reconcile(1, "cannot take the cell over", "--take-over")
	f.wantHeld(true)
	f.alter(old, "ALLOW_CONNECTIONS false")
	f.reconcile(1, "queengate reconcile --take-over")
	f.reconcile(0, "the cells agree", "--take-over")
	f.pushThroughEachGateway()
	restartGateways()
	f.wantAudited(0, 1)
	f.wantHeld(false)
}

func TestServersRestartOneByOneOntoAMovedDatabaseWithBothSchemas(t *testing.T) {
	t.Parallel()
	f := startMovingFleet(t, 2, "control")
	f.pushThroughEachGateway()
	f.alter(f.control, "SET default_transaction_read_only = on")
	f.control = f.copyOf(f.control)
	f.cell = f.control
	for _, s := range slices.Concat(f.Brokers, f.Gateways) {
		f.pushThroughEachGateway()
		s.Stop(t)
		f.start(s)
	}
	consumer, popped := jsonClient("http://"+f.Gateways[0].Addr, http.DefaultClient, f.Cells[0].Key), 0
	testkit.Eventually(t, testkit.Patience, "all ten messages", func() bool {
		popped += len(consumer.Pop(t, "q?batch=100&autoAck=true").Messages)
		return popped == 10
	})
	f.wantAudited(0, 0)
	f.wantHeld(false)
}

func TestARestoredDatabaseWithBothSchemasServesButHoldsItsNotifications(t *testing.T) {
	t.Parallel()
	f := startMovingFleet(t, 1, "control")
	gateway, broker := f.Gateways[0], f.Brokers[0]
	f.control = f.copyOf(f.control)
	f.cell = f.control
	gateway.Kill()
	broker.Kill()
	f.start(broker, gateway)
	f.pushThroughEachGateway()
	f.reconcile(0, "held notifications")
	if held := metric(t, "http://"+gateway.Ops+"/metrics", "queengate_notifications_held"); held != 1 {
		t.Errorf("queengate_notifications_held is %v", held)
	}
	f.reconcile(0, "the cells agree", "--take-over")
	f.wantHeld(false)
}

func TestTenantsHearOfARestoredDumpOnlyIfItLostWrites(t *testing.T) {
	t.Parallel()
	f := startMovingFleet(t, 1, "cell")
	gateway, broker := f.Gateways[0], f.Brokers[0]
	pushAndStop := func() {
		f.pushThroughEachGateway()
		gateway.Stop(t)
		broker.Stop(t)
	}

	// A major upgrade.
	pushAndStop()
	f.control, f.cell = f.copyOf(f.control), f.copyOf(f.cell)
	f.start(broker, gateway)
	f.wantAudited(0, 0)
	f.wantHeld(false)
	if out := f.reconcile(0, "no loss is known"); strings.Contains(out, "undone") {
		t.Errorf("reconcile claims a loss:\n%s", out)
	}

	// A restore, which the stopped servers notice.
	f.cell = f.copyOf(f.cell)
	f.control = f.copyOf(f.control)
	pushAndStop()
	f.ask(f.cell, "INSERT INTO queen.log_writes VALUES (now() + interval '1 minute', '{}')") // as the migration of an older backup does
	f.start(broker)
	f.reconcile(0, "the cells agree", "--take-over")
	f.start(gateway)
	f.wantAudited(1, 1)
	f.reconcile(0, "later writes are undone, so repeat them")

	// A restore after a crash, of which only the operator knows.
	f.cell = f.copyOf(f.cell)
	f.pushThroughEachGateway()
	broker.Kill()
	f.start(broker)
	f.wantAudited(1, 1)
	f.reconcile(1, "is not listed", "--confirm-loss", "local")
	offers := regexp.MustCompile(`--confirm-loss \S+`).FindAllString(f.reconcile(0, "--confirm-loss"), -1)
	answer := offers[len(offers)-1]
	for range 2 {
		if out := f.reconcile(0, "the cells agree", strings.Fields(answer)...); strings.Contains(out, answer) {
			t.Errorf("reconcile still asks:\n%s", out)
		}
		f.wantAudited(2, 1)
	}
}
