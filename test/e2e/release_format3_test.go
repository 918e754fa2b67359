//go:build compat

package e2e

import (
	"os/exec"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestReleasedRetryStateIsKept(t *testing.T) { forReleases(t, 3, releasedRetryStateIsKept) }

func releasedRetryStateIsKept(t *testing.T, rel release) {
	s, upgrade := upgradable(t, rel, nil)
	c := s.newCluster(t, "")
	api := s.asOperator(t).with(key(c.full))
	api.want(200, "POST /api/v1/configure", m{"queue": "q", "options": m{"retryLimit": 2, "retryBackoffMs": 3_600_000, "maxDeliveries": 7}})
	c.push(t, items("q", "p", "r", 2))
	const next = "consumerGroup=g&subscriptionMode=all&batch=1"
	fail := func(attempt int) ackResult {
		t.Helper()
		msg := c.pop(t, "q", next+"&wait=true&timeout=50000").Messages[0]
		if msg.TransactionID != "r-0" || msg.DeliveryAttempt != attempt {
			t.Fatalf("got %+v, want attempt %d of r-0", msg, attempt)
		}
		ack := ackOf(msg, "failed")
		if attempt != 2 { // only the second failure waits for the queue's backoff
			ack["delayMs"] = 0
		}
		return c.ack(t, []m{ack}, "g")[0]
	}
	fail(1)
	fail(2)
	options := decode[m](t, api.get("/api/v1/resources/queues/q").body)["options"]

	upgrade()
	if got := c.pop(t, "q", next).Messages; len(got) > 0 {
		t.Errorf("delivered during the backoff: %+v", got)
	}
	api.get("/api/v1/consumer-groups/g").shows(t, 200, `"retryAt":"2`)
	if diff := cmp.Diff(options, projectOnto(options, decode[m](t, api.get("/api/v1/resources/queues/q").body)["options"])); diff != "" || options == nil {
		t.Errorf("options %v (-before +after):\n%s", options, diff)
	}
	c.exec(t, `UPDATE queen.log_consumers SET retry_at = now() WHERE retry_at IS NOT NULL`)
	upgrade() // a restart, because the broker has cached the old time
	if got := fail(3); !got.DLQ {
		t.Errorf("the third failure did not exhaust a limit of two retries: %+v", got)
	}
}

// releasedCells is twoCells run by a release.
type releasedCells struct {
	*twoCells
	// upgrade kills the processes of both cells and starts today's program in their place.
	upgrade func()
}

func startReleasedCells(t *testing.T, rel release) releasedCells {
	s := &twoCells{system: &system{}, dir: t.TempDir(), dsn: map[string]string{"local": pgtest.DSN(t), "second": pgtest.DSN(t)}}
	s.cells = map[string]*pgxpool.Pool{}
	for cell, dsn := range s.dsn {
		db, err := pgxpool.New(t.Context(), dsn)
		noError(t, err)
		t.Cleanup(db.Close)
		s.cells[cell] = db
	}
	addr := testkit.FreeAddr(t)
	var second *stack.Server
	run := func(binary string) {
		env := []string{movePayloadKey, "QUEENGATE_GATEWAY_WIPE_SETTLE=0s"}
		*s.system = *start(t, stack.Options{Binary: binary, Dir: s.dir, DSN: s.dsn["local"], Env: env, Args: []string{"--kafka", "127.0.0.1:0"}})

		commandOutput(t, "env", "QUEENGATE_POSTGRES_DSN="+s.dsn["second"], binary, "migrate", "--set", "broker")
		second = s.stack.NewBroker(t, "second", s.dsn["second"], movePayloadKey)
		second.Args = []string{"--broker", addr}
		stack.StartServers(t, second)
		t.Cleanup(second.Kill)
	}
	run(rel.server())
	s.asOperator(t).want(201, "POST /cells", m{"slug": "second", "base_url": "http://" + addr, "class": "dedicated"})
	s.exec(t, "UPDATE queengate.cells SET class = 'dedicated', capacity_msgs_per_sec = 1e9") // as the plan of newMovable
	return releasedCells{s, func() {
		s.proc.Kill()
		second.Kill()
		run(stack.Binary(t))
	}}
}

// writeFormat3 stores data with nothing but the features of format version 3. It returns a check that the cluster, or an
// imported copy, still has that data. The check changes nothing.
func writeFormat3(c *movable) (check func(*movable)) {
	t := c.t
	c.fillKafka()
	k := newKafkaCluster(t, c.cluster)
	defer k.client.Close()
	k.create("records", 1)
	k.produceRaw("records", time.Minute, rawBatch(7, 0, 2, "a"))
	sent := &kgo.Record{
		Topic: "records", Key: []byte{0xff, 0}, Value: []byte{0, 1, 0xfe}, Timestamp: time.UnixMilli(1_700_000_000_000),
		Headers: []kgo.RecordHeader{{Key: "a"}, {Key: "a", Value: []byte{0xff}}},
	}
	k.ok(k.client.ProduceSync(k.ctx, sent).FirstErr())

	c.api.want(200, "POST /api/v1/configure", m{"queue": "secret", "options": m{"encryptionEnabled": true}})
	c.push(t, items("secret", "p", "s", 3))
	const next = "consumerGroup=g&subscriptionMode=all&batch=1&wait=true"
	c.ack(t, []m{ackOf(c.pop(t, "secret", next).Messages[0], "dlq")}, "g")
	delayed := c.pop(t, "secret", next).Messages[0]
	retry := ackOf(delayed, "retry")
	retry["delayMs"] = 3_600_000
	c.ack(t, []m{retry}, "g")
	c.api.want(200, "PUT /api/v1/kv/carts/ann", m{"value": m{"items": 2}, "forever": true})
	c.api.want(200, "POST "+timersPath, []m{timerIn(24*time.Hour, "secret", "reminder")})

	return func(c *movable) {
		t.Helper()
		c.api.awaitStatus(200, "GET /api/v1/kv/carts/ann")
		c.api.get("/api/v1/kv/carts/ann").has(`{"value":{"items":2}}`)
		c.api.get(timersPath+"/secret/reminder").shows(t, 200, `"txn":"reminder"`)
		c.api.get("/api/v1/messages/"+delayed.PartitionID+"/s-1").has(`{"id":%q,"payload":{"n":1}}`, delayed.ID)
		c.api.get("/api/v1/dlq?queue=secret").shows(t, 200, `"transactionId":"s-0"`, `{"n":0}`)
		if got := c.pop(t, "secret", "consumerGroup=g").Messages; len(got) > 0 {
			t.Errorf("delivered during the retry delay: %+v", got)
		}

		c.wantKafkaState()
		k := newKafkaCluster(t, c.cluster)
		if retried, _ := k.produceRaw("records", time.Minute, rawBatch(7, 0, 2, "a")); retried[0].ErrorCode != 0 || retried[0].BaseOffset != 0 {
			t.Errorf("the retry of a stored batch: %+v", retried)
		}
		got := k.poll(k.dial(c.full, kgo.ConsumeTopics("records")), 3)[2]
		if !got.Timestamp.Equal(sent.Timestamp) || !reflect.DeepEqual([]any{got.Key, got.Value, got.Headers}, []any{sent.Key, sent.Value, sent.Headers}) {
			t.Errorf("got the record %+v, want %+v", got, sent)
		}
	}
}

func TestReleasedKafkaDataOpens(t *testing.T) { forReleases(t, 3, releasedKafkaDataOpens) }

func releasedKafkaDataOpens(t *testing.T, rel release) {
	s := startReleasedCells(t, rel)
	c := s.newMovable(t)
	check := writeFormat3(c)

	s.upgrade()
	check(c)
}

func TestReleasedMovesAreKept(t *testing.T) { forReleases(t, 3, releasedMovesAreKept) }

// The release has finished one move, and is killed while it copies for another.
func releasedMovesAreKept(t *testing.T, rel release) {
	s := startReleasedCells(t, rel)
	moved, moving := s.newMovable(t), s.newMovable(t)
	checkMoved, checkMoving := writeFormat3(moved), writeFormat3(moving)
	moved.moveTo("second")
	history := decode[any](t, moved.operator.get("/moves?cluster="+moved.slug).body)
	job := moving.startSlowMove("second")
	s.exec(t, "UPDATE queengate.moves SET max_bytes_per_sec = 1e8 WHERE id = $1", job) // for the next attempt

	s.upgrade()
	if diff := cmp.Diff(history, projectOnto(history, decode[any](t, moved.operator.get("/moves?cluster="+moved.slug).body))); diff != "" {
		t.Errorf("the finished move (-before +after):\n%s", diff)
	}
	checkMoved(moved)
	moved.atBroker(s.proc.Credentials.BrokerURL).want(503, listQueues, nil).has(`{"code":"cluster_moving"}`)
	moved.moveTo("local")
	checkMoved(moved)
	moved.wantNothingIn("second")

	moving.awaitState(job, "done")
	checkMoving(moving)
	moving.wantNothingIn("local")
}

// exportToToday exports a cluster with the release, and imports it into the cell "second" of a new system of today.
func (s releasedCells) exportToToday(rel release, c *movable) *movable {
	t := c.t
	file := filepath.Join(t.TempDir(), "cluster.qgx")
	export := exec.Command(rel.server(), "export", "--data", s.dir, "--cluster", c.slug, "--file", file, "--max-pause", "2m")
	export.Env = append(launch.Environ(), "QUEENGATE_POSTGRES_DSN="+s.dsn["local"])
	if out, err := export.CombinedOutput(); err != nil {
		t.Fatalf("export: %v\n%s", err, out)
	}

	today := startTwoCells(t)
	today.command("import", "--plan", "dedicated-s", "--file", file, "--cell", "second").shows(t, 0, "imported cluster "+c.slug)
	return today.open(t, c.slug)
}

func TestReleasedExportImports(t *testing.T) { forReleases(t, 3, releasedExportImports) }

func releasedExportImports(t *testing.T, rel release) {
	old := startReleasedCells(t, rel)
	c := old.newMovable(t)
	check := writeFormat3(c)
	imported := old.exportToToday(rel, c)
	check(imported)
	imported.api.want(200, "POST /api/v1/consumer-groups/g/queues/secret/pause", nil).has(`{"paused":true}`)
}

func TestReleasedBillingIsKept(t *testing.T) { forReleases(t, 3, releasedBillingIsKept) }

// The release closes one tenant's month. Today's program shows that statement, and closes the month of another tenant from
// the prices and usage that the release recorded.
func releasedBillingIsKept(t *testing.T, rel release) {
	s, upgrade := upgradable(t, rel, nil)
	op := s.asOperator(t)
	const price = `{"price":{"currency":"EUR","per_million_messages":"250000.00"}}`
	op.want(200, "PATCH /plans/free", price)
	closed, closedQueues := op.newTenant()
	open, openQueues := op.newTenant()
	op.want(200, "PATCH /tenants/"+closed, `{"external_id":"cus_1"}`)
	for _, queues := range []adminClient{closedQueues, closedQueues, closedQueues, openQueues, openQueues} {
		queues.pushOne(201)
	}
	testkit.Eventually(t, time.Minute, "the usage to be saved", func() bool {
		var messages int
		noError(t, s.db.QueryRow(t.Context(), "SELECT coalesce(sum(messages), 0) FROM queengate.billable_usage").Scan(&messages))
		return messages == 5
	})
	shiftAccount := func(months int) {
		s.exec(t, `UPDATE queengate.billing_accounts SET month = month + make_interval(months => $2)
			WHERE tenant_id = (SELECT id FROM queengate.tenants WHERE slug = $1)`, open, months)
	}
	statement := func(tenant string) adminReply {
		s.exec(t, `CREATE OR REPLACE FUNCTION queengate.billing_clock() RETURNS timestamptz LANGUAGE sql
			AS $$ SELECT date_trunc('month', now(), 'UTC') + interval '32 days' $$`)
		var ids []string
		testkit.Eventually(t, 3*time.Minute, "the statement of "+tenant, func() bool {
			ids = op.get("/statements?tenant=" + tenant).column("id")
			return len(ids) == 1
		})
		return op.get("/statements/" + ids[0])
	}
	shiftAccount(1) // not due yet
	before := decode[any](t, statement(closed).has(`{"total":"0.75","external_id":"cus_1"}`).body)

	upgrade()
	op.get("/plans/free").has(price)
	shiftAccount(-1)
	statement(open).has(`{"total":"0.50"}`)
	if diff := cmp.Diff(before, projectOnto(before, decode[any](t, statement(closed).body))); diff != "" {
		t.Errorf("the closed statement (-before +after):\n%s", diff)
	}
}
