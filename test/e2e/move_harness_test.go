//go:build system || long

package e2e

import (
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

// movePayloadKey also encrypts the payloads in testdata/export-v1.qgx, so it must not change.
const movePayloadKey = "QUEENGATE_BROKER_ENCRYPTION_KEY=000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"

// twoCells is a system with the cell "local" of `up`, and a cell "second" with a database of its own.
type twoCells struct {
	*system
	dir   string
	dsn   map[string]string
	cells map[string]*pgxpool.Pool
}

func startTwoCells(t *testing.T, env ...string) *twoCells {
	s := &twoCells{dir: t.TempDir(), dsn: map[string]string{"local": migratedDSN(t), "second": pgtest.DSN(t, migrations.Broker)}}
	s.system = start(t, stack.Options{Dir: s.dir, DSN: s.dsn["local"], Args: []string{"--kafka", "127.0.0.1:0"}, Env: append(env, movePayloadKey, "QUEENGATE_GATEWAY_WIPE_SETTLE=0s")})
	second, err := pgxpool.New(t.Context(), s.dsn["second"])
	noError(t, err)
	t.Cleanup(second.Close)
	s.cells = map[string]*pgxpool.Pool{"local": s.db, "second": second}
	s.addCell(t, "second", s.dsn["second"], movePayloadKey)
	return s
}

// startBroker starts a broker that no cell lists, and returns its URL.
func (s *twoCells) startBroker(t *testing.T, cell, dsn string, env ...string) (string, *stack.Server) {
	return s.startBrokerOf(t, stack.Binary(t), cell, dsn, env...)
}

func (s *twoCells) startBrokerOf(t *testing.T, binary, cell, dsn string, env ...string) (string, *stack.Server) {
	b := s.stack.NewBroker(t, cell, dsn, env...)
	b.Binary = binary
	stack.StartServers(t, b)
	t.Cleanup(b.Kill) // saves its drain delay
	return "http://" + b.Addr, b
}

func (s *twoCells) addCell(t *testing.T, cell, dsn string, env ...string) {
	url, _ := s.startBroker(t, cell, dsn, env...)
	s.asOperator(t).want(201, "POST /cells", m{"slug": cell, "base_url": url, "class": "dedicated"})
}

// command runs queengate with the system's data folder, and returns its exit status and output.
func (s *twoCells) command(args ...string) reply {
	cmd := exec.Command(s.stack.Binary, append(args, "--data", s.dir)...)
	cmd.Env = append(launch.Environ(), "QUEENGATE_POSTGRES_DSN="+s.dsn["local"])
	out, _ := cmd.CombinedOutput()
	return reply{status: cmd.ProcessState.ExitCode(), body: out}
}

// movable is a cluster in the cell "local".
type movable struct {
	*cluster
	api, operator adminClient
	t             *testing.T
	cells         *twoCells
	tenant        string // at the brokers
}

func (s *twoCells) newMovable(t *testing.T) *movable {
	slug := uniqueSlug()
	s.asOperator(t).want(200, "POST /bootstrap", m{"tenant_slug": slug, "cell": "local", "plan": "dedicated-s"})
	return s.open(t, slug)
}

// open gives an existing cluster a key and lifts its limits.
func (s *twoCells) open(t *testing.T, slug string) *movable {
	c := &movable{cluster: &cluster{system: s.system, slug: slug, client: http.DefaultClient}, operator: s.asOperator(t), t: t, cells: s}
	found := c.operator.get("/clusters/" + slug)
	c.id, c.tenant = found.text("id"), found.text("broker_tenant_uuid")
	c.override(t, "")
	c.full = s.newKey(t, c.id, []string{"produce", "consume", "admin", "read"})
	c.api = c.operator.with(key(c.full))
	c.settle(t)
	return c
}

func (c *movable) startMove(request m) string {
	c.t.Helper()
	request["max_pause_ms"] = 120_000
	return c.operator.want(202, "POST /clusters/"+c.slug+"/move", request).text("id")
}

func (c *movable) awaitJob(id, what string, ok func(wire.Move) bool) (job wire.Move) {
	c.t.Helper()
	testkit.Eventually(c.t, 3*time.Minute, what, func() bool {
		job = decode[wire.Move](c.t, c.operator.get("/moves/"+id).body)
		return job.FinishedAt != nil || ok(job)
	})
	if !ok(job) {
		c.t.Fatalf("waiting for %s: %+v", what, job)
	}
	return job
}

func (c *movable) awaitState(id, state string) wire.Move {
	c.t.Helper()
	return c.awaitJob(id, "the state "+state, func(job wire.Move) bool { return job.State == state })
}

func (c *movable) moveTo(cell string) {
	c.t.Helper()
	c.awaitState(c.startMove(m{"cell": cell}), "done")
	c.operator.get("/clusters/"+c.slug).has(`{"cell":%q}`, cell)
}

// startSlowMove returns a job that has copied something and needs another half minute.
func (c *movable) startSlowMove(cell string) string {
	c.t.Helper()
	for i := range 8 { // incompressible, because it is encrypted
		c.api.want(200, "POST /api/v1/configure", m{"queue": "bulk", "options": m{"encryptionEnabled": true}})
		c.push(c.t, m{"items": []m{{"queue": "bulk", "partition": fmt.Sprint(i), "payload": strings.Repeat("x", min(1+i, 2)*40_000)}}})
	}
	id := c.startMove(m{"cell": cell, "max_bytes_per_sec": 16 << 10})
	c.awaitJob(id, "the first chunk", func(job wire.Move) bool { return job.BytesCopied > 0 })
	return id
}

// rows returns every row that the cluster has in a cell, by table, with the ids as they are in any cell. It leaves out the columns
// that a move adjusts, and those that brokers write late.
func (c *movable) rows(cell string) map[string][]string {
	c.t.Helper()
	db, all := c.cells.cells[cell], map[string][]string{}
	listed, _ := db.Query(c.t.Context(), `SELECT l.name, CASE l.method WHEN 'log' THEN format('t.partition_id IN (SELECT p.id FROM queen.log_partitions p
			JOIN queen.queues q ON q.id = p.queue_id WHERE q.tenant_id = $1 AND t.base_offset >= p.%s)', CASE l.name WHEN 'log_txns' THEN 'txns_start' ELSE 'log_start' END) ELSE l.scope END,
		string_agg(format(CASE WHEN c.renumbered THEN 'queen.renumber(t.%I, 0)' ELSE 't.%I' END, c.name), ', ')
		FROM queen.transfer_tables() l, queen.transfer_columns(l.name) c WHERE l.method IN ('log', 'keyed', 'live')
		AND c.name NOT IN ('last_partition', 'lease_expires_at', 'last_poll_at', 'last_ack_at', 'default_poll_at', 'default_ack_at', 'epoch_ids', 'epoch_starts', 'version_offset')
		AND (l.name, c.name) <> ('tenants', 'retained_bytes') GROUP BY 1, 2`)
	tables, err := pgx.CollectRows(listed, pgx.RowToStructByPos[struct{ Name, Scope, Columns string }])
	noError(c.t, err)
	for _, table := range tables {
		if table.Name == "kv_usage" { // an import may add a row that has only its version_offset
			table.Scope += " AND (t.keys, t.bytes) <> (0, 0)"
		}
		found, _ := db.Query(c.t.Context(), fmt.Sprintf("SELECT ROW(%s)::text FROM queen.%s t WHERE %s", table.Columns, table.Name, table.Scope), c.tenant)
		rows, err := pgx.CollectRows(found, pgx.RowTo[string])
		noError(c.t, err)
		if slices.Sort(rows); len(rows) > 0 {
			all[table.Name] = rows
		}
	}
	return all
}

func (c *movable) number(cell, sql string) (n int64) {
	c.t.Helper()
	noError(c.t, c.cells.cells[cell].QueryRow(c.t.Context(), sql, c.tenant).Scan(&n))
	return n
}

// retained is the cluster's storage as the cell accounts for it.
func (c *movable) retained(cell string) int64 {
	return c.number(cell, `SELECT coalesce(sum(b), 0) FROM (SELECT retained_bytes FROM queen.tenants WHERE tenant_id = $1
		UNION ALL SELECT bytes FROM queen.retained_ledger WHERE tenant_id = $1) t (b)`)
}

// wantNothingIn requires that a cell has no row of the cluster, and no log that belongs to nobody.
func (c *movable) wantNothingIn(cell string) {
	c.t.Helper()
	if left := c.rows(cell); len(left) > 0 || c.retained(cell) != 0 {
		c.t.Errorf("cell %s still has %d bytes and the rows %.1000v", cell, c.retained(cell), left)
	}
	if n := c.number(cell, `SELECT (SELECT count(*) FROM queen.parked_rows WHERE tenant = $1) + (SELECT count(*) FROM queen.transfer_ranges WHERE tenant = $1)
		+ (SELECT count(*) FROM queen.transfer_changes WHERE tenant = $1) + (SELECT count(*) FROM queen.dropped_partitions WHERE tenant_id = $1)
		+ (SELECT count(*) FROM queen.log_segments s WHERE s.partition_id NOT IN (SELECT id FROM queen.log_partitions
			UNION ALL SELECT partition_id FROM queen.transfer_ranges UNION ALL SELECT partition_id FROM queen.dropped_partitions))`); n > 0 {
		c.t.Errorf("cell %s still has %d working rows or unowned segments", cell, n)
	}
}

// fill gives the cluster rows in every table that moves, and returns a message that is leased.
func (c *movable) fill() (leased message) {
	t, api := c.t, c.api
	t.Helper()
	c.fillKafka()
	api.want(200, "POST /api/v1/configure", m{"queue": "secret", "options": m{"encryptionEnabled": true, "leaseTime": 3600}})
	c.push(t, items("secret", "p", "s", 3))
	c.push(t, items("orders", `a "b", {c}\é`, "o", 4))
	c.push(t, items("orders", "NULL", "n", 1))
	api.want(200, "POST /api/v1/consumer-groups/seeker/queues/orders/seek", m{"toEnd": true})
	for range 2 {
		dead := c.pop(t, "orders/partition/NULL", "consumerGroup="+uniqueSlug()+"&subscriptionMode=all&wait=true")
		api.want(201, "POST /api/v1/traces", m{"transactionId": "n-0", "partitionId": dead.PartitionID, "data": m{"step": 1}, "traceNames": []string{"audit"}})
	}
	dead := c.pop(t, "secret", "batch=1&consumerGroup=failing&subscriptionMode=all&wait=true").Messages[0]
	c.ack(t, []m{ackOf(dead, "dlq")}, "failing")
	api.want(200, "POST /api/v1/consumer-groups/failing/queues/secret/pause", nil)
	api.want(204, "GET /api/v1/pop?namespace=none&consumerGroup=scoped", nil)
	redrive := api.want(202, "POST /api/v1/dlq/redrive", m{"queue": "orders"}).text("id")
	testkit.Eventually(t, time.Minute, "the redrive to be billed", func() bool {
		return api.get("/api/v1/dlq/redrive/"+redrive).text("state") == "done" &&
			c.number("local", "SELECT count(billing_key) FROM queen.redrives WHERE tenant_id = $1") == 0
	})
	api.want(200, "PUT /api/v1/kv/carts/ann", m{"value": m{"items": 2}, "forever": true})
	api.want(200, "POST /api/v1/timers", m{"operations": []m{
		{"op": "schedule", "queue": "secret", "timerKey": "later", "delayMs": 86_400_000, "txn": "timer", "payload": "eyJjYXJ0Ijo0Mn0="},
	}})
	api.want(201, "POST /api/v1/ephemeral/configure", m{"queue": "presence"})
	stream := streamQuery{adminClient: api, id: api.want(200, "POST /streams/v1/queries", registration("s")).text("query_id")}
	c.push(t, items("source", "p", "m", 1))
	stream.partition = c.pop(t, "source", "autoAck=true&wait=true").Messages[0].PartitionID
	stream.post(200, "cycle", setState("kept")).has(`{"success":true}`)
	return c.pop(t, "secret", "batch=1&wait=true").Messages[0]
}
