//go:build long

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/steady"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

func TestMoves(t *testing.T) {
	// Not parallel, because its subtests are: see stack.ReserveCore.
	s := startTwoCells(t)
	s.exec(t, "UPDATE queengate.cells SET class = 'dedicated', capacity_msgs_per_sec = 1e9") // as the plan of newMovable
	for name, test := range map[string]func(*testing.T, *twoCells){
		"everything comes along":              testMoveKeepsEverything,
		"unordered jobs come along":           testMoveKeepsJobs,
		"a busy worker runs each job once":    testMoveUnderAWorker,
		"an export keeps unordered jobs":      testExportKeepsJobs,
		"clients see no error":                testMoveUnderLoad,
		"Kafka clients carry on":              testMoveWithKafkaClients,
		"indexed ids stay duplicates":         testMoveAndImportKeepIndexedIDs,
		"large pushes stay whole":             testMoveAndImportKeepSplitPushes,
		"the old cell refuses":                testMoveFence,
		"impossible moves are refused":        testMoveRefusals,
		"a cancelled move changes nothing":    testMoveCancel,
		"deletion aborts a move":              testMoveDeletion,
		"a forgotten spool is forwarded":      testMoveStrandedSpool,
		"export and import":                   testExportAndImport,
		"a copy beside its original":          testImportAsCopy,
		"exports of format 1 stay importable": testImportFixture,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, s)
		})
	}
}

func (c *movable) wantRows(cell string, want map[string][]string, retained int64) {
	c.t.Helper()
	if diff := cmp.Diff(want, c.rows(cell)); diff != "" {
		c.t.Errorf("rows in cell %s differ (-want +got):\n%s", cell, diff)
	}
	if got := c.retained(cell); got != retained {
		c.t.Errorf("cell %s accounts for %d bytes, want %d", cell, got, retained)
	}
}

func testMoveKeepsEverything(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	leased := c.fill()
	rows, retained := c.rows("local"), c.retained("local")
	if len(rows) < 19 {
		t.Fatalf("only %d tables have rows of the cluster: %v", len(rows), rows)
	}
	before := c.api.get("/api/v1/messages/" + leased.PartitionID + "/s-2")
	for _, way := range [][2]string{{"local", "second"}, {"second", "local"}, {"local", "second"}} {
		c.moveTo(way[1])
		c.wantRows(way[1], rows, retained)
		c.wantNothingIn(way[0])
		c.api.get("/api/v1/messages/"+leased.PartitionID+"/s-2").has(`{"id":%q,"payload":{"n":2}}`, before.text("id"))
	}

	if acked := c.ack(t, []m{ackOf(leased, "completed")}, nil); !acked[0].Success {
		t.Errorf("the lease did not survive: %+v", acked)
	}
	if got := c.pop(t, "secret", "batch=5&wait=true").Messages; len(got) != 2 || got[0].TransactionID != "s-1" {
		t.Errorf("after the ack, got %+v, want s-1 and s-2", got)
	}
	if again := c.push(t, items("secret", "p", "s", 4)); again[2].Status != "duplicate" || again[2].MessageID != before.text("id") || *again[3].Offset != 3 {
		t.Errorf("pushing again: %+v", again)
	}
	version := func(r adminReply) float64 { return decode[m](t, r.body)["version"].(float64) }
	old := version(c.api.get("/api/v1/kv/carts/ann"))
	if now := version(c.api.want(200, "PUT /api/v1/kv/carts/ann", m{"value": 1, "forever": true})); now <= old {
		t.Errorf("the KV version fell from %v to %v", old, now)
	}
	c.push(t, items("secret", "new", "x", 1))
	if c.number("second", `SELECT count(*) FROM (SELECT p.name, p.id = max(p.id) OVER () AND queen.renumber(p.id, 0) = max(queen.renumber(p.id, 0)) OVER () AS highest
		FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE q.tenant_id = $1) p WHERE name = 'new' AND highest`) != 1 {
		t.Error("a new partition's id, or its low bits, is not the highest")
	}
	actions := c.operator.get("/audit?cluster=" + c.slug).column("action")
	for _, action := range []string{"cluster_move_started", "cluster_move_switched", "cluster_move_finished"} {
		if !slices.Contains(actions, action) {
			t.Errorf("the audit log lacks %s: %v", action, actions)
		}
	}
}

// Producers, a consumer, a counter, timers and a queue that is deleted and created run while the cluster moves there and back.
func testMoveUnderLoad(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	call := func(method, path string, body any, statuses ...int) reply {
		r, err := c.try(t.Context(), method, path, body)
		if err != nil || !slices.Contains(statuses, r.status) || r.header.Get("X-Queen-Degraded") != "" || bytes.Contains(r.body, []byte(`"failed"`)) {
			t.Errorf("%s %s: %d %v %s %v", method, path, r.status, r.header, r.body, err)
			stop()
		}
		return r
	}
	var sent, counted atomic.Int64
	var clients sync.WaitGroup
	defer clients.Wait()
	for _, step := range []func(n int){
		func(n int) { call("POST", "/api/v1/push", items("load", "a", fmt.Sprint("a", n), 1), 201); sent.Add(1) },
		func(n int) {
			call("POST", "/api/v1/push", items("load", fmt.Sprint(n), fmt.Sprint("b", n), 1), 201)
			sent.Add(1)
		},
		func(n int) {
			call("POST", "/api/v1/timers", m{"operations": []m{
				{"op": "schedule", "queue": "load", "timerKey": fmt.Sprint(n), "delayMs": 200, "txn": fmt.Sprint("t", n), "payload": "MQ=="},
			}}, 200)
			sent.Add(1)
		},
		func(n int) {
			call("POST", "/api/v1/kv", m{"operations": []m{
				{"op": "incr", "ns": "n", "key": "count", "delta": 1, "forever": true},
				{"op": "put", "ns": "window", "key": fmt.Sprint(n), "value": n, "forever": true},
				{"op": "delete", "ns": "window", "key": fmt.Sprint(n - 5)},
			}}, 200)
			counted.Add(1)
		},
		func(n int) {
			call("POST", "/api/v1/push", items("scratch", "p", fmt.Sprint(n), 1), 201)
			call("DELETE", "/api/v1/resources/queues/scratch", nil, 200)
		},
	} {
		clients.Go(func() {
			for n, pace := 0, time.Tick(40*time.Millisecond); ctx.Err() == nil; n++ {
				step(n)
				<-pace
			}
		})
	}
	received := map[string]int{}
	consume := func() {
		r := call("GET", "/api/v1/pop/queue/load?wait=true&timeout=60000&batch=100&partitions=50&leaseSeconds=600", nil, 200, 204)
		var popped popAnswer
		var acks []m
		_ = json.Unmarshal(r.body, &popped) // 204 has no body
		for _, msg := range popped.Messages {
			received[msg.TransactionID]++
			acks = append(acks, ackOf(msg, "completed"))
		}
		if len(acks) == 0 {
			return
		}
		if r := call("POST", "/api/v1/ack/batch", m{"acknowledgments": acks}, 200); bytes.Contains(r.body, []byte(`"success":false`)) {
			t.Errorf("an ack failed: %s", r.body)
		}
	}
	clients.Go(func() {
		for pace := time.Tick(40 * time.Millisecond); ctx.Err() == nil; <-pace {
			if len(received) < int(sent.Load()) {
				consume()
			}
		}
	})
	idle := make(chan reply, 1)
	pollIdle := func() {
		const timeout = 90 * time.Second
		for {
			began := time.Now()
			r := call("GET", fmt.Sprint("/api/v1/pop/queue/idle?wait=true&timeout=", timeout.Milliseconds()), nil, 200, 204)
			// On a busy machine the move outlasts a poll. One that ends empty before its time is an error.
			if r.status != 204 || time.Since(began) < timeout-2*wire.PollMargin(timeout) {
				idle <- r
				return
			}
		}
	}
	defer stop()
	for _, cell := range []string{"second", "local"} {
		if cell == "local" {
			go pollIdle()
		}
		before := sent.Load()
		testkit.Eventually(t, time.Minute, "traffic", func() bool { return sent.Load() > before+20 || t.Failed() })
		c.moveTo(cell)
	}
	stop()
	c.push(t, items("idle", "p", "late", 1))
	clients.Wait()
	if r := <-idle; !bytes.Contains(r.body, []byte("late-0")) {
		t.Errorf("the poll that waited through the move got %d %s", r.status, r.body)
	}
	testkit.Eventually(t, 3*time.Minute, "every message", func() bool {
		if len(received) < int(sent.Load()) && !t.Failed() {
			consume()
		}
		return len(received) == int(sent.Load()) || t.Failed()
	})
	for id, n := range received {
		if n != 1 {
			t.Errorf("message %s was delivered %d times", id, n)
		}
	}
	c.api.get("/api/v1/kv/n/count").has(`{"value":%d}`, counted.Load())
	if keys := c.number("local", "SELECT count(*) FROM queen.kv WHERE tenant_id = $1"); keys != 6 {
		t.Errorf("%d keys, want the counter and a window of 5", keys)
	}
	c.wantNothingIn("second")
}

// atBroker returns a client that calls a broker of the cell "local" as an outdated gateway would.
func (c *movable) atBroker(url string, tokenFlags ...string) adminClient {
	direct := c.api.at(strings.TrimPrefix(url, "http://"))
	for line := range strings.Lines(string(c.cells.command(append([]string{"operator-token", "--tenant", c.tenant}, tokenFlags...)...).body)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		direct = direct.with(header(name, value))
	}
	return direct
}

func testMoveFence(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	leased := c.fill()
	partition := c.number("local", "SELECT max(p.id) FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id WHERE q.tenant_id = $1")
	c.moveTo("second")
	stale := c.atBroker(s.proc.Credentials.BrokerURL)
	for _, route := range wire.Routes {
		if route.Tenant {
			path := route.Pattern
			for part := range strings.SplitSeq(route.Pattern, "/") {
				if strings.HasPrefix(part, ":") || strings.HasPrefix(part, "*") {
					path = strings.Replace(path, part, leased.PartitionID, 1)
				}
			}
			stale.want(503, route.Method+" "+path, nil).has(`{"code":"cluster_moving","outcome":"none"}`)
		}
	}

	// A broker that has not heard of the move meets the fence in the database.
	for _, sql := range []string{
		"SELECT queen.provision($1, '{q}', '{p}', NULL, NULL, NULL, false, 0)",
		"SELECT queen.register_group($1, 'g', 'q', 'all', NULL, false, 10, NULL)",
		"SELECT queen.kv_apply($1, '{}', '{n}', '{k}', '{1}', '{NULL}', '{NULL}', 1, '{100,100}')",
		"INSERT INTO queen.ephemeral_queues VALUES ($1, 'q', '{}')",
	} {
		if _, err := s.db.Exec(t.Context(), sql, c.tenant); pg.State(err) != "QG003" {
			t.Errorf("%s: got %v, want the fence's refusal", sql, err)
		}
	}
	const push = "SELECT status FROM queen.push_bundle(true, '{%d}', '{1}', '{1}', '{0}', '{0}', ARRAY[$1::uuid], '{x}', '{x}', NULL, NULL)"
	if status := c.number("local", fmt.Sprintf(push, partition)); status != 3 {
		t.Errorf("a push to a known partition has the status %d, want 3 (missing)", status)
	}
	c.wantNothingIn("local")
	c.call(t, "POST", "/internal/v1/transfer", m{"step": "release"}).shows(t, 404)
}

func testMoveRefusals(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	c.api.want(200, "POST /api/v1/configure", m{"queue": "orders", "options": m{"encryptionEnabled": true}})
	c.push(t, items("orders", "p", "o", 1))
	s.addCell(t, "keyless", pgtest.DSN(t, migrations.Broker))
	twin, _ := s.startBroker(t, "twin", s.dsn["local"], movePayloadKey)
	s.exec(t, "SELECT queengate.create_cell('twin', '"+twin+"', 'dedicated')") // the admin API refuses it while its broker runs
	for _, cell := range []m{
		{"slug": "down", "class": "dedicated"},
		{"slug": "common"},
		{"slug": "leaving", "class": "dedicated", "status": "draining"},
		{"slug": "full", "class": "dedicated", "capacity_msgs_per_sec": 1},
	} {
		cell["base_url"] = "http://" + testkit.FreeAddr(t)
		c.operator.want(201, "POST /cells", cell)
	}
	c.operator.want(200, "POST /bootstrap", m{"tenant_slug": uniqueSlug(), "cell": "full"})
	move := "POST /clusters/" + c.slug + "/move"
	for cell, cause := range map[string]string{
		"local": "already in cell local", "keyless": "lacks the encryption key", "twin": "already has data of this cluster", "down": "cell down: broker",
		"common": "needs a dedicated cell", "leaving": "is draining", "full": "its capacity is 1",
	} {
		c.operator.do(move, m{"cell": cell}).shows(t, 409, cause)
	}
	c.operator.do(move, m{"cell": "common", "force": true}).shows(t, 409, "cell common: broker")
	c.operator.do(move, m{"cell": "nowhere"}).shows(t, 400, "unknown cell nowhere")
	c.operator.do(move, m{"cell": "second", "max_pause_ms": 100}).shows(t, 409, "raise the maximum pause")
	c.operator.want(200, move+"/plan", m{"cell": "second"}).has(`{"from":"local","to":"second","bytes":%d}`, c.retained("local"))
	if jobs := c.operator.get("/moves?cluster=" + c.slug).column("id"); len(jobs) > 0 {
		t.Errorf("refusals and plans left the jobs %v", jobs)
	}
}

func testMoveCancel(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	c.fill()
	id := c.startSlowMove("second")
	rows, retained := c.rows("local"), c.retained("local")
	c.operator.do("POST /clusters/"+c.slug+"/move", m{"cell": "second"}).shows(t, 409, "has not finished yet")
	c.operator.want(200, "POST /moves/"+id+"/cancel", nil)
	c.awaitState(id, "cancelled")
	c.wantRows("local", rows, retained)
	c.wantNothingIn("second")
	c.push(t, items("orders", "p", "after", 1))

	id = c.startMove(m{"cell": "second"})
	c.awaitState(id, "done")
	c.operator.do("POST /moves/"+id+"/cancel", nil).shows(t, 409, "past the point")
}

func testMoveDeletion(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	id := c.startSlowMove("second")
	c.operator.want(202, "DELETE /clusters/"+c.slug, nil)
	if job := c.awaitState(id, "failed"); !strings.Contains(job.Error, "deleted") {
		t.Errorf("the job failed with %q", job.Error)
	}
	c.operator.awaitStatus(404, "GET /clusters/"+c.slug)
	c.wantNothingIn("local")
	c.wantNothingIn("second")
}

// A broker that its cell no longer lists has acknowledged messages as buffered, and is down during the move.
func testMoveStrandedSpool(t *testing.T, s *twoCells) {
	c, neighbour := s.newMovable(t), s.newMovable(t)
	c.push(t, items("orders", "p", "first", 1))
	dir := t.TempDir()
	spool := "QUEENGATE_BROKER_SPOOL_DIR=" + dir
	elsewhere := pgtest.New(t, migrations.Broker) // with pushes stopped, the broker spools them
	_, err := elsewhere.Exec(t.Context(), `INSERT INTO queen.system_state VALUES ('maintenance_mode', '{"enabled": true}') ON CONFLICT (key) DO UPDATE SET value = excluded.value`)
	noError(t, err)
	url, broker := s.startBroker(t, "local", elsewhere.Config().ConnString(), movePayloadKey, spool)
	for _, tenant := range []*movable{c, neighbour} {
		tenant.atBroker(url).do("POST /api/v1/push", items("orders", "p", "spooled", 3)).shows(t, 201, `"spooled-2","queueName":"orders","status":"buffered"`)
	}
	broker.Kill()
	noError(t, os.Remove(filepath.Join(dir, "database-id"))) // lets the spool drain into the cell's real database
	c.moveTo("second")
	load := steady.Start(t, func() error {
		r, err := c.try(t.Context(), "POST", "/api/v1/push", items("orders", "p", "load-"+uuid.NewString(), 1))
		if err == nil && r.status != 201 {
			return fmt.Errorf("push: %d %s", r.status, r.body)
		}
		return err
	})
	s.startBroker(t, "local", s.dsn["local"], movePayloadKey, spool)
	for tenant, want := range map[*movable]string{c: "first-0 spooled-0 spooled-1 spooled-2", neighbour: "spooled-0 spooled-1 spooled-2"} {
		var got []string
		testkit.Eventually(t, time.Minute, "the spooled messages", func() bool {
			for _, msg := range tenant.pop(t, "orders", "autoAck=true&wait=true&timeout=1000&batch=500").Messages {
				if !strings.HasPrefix(msg.TransactionID, "load-") {
					got = append(got, msg.TransactionID)
				}
			}
			return slices.Contains(got, "spooled-2")
		})
		if strings.Join(got, " ") != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
	testkit.Eventually(t, time.Minute, "the forwarded records to be deleted", func() bool {
		return c.number("local", "SELECT count(*) FROM queen.stranded_messages WHERE tenant = $1") == 0
	})
	load.Finish()
}

func testExportAndImport(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	leased := c.fill()
	rows, retained := c.rows("local"), c.retained("local")
	file, damaged := filepath.Join(t.TempDir(), "cluster.qgx"), filepath.Join(t.TempDir(), "damaged.qgx")
	s.command("export", "--cluster", "nowhere", "--file", file).shows(t, 1, "unknown cluster nowhere")
	s.command("export", "--cluster", c.slug, "--file", file, "--max-pause", "2m").shows(t, 0, "exported cluster "+c.slug)
	s.command("export", "--cluster", c.slug, "--file", file).shows(t, 1, "already exists")
	c.wantRows("local", rows, retained)
	c.api.get("/api/v1/kv/carts/ann").has(`{"found":true}`)
	whole, err := os.ReadFile(file)
	noError(t, err)
	if path := os.Getenv("QUEENGATE_TEST_SAVE_EXPORT"); path != "" { // for the fixture of a new format version
		noError(t, os.WriteFile(path, whole, 0o644))
	}
	s.command("import", "--plan", "dedicated-s", "--file", file, "--cluster", "copy", "--tenant", "copy").
		shows(t, 1, "which still exists here", "--as-copy")
	putVersion := func() float64 {
		return decode[m](t, c.api.want(200, "PUT /api/v1/kv/carts/bob", m{"value": 1, "forever": true}).body)["version"].(float64)
	}
	afterExport := putVersion()
	c.operator.want(202, "DELETE /clusters/"+c.slug, nil)
	c.operator.awaitStatus(404, "GET /clusters/"+c.slug)

	for cause, content := range map[string][]byte{
		"truncated": whole[:len(whole)/2], "checksum": bytes.Replace(whole, []byte(c.slug), []byte(uniqueSlug()), 1),
	} {
		noError(t, os.WriteFile(damaged, content, 0o600))
		s.command("import", "--plan", "dedicated-s", "--file", damaged, "--cell", "local").shows(t, 1, cause)
	}
	s.command("import", "--plan", "dedicated-s", "--file", file, "--cell", "local").shows(t, 1, "which exists; pass --tenant")
	s.command("import", "--file", file, "--cell", "local", "--tenant", c.slug, "--plan", "none").shows(t, 1, "unknown plan none")
	c.operator.want(404, "GET /clusters/"+c.slug, nil)
	c.wantNothingIn("local")

	s.command("import", "--plan", "dedicated-s", "--file", file, "--cell", "local", "--tenant", c.slug).shows(t, 0, "imported cluster "+c.slug)
	c = s.open(t, c.slug)
	c.wantRows("local", rows, retained)
	c.api.get("/api/v1/messages/" + leased.PartitionID + "/s-2").has(`{"payload":{"n":2}}`)
	c.wantKafkaState()
	c.push(t, items("new", "p", "x", 1))
	if now := putVersion(); now <= afterExport {
		t.Errorf("the KV version fell from %v to %v", afterExport, now)
	}
}

// The fixture was written by testExportAndImport in the first release with exports. It must never be changed or removed.
func testImportFixture(t *testing.T, s *twoCells) {
	s.command("import", "--plan", "dedicated-s", "--file", "testdata/export-v1.qgx",
		"--tenant", "fixture", "--cluster", "fixture", "--cell", "second").shows(t, 0, "imported")
	c := s.open(t, "fixture")
	var got []string
	for _, msg := range c.pop(t, "secret/partition/p", "consumerGroup=fresh&subscriptionMode=all&batch=3&wait=true&autoAck=true").Messages {
		got = append(got, fmt.Sprintf("%s %d %s", msg.TransactionID, msg.Offset, msg.Data))
	}
	if want := []string{`s-0 0 {"n":0}`, `s-1 1 {"n":1}`, `s-2 2 {"n":2}`}; !slices.Equal(got, want) {
		t.Errorf("got the messages %q, want %q", got, want)
	}
	c.api.get("/api/v1/kv/carts/ann").has(`{"value":{"items":2}}`)
	c.api.get("/streams/v1/queries").has(`{"queries":[{"name":"s","state_keys":1}]}`)
	c.api.do("GET /api/v1/dlq?queue=secret", nil).shows(t, http.StatusOK, `"transactionId":"s-0"`, `{"n":0}`)
}
