package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

const timersPath = "/api/v1/timers"

// timerIn is a schedule with a payload of 100 bytes.
func timerIn(delay time.Duration, queue, key string) m {
	return m{"op": "schedule", "queue": queue, "partition": key, "timerKey": key, "txn": key, "delayMs": delay.Milliseconds(), "payload": []byte(strings.Repeat("1", 100))}
}

// shows requires the status, and each text exactly once in the body.
func (r reply) shows(t *testing.T, status int, texts ...string) {
	t.Helper()
	ok := r.status == status
	for _, text := range texts {
		ok = ok && strings.Count(string(r.body), text) == 1
	}
	if !ok {
		t.Fatalf("got %d %s, want %d with %q", r.status, r.body, status, texts)
	}
}

// startEncrypting starts a private system with an encryption key.
func startEncrypting(t *testing.T) *cluster {
	s := start(t, stack.Options{Env: []string{"QUEENGATE_BROKER_ENCRYPTION_KEY=" + strings.Repeat("0123456789abcdef", 4)}})
	return s.newCluster(t, "")
}

// maintain sets maintenance switches of the cell.
func (c *cluster) maintain(t *testing.T, switches m) {
	t.Helper()
	c.call(t, "PUT", "/api/admin/v1/cells/local/maintenance", switches, key(c.proc.Credentials.OperatorKey)).shows(t, 200)
}

func TestTimersListAndIsolation(t *testing.T) {
	t.Parallel()
	c, other := shared(t).newCluster(t, ""), shared(t).newCluster(t, "")
	keys := []string{"B", "a%", "a/b c", "a\U0010FFFFz", "b"}
	for _, k := range keys {
		c.call(t, "POST", timersPath, []m{timerIn(time.Hour, "q", k)}, key(c.produce)).shows(t, 200, `"scheduled"`)
	}
	other.call(t, "GET", timersPath+"/q", nil).shows(t, 200, `"rows":[]`, `"nextAfter":null`)
	other.call(t, "GET", timersPath+"/q/b", nil).shows(t, 200, `"found":false`)
	other.call(t, "DELETE", timersPath+"/q/b?txn=mine", nil).shows(t, 200, `"absent"`, `"ok":false`, `"txn":"mine"`)
	other.call(t, "POST", timersPath, []m{timerIn(0, "q", "b")}).shows(t, 200, `"scheduled"`)
	for _, k := range []string{c.read, c.consume} {
		c.call(t, "POST", timersPath, []m{timerIn(0, "q", "b")}, key(k)).shows(t, 403)
		c.call(t, "DELETE", timersPath+"/q/b", nil, key(k)).shows(t, 403)
	}
	c.call(t, "POST", timersPath, []m{timerIn(time.Hour, "q", "c"), {"op": "schedule"}}).shows(t, 400, "timers_bad_request", "timers_queue_required")

	c.call(t, "POST", timersPath, []m{timerIn(0, "q", "b")}, key(c.admin)).shows(t, 403)

	after := ""
	for i, want := range keys {
		page, next, err := c.sdk(t, c.read).Timers(t.Context(), "q", "", after, 1)
		if after = next; err != nil || len(page) != 1 || page[0].Key != want || (next == "") != (i == len(keys)-1) {
			t.Fatalf("page %d: %+v, %q, %v", i, page, next, err)
		}
	}
	if got, err := c.sdk(t, c.read).Timer(t.Context(), "q", "a/b c"); err != nil || !got.PayloadWithheld || got.Payload != nil {
		t.Errorf("peek without the payload scope: %+v, %v", got, err)
	}
	c.call(t, "GET", timersPath+"/q?mode=count&prefix=a", nil).shows(t, 200, `"count":3`)
	c.call(t, "GET", timersPath+"/q?mode=count&prefix=a&limit=1", nil).shows(t, 400, "timers_bad_request")
	c.call(t, "DELETE", timersPath+"/q/a/b%20c?txn=other", nil, key(c.admin)).shows(t, 200, `"cancelled"`, `"txn":"a/b c"`)
}

func TestTimersObeyPlanLimits(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ limits, queue, refusal string }{
		{`{"max_timers":1}`, "q", "timers_quota_exceeded"},
		{`{"timer_horizon_s":3600}`, "q", "timer_horizon_exceeded"},
		{`{"max_msgs_per_sec":0.001,"msgs_burst":1}`, "q", `"name":"msgs"`},
		{`{"monthly_msgs_quota":1}`, "q", `"name":"month"`},
		{`{"max_retained_bytes":100}`, "q", "storage_quota_exceeded"},
		{`{"max_payload_bytes":100}`, "q", "payload_too_large"},
		{`{"max_queues":1}`, "second", `"name":"queues"`},
		{`{"max_partitions_per_queue":1}`, "q", `"name":"partitions"`},
	} {
		t.Run(tt.limits, func(t *testing.T) {
			t.Parallel()
			c := shared(t).newCluster(t, tt.limits)
			c.call(t, "POST", timersPath, []m{timerIn(time.Hour, "q", "a")}).shows(t, 200)
			over := timerIn(2*time.Hour, tt.queue, "b")
			over["headers"] = m{"a": "b"}
			for path, body := range map[string]any{timersPath: []m{over}, "/api/v1/transaction": m{"operations": []m{}, "timers": []m{over}}} {
				if r := c.call(t, "POST", path, body); !strings.Contains(string(r.body), tt.refusal) {
					t.Errorf("%s: %d %s", path, r.status, r.body)
				}
			}
			c.call(t, "GET", timersPath+"/"+tt.queue+"/b", nil).shows(t, 200, `"found":false`)
			c.call(t, "POST", timersPath, []m{{"op": "cancel", "queue": "q", "timerKey": "a"}}).shows(t, 200, `"cancelled"`)
		})
	}
}

func TestTimersInTransactions(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{"monthly_msgs_quota":4}`)
	step := func(timerKey string) reply {
		push := m{"type": "push", "queue": "out", "transactionId": "once"}
		return c.call(t, "POST", "/api/v1/transaction", m{"operations": []m{push}, "timers": []m{timerIn(time.Hour, "q", timerKey)}})
	}
	step("committed").shows(t, 200, `"type":"timer"`, `"scheduled"`)
	step("rolled-back").shows(t, 200, `"reason":"duplicate"`)
	c.call(t, "GET", timersPath+"/q", nil).shows(t, 200, `"timerKey"`, `"timerKey":"committed"`)
	c.push(t, items("out", "p", "rest", 2))
	step("over").shows(t, 403, `"name":"month"`)
}

func TestTimersPausedAndWithdrawn(t *testing.T) {
	t.Parallel()
	c := startEncrypting(t)
	c.maintain(t, m{"timers_fire": true})
	c.call(t, "POST", timersPath, []m{timerIn(0, "q", "a"), timerIn(0, "q", "b"), timerIn(0, "q", "c")}).shows(t, 200)
	c.call(t, "GET", "/api/v1/pop/queue/q?wait=true&timeout=300", nil).shows(t, http.StatusNoContent)

	c.maintain(t, m{"timers_schedule": true})
	mixed := []m{{"op": "cancel", "queue": "q", "timerKey": "a"}, timerIn(0, "q", "d")}
	r := c.call(t, "POST", timersPath, mixed)
	if r.shows(t, 503, "timers_disabled"); r.header.Get(wire.HeaderTimersHint) == "" {
		t.Error("the refusal of a mixed request has no hint")
	}
	c.exec(t, `UPDATE queengate.plans SET features = features - 'timers'`)
	c.settle(t)
	c.call(t, "POST", timersPath, mixed).shows(t, 403, "feature_gated")
	c.call(t, "POST", timersPath, mixed[:1]).shows(t, 200, `"cancelled"`)
	c.call(t, "DELETE", timersPath+"/q/b", nil).shows(t, 200, `"cancelled"`)

	c.maintain(t, m{"timers_fire": false})
	c.call(t, "GET", "/api/v1/pop/queue/q?wait=true&partitions=9", nil).shows(t, 200, `"transactionId"`, `"transactionId":"c"`)
}

func TestHeadersAndIDsSurviveEveryPath(t *testing.T) {
	t.Parallel()
	c := startEncrypting(t)
	sdk, ctx := c.sdk(t, c.full), t.Context()
	const headers = `"headers":{"kind":"classified"}`
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// Each source stores an item and returns its message id, if that is known in advance.
	sources := map[string]func(client.Item) string{
		"push":        func(it client.Item) string { check(sdk.Push(ctx, it)); return "" },
		"transaction": func(it client.Item) string { check(sdk.Transaction().Push(it).Commit(ctx)); return "" },
		"spool": func(it client.Item) string {
			c.maintain(t, m{"push": true})
			defer c.maintain(t, m{"push": false})
			if results, err := sdk.Push(ctx, it); err != nil || results[0].Status != wire.Buffered {
				t.Fatal(results, err)
			}
			return ""
		},
		"timer": func(it client.Item) string {
			check(sdk.Schedule(ctx, client.Timer{Key: "k", Delay: time.Hour, Item: it}))
			c.call(t, "GET", timersPath+"/"+it.Queue+"/k", nil).shows(t, 200, headers, `"payload":"Nw=="`)
			results, err := sdk.Schedule(ctx, client.Timer{Key: "k", Item: it})
			check(nil, err)
			return results[0].MessageID.String()
		},
	}
	deadLetterNext := func(queue string) client.Message {
		t.Helper()
		got, err := sdk.Pop(ctx, queue, client.PopOptions{Wait: 30 * time.Second})
		if err != nil || len(got) != 1 || got[0].Headers["kind"] != "classified" || string(got[0].Data) != "7" {
			t.Fatalf("%s: %+v, %v", queue, got, err)
		}
		c.ack(t, []m{{"transactionId": got[0].TransactionID, "partitionId": got[0].PartitionID, "leaseId": got[0].LeaseID, "status": "dlq"}}, nil)
		return got[0]
	}
	for _, encrypted := range []bool{true, false} {
		for source, store := range sources {
			queue := fmt.Sprint(source, "-", encrypted)
			c.call(t, "POST", "/api/v1/configure", m{"queue": queue, "options": m{"encryptionEnabled": encrypted}}).shows(t, 200)
			promised := store(client.Item{Queue: queue, TransactionID: "t", Payload: 7, Headers: &client.Headers{"kind": "classified"}})
			first := deadLetterNext(queue)
			if promised != "" && first.ID != promised {
				t.Errorf("%s: id %s, promised %s", queue, first.ID, promised)
			}
			c.call(t, "POST", "/api/v1/fetch", m{"entries": []m{{"queue": queue, "offset": 0}}}).shows(t, 200, headers)
			for _, path := range []string{"/api/v1/messages?queue=" + queue, "/api/v1/messages/" + first.PartitionID + "/t", "/api/v1/dlq?queue=" + queue} {
				c.call(t, "GET", path, nil).shows(t, 200, headers, first.ID)
				if r := c.call(t, "GET", path, nil, key(c.read)); strings.Contains(string(r.body), "classified") {
					t.Errorf("%s shows headers without the payload scope", path)
				}
			}
			c.call(t, "POST", "/api/v1/messages/"+first.PartitionID+"/t/retry", nil).shows(t, 200)
			deadLetterNext(queue)
			check(sdk.Redrive(ctx, client.RedriveRequest{DeadLetterFilter: client.DeadLetterFilter{Queue: queue}}))
			deadLetterNext(queue)
			if got := decode[m](t, c.call(t, "GET", "/api/v1/resources/queues/"+queue, nil).body)["retainedBytes"]; got != float64(3*len("7,"+headers)) {
				t.Errorf("%s: %v retained bytes", queue, got)
			}
		}
		var readable bool
		check(nil, c.db.QueryRow(ctx, `SELECT bool_or(blob LIKE '%classified%')
			FROM (SELECT blob FROM queen.log_segments UNION ALL SELECT payload FROM queen.log_dlq) stored`).Scan(&readable))
		if readable == encrypted {
			t.Errorf("encrypted %t, headers readable in the database %t", encrypted, readable)
		}
	}
}
