package broker

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestClearQueueOverHTTP(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.do("POST", "/api/v1/configure", `{"queue":"orders","options":{"leaseTime":77}}`).want(t, 200)
	w.push(`{"items":[{"queue":"orders","transactionId":"a","payload":1},{"queue":"orders","partition":"p","transactionId":"b","payload":1}]}`)
	if got := w.pop("orders?consumerGroup=g&subscriptionMode=all&partitions=0&autoAck=true"); len(got.Messages) != 2 {
		t.Fatal(got)
	}
	parked := w.parks("orders?consumerGroup=g")
	a := object(t, w.do("DELETE", "/api/v1/queues/orders/clear?partition=p", "").want(t, 200))
	want := map[string]any{"success": true, "queue": "orders", "partition": "p", "cleared": true, "deletedPartitions": 1.0, "deletedMessages": 1.0, "deletedDelayed": 0.0}
	if d := cmp.Diff(want, a); d != "" {
		t.Error(d)
	}
	w.do("DELETE", "/api/v1/queues/orders/clear", "").want(t, 200)
	detail := object(t, w.do("GET", "/api/v1/resources/queues/orders", "").want(t, 200))
	if len(detail["partitions"].([]any)) != 0 || detail["options"].(map[string]any)["leaseTime"] != 77.0 {
		t.Errorf("%v", detail)
	}
	if r := w.one("orders", "a"); r.Status != "queued" || *r.Offset != 0 {
		t.Errorf("the same transaction id after a clear: %+v", r)
	}
	if got := w.receive("the parked pop", parked); !slices.Equal(txns(got), []string{"a"}) {
		t.Errorf("%v", txns(got))
	}
	w.do("DELETE", "/api/v1/queues/nowhere/clear", "").want(t, 404)
}

func TestQueueOptionsAreListedInPages(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	for _, name := range []string{"b", "a", "B"} {
		w.do("POST", "/api/v1/configure", `{"queue":"`+name+`","options":{"task":"of `+name+`"}}`).want(t, 200)
	}
	for query, want := range map[string][]any{
		"": {nil, "B", "a", "b"}, "?limit=2": {"a", "B", "a"}, "?limit=1&after=a": {nil, "b"}, "?after=b": {nil},
	} {
		page := object(t, w.do("GET", "/api/v1/resources/queue-options"+query, "").want(t, 200))
		got := []any{page["nextAfter"]}
		for _, entry := range page["queues"].([]any) {
			q := entry.(map[string]any)
			got = append(got, q["name"])
			detail := object(t, w.do("GET", "/api/v1/resources/queues/"+q["name"].(string), "").want(t, 200))
			if d := cmp.Diff(detail["options"], q["options"]); d != "" {
				t.Error(d)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got nextAfter and the names %v, want %v", query, got, want)
		}
	}
	w.do("GET", "/api/v1/resources/queue-options?limit=0", "").want(t, 400)
}

// keys returns the names of an object in order.
func keys(o any) (names []string) {
	for k := range o.(map[string]any) {
		names = append(names, k)
	}
	slices.Sort(names)
	return names
}

// lacks reports which of the names an object does not have.
func lacks(o any, names string) (missing []string) {
	have := keys(o)
	for name := range strings.FieldsSeq(names) {
		if !slices.Contains(have, name) {
			missing = append(missing, name)
		}
	}
	return missing
}

func TestResourcesOverHTTP(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.push(`{"items":[{"queue":"shop.mail","payload":1},{"queue":"shop.mail","payload":2},{"queue":"shop.print","partition":"p","payload":3}]}`)
	w.pop("shop.mail?consumerGroup=g&subscriptionMode=all&batch=1")

	o := object(t, w.do("GET", "/api/v1/resources/overview", "").want(t, 200))
	if m := lacks(o, "queues partitions namespaces tasks messages lag throughput timestamp statsAge"); m != nil {
		t.Errorf("overview lacks %v", m)
	}
	if d := cmp.Diff(map[string]any{"total": 3.0, "pending": 3.0, "processing": 1.0, "completed": 0.0, "failed": 0.0, "deadLetter": 0.0}, o["messages"]); d != "" {
		t.Error(d)
	}
	if o["queues"] != 2.0 || o["partitions"] != 2.0 || o["namespaces"] != 1.0 || o["tasks"] != 2.0 || o["statsAge"] != 0.0 {
		t.Errorf("%v", o)
	}
	if m := lacks(o["lag"].(map[string]any)["time"], "avg median min max"); m != nil {
		t.Errorf("lag lacks %v", m)
	}
	if m := lacks(o["throughput"], "ingestedPerSecond processedPerSecond"); m != nil {
		t.Errorf("throughput lacks %v", m)
	}

	for path, want := range map[string]string{
		"/api/v1/resources/namespaces": `{"namespaces":[{"namespace":"shop","name":"shop","queues":2,"queueCount":2,"taskCount":2,"partitions":2,"messages":{"total":3,"pending":3,"processing":1}}]}`,
		"/api/v1/resources/tasks": `{"tasks":[{"task":"mail","name":"mail","queues":1,"queueCount":1,"namespaceCount":1,"partitions":1,"messages":{"total":2,"pending":2,"processing":1}},` +
			`{"task":"print","name":"print","queues":1,"queueCount":1,"namespaceCount":1,"partitions":1,"messages":{"total":1,"pending":1,"processing":0}}]}`,
		"/api/v1/resources/queues/shop.mail/depth?group=g": `{"queue":"shop.mail","group":"g","pending":2,` +
			`"processing":1,"ready":1,"retrying":0,"runnable":1,"partitionsPending":1,"partitionsReady":1,` +
			`"conflation":false,"effectivePending":2,"effectiveReady":1,"paused":false,"delayed":0,"partitions":[{"partition":"Default","pending":2,"processing":1,"ready":1,"retrying":0}]}`,
		"/api/v1/resources/queues/shop.print/depth": `{"queue":"shop.print","group":"__QUEUE_MODE__","pending":1,` +
			`"processing":0,"ready":1,"retrying":0,"runnable":1,"partitionsPending":1,"partitionsReady":1,` +
			`"conflation":false,"effectivePending":1,"effectiveReady":1,"paused":false,"delayed":0,"partitions":[{"partition":"p","pending":1,"processing":0,"ready":1,"retrying":0}]}`,
	} {
		if a := w.do("GET", path, "").want(t, 200); a.body != want {
			t.Errorf("%s: %s", path, cmp.Diff(want, a.body))
		}
	}
	w.do("GET", "/api/v1/resources/queues/nowhere/depth", "").want(t, 404)

	queues := object(t, w.do("GET", "/api/v1/resources/queues?stats=cached&limit=1&offset=1&namespace=shop", "").want(t, 200))["queues"].([]any)
	if len(queues) != 1 || queues[0].(map[string]any)["name"] != "shop.print" {
		t.Fatalf("%v", queues)
	}
	if m := lacks(queues[0], "id name namespace task createdAt partitions retainedBytes segments messages partitionCount priority leaseTime retryLimit maxSize encryptionEnabled"); m != nil {
		t.Errorf("queues lack %v", m)
	}
	detail := object(t, w.do("GET", "/api/v1/resources/queues/shop.mail", "").want(t, 200))
	if m := lacks(detail, "id name namespace task createdAt options partitions totals retainedBytes segments"); m != nil {
		t.Errorf("a queue lacks %v", m)
	}
	part := detail["partitions"].([]any)[0].(map[string]any)
	if m := lacks(part, "id name createdAt stats oldestMessage newestMessage"); m != nil {
		t.Errorf("a partition lacks %v", m)
	}
	stats := map[string]any{"total": 2.0, "pending": 2.0, "processing": 1.0, "completed": 0.0, "failed": nil, "deadLetter": 0.0}
	if d := cmp.Diff(stats, part["stats"]); d != "" {
		t.Error(d)
	}
	if d := cmp.Diff(stats, detail["totals"]); d != "" {
		t.Error(d)
	}

	listed := object(t, w.do("GET", "/api/v1/resources/partitions?queue=shop.mail", "").want(t, 200))
	if rows := listed["partitions"].([]any); len(rows) != 1 || listed["total"] != 1.0 || lacks(rows[0], "id name queue namespace task createdAt stats oldestMessage newestMessage retainedBytes segments") != nil {
		t.Errorf("%v", listed)
	}
	w.do("GET", "/api/v1/resources/partitions?limit=0", "").want(t, 400)
	if !json.Valid([]byte(w.do("GET", "/api/v1/resources/partitions?queue=%22", "").want(t, 200).body)) {
		t.Error("not JSON")
	}
}

func TestDelayedJobsAreCountedInListsDepthMetricsAndClear(t *testing.T) {
	t.Parallel()
	w := serveTimers(t, setup(t, nil).pool, nil)
	for _, job := range []string{`"queue":"q","txn":"a"`, `"queue":"q","txn":"b"`, `"queue":"q","txn":"c","partition":"p"`, `"queue":"r","txn":"d"`} {
		w.do("POST", "/api/v1/timers", `[{"op":"push","payload":"MQ==","delayMs":3600000,`+job+`}]`).want(t, 200)
	}
	w.sql(`INSERT INTO queen.timers (tenant_id, message_id, partition_id, deliver_at, created_at, updated_at, raw_bytes, shard, queue, timer_key, txn, producer_sub, payload)
		VALUES (gen_random_uuid(), gen_random_uuid(), 0, now() + interval '1 hour', now(), now(), 0, 0, 'q', 'of another tenant', '', '', '')`)
	w.wantInResponse("/resources/queues", `"total":0,"pending":0,"processing":0,"deadLetter":0,"delayed":3}`)
	w.wantInResponse("/resources/queues/r/depth", `"delayed":1,`)
	w.wantInResponse("/metrics", `queengate_queue_delayed_messages{queue="q"} 3`)
	for i, query := range []string{"?partition=p", ""} {
		got := decode[map[string]any](t, w.do("DELETE", "/api/v1/queues/q/clear"+query, "").want(t, 200))
		if got["deletedMessages"] != 0.0 || got["deletedDelayed"] != float64(i+1) {
			t.Errorf("clear%s: %v", query, got)
		}
	}
}
