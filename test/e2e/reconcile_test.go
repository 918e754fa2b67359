//go:build long

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/pg/embedpg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// restorable is a system whose cell and control database can be backed up and restored separately.
type restorable struct {
	adminClient
	dir, cell, control string
}

func startRestorable(t *testing.T) *restorable {
	r := &restorable{dir: t.TempDir(), cell: pgtest.DSN(t), control: pgtest.DSN(t)}
	r.t, r.system = t, &system{}
	r.start()
	return r
}

func (r *restorable) start() {
	s := start(r.t, stack.Options{Dir: r.dir, DSN: r.cell, Env: []string{"QUEENGATE_POSTGRES_CONTROL_DSN=" + r.control, "QUEENGATE_GATEWAY_WIPE_SETTLE=0s"}})
	*r.system = *s // clients made earlier follow
	r.adminClient = r.asOperator(r.t)
}

func (r *restorable) postgres(program string, args ...string) string {
	return runPostgres(r.t, program, args...)
}

func runPostgres(t *testing.T, program string, args ...string) string {
	bins, err := embedpg.Find(0)
	noError(t, err)
	out, err := exec.Command(filepath.Join(bins.Dir, program), args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", program, err, out)
	}
	return strings.TrimSpace(string(out))
}

// backUp dumps a database, and returns the function that restores it while the system is stopped.
func (r *restorable) backUp(dsn string) (restore func()) {
	dump := filepath.Join(r.t.TempDir(), "dump")
	r.postgres("pg_dump", "-Fc", "-Z0", "-d", dsn, "-f", dump)
	return func() {
		r.stop(r.t)
		r.postgres("psql", "-d", dsn, "-c", "DROP SCHEMA IF EXISTS queen, queengate, public CASCADE; CREATE SCHEMA public")
		r.postgres("pg_restore", "--exit-on-error", "-d", dsn, dump)
		// Another test may have taken the broker's old port, and up does not replace a broker that seems to be running.
		r.postgres("psql", "-d", r.control, "-c", "UPDATE queengate.cells SET base_url = 'http://127.0.0.1:1'")
		r.start()
	}
}

func (r *restorable) brokerTenant(cluster string) string {
	return r.postgres("psql", "-At", "-d", r.control, "-c", "SELECT broker_tenant_uuid FROM queengate.clusters WHERE slug = '"+cluster+"'")
}

// reconcile runs the command, and requires its exit status and that its output has the texts.
func (r *restorable) reconcile(args string, status int, texts ...string) {
	r.t.Helper()
	cmd := exec.Command(r.stack.Binary, append([]string{"reconcile", "--data", r.dir}, strings.Fields(args)...)...)
	cmd.Env = append(os.Environ(), "QUEENGATE_POSTGRES_CONTROL_DSN="+r.control)
	out, _ := cmd.CombinedOutput()
	reply{status: cmd.ProcessState.ExitCode(), body: out}.shows(r.t, status, texts...)
}

func (r *restorable) deleteTenant(slug string) {
	r.want(202, "DELETE /tenants/"+slug, nil)
	r.awaitStatus(404, "GET /tenants/"+slug)
}

func TestReconcileAfterRestoringTheControlDatabase(t *testing.T) {
	t.Parallel()
	r := startRestorable(t)
	_, billed := r.newTenant()
	deleted, queues := r.newTenant()
	queues.pushOne(201)
	lastExport := func(after int64) (id int64) {
		billed.pushOne(201)
		api, err := control.New(control.Options{URL: r.proc.Credentials.GatewayURL, Key: r.proc.Credentials.OperatorKey})
		noError(t, err)
		testkit.Eventually(t, time.Minute, "a record with a higher id", func() bool {
			r.postgres("psql", "-d", r.control, "-c", "DELETE FROM queengate.leases WHERE task = 'usage_export'") // as if a minute had passed
			rows, _ := control.Collect(api.ExportUsage(t.Context(), nil))
			if len(rows) > 0 {
				id = rows[len(rows)-1].ID
			}
			return id > after
		})
		return id
	}
	beforeBackup := lastExport(0)
	restore := r.backUp(r.control)
	kept, queues := r.newTenant()
	queues.pushOne(201)
	dropped, queues := r.newTenant()
	queues.want(200, "PUT /api/v1/kv/n/k", m{"value": 1, "forever": true})
	keptID, droppedID := r.brokerTenant(kept), r.brokerTenant(dropped)
	r.deleteTenant(deleted)
	exported := lastExport(lastExport(beforeBackup))
	r.reconcile("", 0, "agree")

	restore()
	if id := lastExport(beforeBackup); id <= exported {
		t.Errorf("export id %d was given out before the restore, when the last was %d", id, exported)
	}
	r.reconcile("", 3, "orphaned "+keptID, `queues ["orders"]`, "orphaned "+droppedID, "deleted cluster "+deleted)
	r.reconcile("--wipe "+r.brokerTenant("demo"), 1, "nothing was changed")
	r.reconcile("--attach "+keptID, 2, "needs --tenant")
	r.reconcile("--repair", 3, "orphaned "+keptID, "orphaned "+droppedID, "queenctl tenants delete "+deleted)
	r.awaitStatus(404, "GET /clusters/"+deleted)
	r.reconcile("--wipe "+droppedID+" --attach "+keptID+" --tenant back --plan pro --cluster "+deleted, 0,
		"wiped", "attached as cluster "+deleted, "warning: another tenant had the slug")
	r.reconcile("", 0, "agree")

	owner := r.with(key(r.want(201, "POST /clusters/"+deleted+"/keys", m{"name": "k", "scopes": []string{"consume"}}).text("key")))
	owner.awaitStatus(200, "GET /api/v1/pop/queue/orders")
	r.get("/audit?action=cell_data_wiped").shows(t, 200, droppedID)
	if left := r.postgres("psql", "-At", "-d", r.cell, "-c", "SELECT count(*) FROM queen.kv"); left != "0" {
		t.Errorf("%s keys are left", left)
	}
}

func TestReconcileAfterRestoringACell(t *testing.T) {
	t.Parallel()
	r := startRestorable(t)
	deleted, queues := r.newTenant()
	queues.pushOne(201)
	_, other := r.newTenant()
	other.pushOne(201)
	restore := r.backUp(r.cell)
	id := r.brokerTenant(deleted)
	r.deleteTenant(deleted)

	restore()
	r.reconcile("--repair", 3, "data of the deleted cluster "+deleted)
	r.postgres("psql", "-d", r.control, "-c", "INSERT INTO queengate.cells (slug, base_url) VALUES ('down', 'http://"+testkit.FreeAddr(t)+"')")
	r.reconcile("--wipe "+id, 1, "wiped", "cannot compare cell down")
	if left := r.postgres("psql", "-At", "-d", r.cell, "-c", "SELECT count(*) FROM queen.queues"); left != "1" {
		t.Errorf("%s queues are left, want the other tenant's", left)
	}
	other.get("/api/v1/pop/queue/orders")
}
