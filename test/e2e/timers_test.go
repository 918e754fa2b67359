package e2e

import (
	"strings"
	"testing"
	"time"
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
	c.call(t, "POST", timersPath, []m{timerIn(time.Hour, "q", "c"), {"op": "schedule"}}).shows(t, 400, `"code":"timers_bad_request"`, "timers_queue_required")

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
	c.call(t, "GET", timersPath+"/q?mode=count&prefix=a&limit=1", nil).shows(t, 400, `"code":"timers_bad_request"`)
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
