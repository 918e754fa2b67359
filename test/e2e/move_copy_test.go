//go:build long

package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func testImportAsCopy(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	leased := c.fill()
	c.api.want(200, "POST /api/v1/configure", m{"queue": "source", "options": m{"encryptionEnabled": true}})
	stream := func(c *movable) streamQuery {
		return streamQuery{
			adminClient: c.api, id: c.api.want(200, "POST /streams/v1/queries", registration("s")).text("query_id"),
			partition: c.pop(t, "source", "consumerGroup="+uniqueSlug()+"&subscriptionMode=all&autoAck=true&wait=true").Messages[0].PartitionID,
		}
	}
	stream(c).post(200, "cycle", setState("confidential")).has(`{"success":true}`)
	for _, unordered := range []bool{false, true} {
		queue := fmt.Sprint("failing-", unordered)
		c.api.want(200, "POST /api/v1/configure", m{"queue": queue, "options": m{"unordered": unordered}})
		c.push(t, items(queue, "p", "f", 2))
		for _, status := range []string{"dlq", "failed"} {
			ack := ackOf(c.pop(t, queue, "batch=1&wait=true&consumerGroup=g&subscriptionMode=all").Messages[0], status)
			ack["error"] = status + strings.Repeat(" confidential", 30)
			c.ack(t, []m{ack}, "g")
		}
	}
	file, name := filepath.Join(t.TempDir(), "cluster.qgx"), uniqueSlug()
	s.command("export", "--cluster", c.slug, "--file", file, "--cell", "second").shows(t, 1, "cell second has no data")
	s.command("export", "--cluster", c.slug, "--file", file, "--max-pause", "2m").shows(t, 0)
	rows, retained := c.rows("local"), c.retained("local")

	load := func(args ...string) reply {
		return s.command(append([]string{"import", "--plan", "dedicated-s", "--as-copy", "--file", file, "--cell", "local"}, args...)...)
	}
	load().shows(t, 2, "--as-copy needs --tenant")
	load("--tenant", "demo", "--cluster", name).shows(t, 1, "only that tenant can have a copy")
	load("--tenant", c.slug, "--cluster", c.slug).shows(t, 1, "exists")
	out := load("--tenant", c.slug, "--cluster", name)
	if out.shows(t, 0, "imported cluster "+name); strings.Contains(string(out.body), "unreadable") {
		t.Errorf("got %s", out.body)
	}

	copied := s.open(t, name)
	got := copied.rows("local")
	for table, want := range rows {
		if table == "redrives" {
			want = nil
		}
		if len(got[table]) != len(want) {
			t.Errorf("the copy has %d rows in %s, want %d", len(got[table]), table, len(want))
		}
	}
	if copied.number("local", "SELECT count(*) FROM queen.stream_state WHERE tenant_id = $1 AND get_byte(value, 0) = 1") != 1 {
		t.Error("the copy has no encrypted stream state")
	}
	first := copied.pop(t, "secret", "consumerGroup=fresh&subscriptionMode=all&batch=3&wait=true&autoAck=true").Messages[0]
	if string(first.Data) != `{"n":0}` || first.PartitionID == leased.PartitionID {
		t.Errorf("got %+v", first)
	}
	copied.api.get("/api/v1/dlq?queue=secret").shows(t, 200, `{"n":0}`)
	copied.api.get("/api/v1/timers/secret/later").shows(t, 200, "eyJjYXJ0Ijo0Mn0=")
	copied.api.get("/api/v1/kv/carts/ann").has(`{"value":{"items":2}}`)
	copied.api.get("/api/v1/traces/by-name/audit?limit=1").shows(t, 200, `{"step":1}`)
	for _, queue := range []string{"failing-false", "failing-true"} {
		copied.api.get("/api/v1/dlq?queue="+queue).shows(t, 200, "dlq confidential")
		copied.api.get("/api/v1/jobs?consumerGroup=g&state=retrying&queue="+queue).shows(t, 200, "failed confidential")
	}
	stream(copied).post(200, "state/get", m{"keys": []string{"k"}}).shows(t, 200, "confidential")
	copied.wantKafkaState()
	c.api.want(404, "GET /api/v1/messages/"+first.PartitionID+"/s-0", nil)

	// Neither using the copy nor deleting it changes the original.
	copied.push(t, items("secret", "p", "more", 1))
	c.operator.want(202, "DELETE /clusters/"+name, nil)
	c.operator.awaitStatus(404, "GET /clusters/"+name)
	c.wantRows("local", rows, retained)
	if acked := c.ack(t, []m{ackOf(leased, "completed")}, nil); !acked[0].Success {
		t.Errorf("the original's lease did not survive: %+v", acked)
	}
}
