package e2e

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// retained returns the storage that the cell has measured.
func (c *cluster) retained(t *testing.T) (bytes int) {
	t.Helper()
	noError(t, c.db.QueryRow(t.Context(), `SELECT (SELECT coalesce(sum(retained_bytes), 0) FROM queen.tenants WHERE tenant_id = c.broker_tenant_uuid)
		+ (SELECT coalesce(sum(bytes), 0) FROM queen.retained_ledger WHERE tenant_id = c.broker_tenant_uuid)
		FROM queengate.clusters c WHERE id = $1`, c.id).Scan(&bytes))
	return bytes
}

func (c *cluster) wantRetained(t *testing.T, want int) {
	t.Helper()
	if got := c.retained(t); got != want {
		t.Fatalf("the cluster retains %d bytes, want %d", got, want)
	}
}

func (c *cluster) asTenant(t *testing.T) adminClient {
	return adminClient{c.system, t, []callOption{key(c.full)}}
}

func TestLongIDsAndTraceEventsCountAsStorage(t *testing.T) {
	t.Parallel()
	id := strings.Repeat("i", 5064)
	item := m{"queue": "q", "transactionId": id, "payload": 1}
	timer := func(delay time.Duration) []m {
		op := timerIn(delay, "q", "k")
		op["txn"] = id
		return []m{op}
	}
	for name, tc := range map[string]struct {
		request string
		body    any
		bytes   int
	}{
		"push":        {"POST /api/v1/push", m{"items": []m{item}}, 5001},
		"transaction": {"POST /api/v1/transaction", m{"operations": []m{{"type": "push", "items": []m{item}}}}, 5001},
		"timer":       {"POST " + timersPath, timer(time.Hour), 5100},
		"fired timer": {"POST " + timersPath, timer(0), 5100},
		"trace":       {"POST /api/v1/traces", m{"transactionId": id, "data": 1, "consumerGroup": "g", "traceNames": []string{"a", "bc"}}, 5073},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := shared(t).newCluster(t, fmt.Sprintf(`{"max_retained_bytes":%d}`, 7+tc.bytes))
			app := c.asTenant(t)
			c.push(t, items("q", "p", "first", 1))
			first := c.pop(t, "q", "wait=true").Messages[0]
			if name == "trace" {
				tc.body.(m)["partitionId"] = first.PartitionID
			}
			if r := app.do(tc.request, tc.body); r.status >= 300 {
				t.Fatalf("%d %s", r.status, r.body)
			}
			// At once: only the gateway's estimate can know yet.
			app.want(403, tc.request, tc.body).has(`{"code":"storage_quota_exceeded"}`)
			if name == "fired timer" {
				c.pop(t, "q", "wait=true")
			}
			c.wantRetained(t, 7+tc.bytes)
			app.want(200, "DELETE /api/v1/resources/queues/q", nil)
			c.wantRetained(t, 0)
			app.want(200, "GET /api/v1/traces/by-name/a", nil).has(`{"total":0}`)
		})
	}
}

func TestTraceEventsPassWhilePushesAreBlocked(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, "")
	c.push(t, items("q", "p", "a", 1))
	msg := c.pop(t, "q", "wait=true").Messages[0]
	c.asOperator(t).want(200, "PUT /clusters/"+c.slug+"/status", m{"status": "push_blocked"})
	c.settle(t)
	c.asTenant(t).want(201, "POST /api/v1/traces", m{"transactionId": msg.TransactionID, "partitionId": msg.PartitionID, "data": 1})
}

func TestTheRetentionLimitBoundsTheDeduplicationWindow(t *testing.T) {
	t.Parallel()
	app := shared(t).newCluster(t, `{"max_retention_seconds":60}`).asTenant(t)
	app.want(200, "POST /api/v1/configure", `{"queue":"q","options":{"dedupWindowSeconds":86400}}`)
	app.want(403, "POST /api/v1/configure", `{"queue":"q","options":{"dedupWindowSeconds":86401}}`).has(`{"limit":{"name":"retention"}}`)
}

func TestEveryWayToCreateAGroupIsLimited(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_consumer_groups":1}`)
	app := c.asTenant(t)
	c.push(t, items("ns.task", "p", "a", 1))
	ways := []string{
		"GET /api/v1/pop/queue/ns.task?consumerGroup=%s",
		"GET /api/v1/pop/queue/ns.task?consumerGroup=%s&wait=true&timeout=300",
		"GET /api/v1/pop/queue/ns.task/partition/p?consumerGroup=%s",
		"GET /api/v1/pop/queue/absent?consumerGroup=%s",
		"GET /api/v1/pop?namespace=ns&consumerGroup=%s",
		"GET /api/v1/pop?namespace=absent&consumerGroup=%s",
		"POST /api/v1/consumer-groups/%s/queues/ns.task/seek",
		"POST /api/v1/consumer-groups/%s/queues/ns.task/partitions/p/seek",
	}
	try := func(way, group string) adminReply {
		if strings.HasPrefix(way, "GET") {
			return app.do(fmt.Sprintf(way, group), nil)
		}
		return app.do(fmt.Sprintf(way, group), `{"toEnd":true}`)
	}
	for i, first := range ways {
		group := fmt.Sprint("g", i)
		if r := try(first, group); r.status >= 300 {
			t.Fatalf("%s: %d %s", first, r.status, r.body)
		}
		for _, second := range ways {
			try(second, "other").has(`{"code":"quota_exceeded","limit":{"name":"groups","limit":1,"used":1}}`)
		}
		if r := try(ways[(i+1)%len(ways)], group); r.status >= 300 {
			t.Fatalf("the existing group is refused: %d %s", r.status, r.body)
		}
		app.want(200, "DELETE /api/v1/consumer-groups/"+group, nil)
	}

	var created atomic.Int64
	var racers sync.WaitGroup
	for i := range 8 {
		racers.Go(func() {
			if try(ways[6*(i%2)], fmt.Sprint("racer", i)).status < 300 {
				created.Add(1)
			}
		})
	}
	if racers.Wait(); created.Load() != 1 {
		t.Errorf("%d groups were created at once, want 1", created.Load())
	}
	if got := c.pop(t, "ns.task", "wait=true").Messages; len(got) != 1 {
		t.Errorf("a consumer without a group got %d messages, want 1", len(got))
	}
	app.want(200, "DELETE /api/v1/resources/queues/ns.task", nil)
	app.want(204, "GET /api/v1/pop/queue/q?consumerGroup=last", nil)

	c.asOperator(t).want(200, "PUT /clusters/"+c.slug+"/mode", m{"groups": "shadow"})
	c.settle(t)
	poll := app.want(204, "GET /api/v1/pop/queue/q?consumerGroup=shadowed&wait=true&timeout=300", nil)
	if name := poll.header.Get(wire.HeaderLimitName); name != wire.LimitGroups {
		t.Errorf("a parked poll reports the shadow limit %q, want groups", name)
	}
}

func TestARequestMayEndATenthAboveTheStorageLimit(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_retained_bytes":204800}`)
	app := c.asTenant(t)
	refusal := app.want(403, "POST /api/v1/push", pushOfSize(10_000_000)).has(`{"code":"storage_quota_exceeded"}`)
	if want := "the request has 10000000 bytes, and at most 225280 fit"; !strings.Contains(refusal.text("error"), want) {
		t.Errorf("want %q in %s", want, refusal.body)
	}
	app.want(403, "POST /api/v1/push", pushOfSize(225_281))
	c.push(t, pushOfSize(225_280))
	app.want(403, "POST /api/v1/push", pushOfSize(3))

	msg := c.pop(t, "q", "wait=true").Messages[0]
	if r := c.ack(t, []m{ackOf(msg, "dlq")}, nil); !r[0].Success {
		t.Fatalf("ack: %+v", r[0])
	}
	if got := c.retained(t); got < 2*225_280 {
		t.Errorf("the cluster retains %d bytes, want the message and its dead letter", got)
	}
}
