package e2e

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// billedMessages is what a bill says of one operation.
type billedMessages struct{ stored, delivered, quota int64 }

// awaitBill waits until a cluster's report by operation equals want, and checks that the quota agrees with it.
func (a adminClient) awaitBill(cluster string, want map[string]billedMessages) {
	a.t.Helper()
	var got map[string]billedMessages
	var quota int64
	defer func() {
		if a.t.Failed() {
			a.t.Logf("the bill is %+v, want %+v", got, want)
		}
	}()
	testkit.Eventually(a.t, time.Minute, "the bill to equal the client's ledger", func() bool {
		got, quota = map[string]billedMessages{}, 0
		for _, r := range decode[wire.List[wire.UsageRow]](a.t, a.get("/usage?group=month&by=op&cluster="+cluster).body).Items {
			if b := (billedMessages{r.Stored, r.Delivered, r.QuotaMessages}); b != (billedMessages{}) {
				got[r.Op], quota = b, quota+b.quota
			}
		}
		return maps.Equal(got, want)
	})
	testkit.Eventually(a.t, time.Minute, fmt.Sprint("the monthly quota to count ", quota), func() bool {
		return decode[wire.UsageForecast](a.t, a.get("/clusters/"+cluster+"/usage/forecast").body).Used == quota
	})
}

// failMessages pushes n messages to the queue and moves them to its dead letters.
func (a adminClient) failMessages(queue string, n int) {
	a.t.Helper()
	a.want(201, "POST /api/v1/push", items(queue, "p", "dead", n))
	for range n {
		msg := decode[popAnswer](a.t, a.want(200, "GET /api/v1/pop/queue/"+queue+"?batch=1&wait=true", nil).body).Messages[0]
		a.want(200, "POST /api/v1/ack", ackOf(msg, "dlq"))
	}
}

type redriveState struct {
	ID, State string
	Progress  struct{ Moved int64 }
}

func (a adminClient) redrive(queue string, rate int) string {
	a.t.Helper()
	return a.want(202, "POST /api/v1/dlq/redrive", m{"queue": queue, "rate": rate}).text("id")
}

func (a adminClient) awaitRedrive(id string, ok func(redriveState) bool) (r redriveState) {
	a.t.Helper()
	testkit.Eventually(a.t, time.Minute, "the redrive to advance", func() bool {
		reply := a.do("GET /api/v1/dlq/redrive/"+id, nil)
		r = decode[redriveState](a.t, reply.body)
		return reply.status == 200 && ok(r)
	})
	return r
}

func redriveBegun(r redriveState) bool { return r.Progress.Moved > 0 }
func redriveEnded(r redriveState) bool { return r.State != "running" }

func TestTheBillEqualsTheClientsLedgerWithEveryFeature(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	avoidMonthEnd()
	q := shared(t).newStreamQuery(t, `{"monthly_msgs_quota":100000}`) // it has pushed and popped one message
	c, op := q.cluster, shared(t).asOperator(t)
	plan := op.newPlan()
	op.want(200, "PATCH /plans/"+plan, m{"monthly_basis": "push+delivery", "features": m{"kv": true, "timers": true, "streams": true, "ephemeral": true, "traces": true}})
	op.awaitBill(c.slug, map[string]billedMessages{"push": {1, 0, 1}, "delivery": {0, 1, 0}})
	c.exec(t, "SELECT queengate.assign_plan($1, $2)", c.id, plan)
	c.settle(t)

	ledger := map[string]billedMessages{"push": {1, 0, 1}, "delivery": {0, 1, 0}}
	note := func(op string, stored, delivered int) {
		b := ledger[op]
		b.stored, b.delivered = b.stored+int64(stored), b.delivered+int64(delivered)
		if op != "ephemeral" {
			b.quota += int64(stored + delivered)
		}
		ledger[op] = b
	}
	push := func(body m) {
		for _, r := range c.push(t, body) {
			if r.Status == "queued" {
				note("push", 1, 0)
			}
		}
	}
	seen := map[string]bool{}
	pop := func(queue, group string, batch int) []message {
		query := fmt.Sprintf("wait=true&batch=%d&subscriptionMode=all&consumerGroup=%s", batch, group)
		got := c.pop(t, queue, query).Messages
		for _, msg := range got {
			if !seen[group+msg.ID] {
				note("delivery", 0, 1)
			}
			seen[group+msg.ID] = true
		}
		return got
	}

	// Duplicates, nacks and a second group.
	push(items("orders", "p", "a", 40))
	push(items("orders", "p", "a", 100))
	c.ack(t, []m{ackOf(pop("orders", "g", 1)[0], "failed")}, "g")
	batch := pop("orders", "g", 60)
	c.ack(t, []m{ackOf(batch[9], "completed"), ackOf(batch[10], "failed")}, "g")
	batch = pop("orders", "g", 100)
	pop("orders", "h", 30)

	// A transaction with everything, and its repeat.
	ack := ackOf(batch[len(batch)-1], "completed")
	ack["type"], ack["consumerGroup"] = "ack", "g"
	tx := m{
		"operations": []m{ack, {"type": "push", "items": items("out", "p", "t", 3)["items"]}},
		"kv":         []m{{"op": "incr", "ns": "n", "key": "k", "delta": 1, "forever": true}}, "timers": []m{timerIn(time.Hour, "later", "a")},
	}
	q.want(200, "POST /api/v1/transaction", tx).has(`{"success":true}`)
	note("txn", 4, 0)
	q.want(200, "POST /api/v1/transaction", tx).has(`{"success":false}`)

	q.want(200, "POST "+timersPath, []m{timerIn(0, "fired", "a")})
	note("timers", 1, 0)
	pop("fired", "g", 1)
	q.want(200, "PUT /api/v1/kv/n/x", `{"value":1,"forever":true}`)
	q.want(201, "POST /api/v1/traces", m{"transactionId": "a-0", "partitionId": batch[0].PartitionID, "data": 1})
	q.post(200, "cycle", sinkItems(5))
	note("streams", 5, 0)
	q.post(200, "cycle", sinkItems(5))
	q.post(200, "cycle", setState("v"))
	q.want(200, "POST /api/v1/fetch", `{"entries":[{"queue":"orders","partition":"p","offset":93}]}`)
	note("delivery", 0, 7)
	c.ephemeral(t, "POST push", ephemeralPush("e", 5, 5, 5), 201, "")
	c.ephemeral(t, "GET pop?queue=e&batch=10", nil, 200, "xxx")
	note("ephemeral", 3, 3)

	// A redrive that is cancelled and started again moves each dead letter once.
	q.failMessages("failing", 12)
	note("push", 12, 0)
	note("delivery", 0, 12)
	id := q.redrive("failing", 1)
	q.awaitRedrive(id, redriveBegun)
	moved := decode[redriveState](t, q.want(200, "DELETE /api/v1/dlq/redrive/"+id, nil).body).Progress.Moved
	note("replay", int(moved), 0)
	op.awaitBill(c.slug, ledger)
	note("replay", int(q.awaitRedrive(q.redrive("failing", 1000), redriveEnded).Progress.Moved), 0)
	copies := len(c.pop(t, "failing", "wait=true&batch=100").Messages)
	note("delivery", 0, copies)
	if originals := len(pop("failing", "g", 100)); copies != 12 || originals != 12 {
		t.Errorf("the queue has %d copies and %d originals, want 12 of each", copies, originals)
	}
	op.awaitBill(c.slug, ledger)
}

func TestARedriveReservesItsMonthlyQuota(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	avoidMonthEnd()
	c := shared(t).newCluster(t, `{"monthly_msgs_quota":59}`)
	app, op := c.asTenant(t), c.asOperator(t)
	app.failMessages("q", 30)
	app.want(403, "POST /api/v1/dlq/redrive", m{"queue": "q"}).has(`{"limit":{"name":"month","limit":59,"used":30}}`)
	c.override(t, `{"monthly_msgs_quota":60}`)
	c.settle(t)

	id := app.redrive("q", 1)
	app.want(403, "POST /api/v1/push", items("other", "p", "a", 1)).has(`{"limit":{"name":"month"}}`)
	app.awaitRedrive(id, redriveBegun)
	app.want(200, "DELETE /api/v1/dlq/redrive/"+id, nil)

	// The cancel has freed exactly what the rest needs. A lower quota then stops the redrive.
	id = app.redrive("q", 1)
	c.override(t, `{"monthly_msgs_quota":31}`)
	if r := app.awaitRedrive(id, redriveEnded); r.State != "failed" {
		t.Fatalf("over its quota the redrive is %s", r.State)
	}
	c.override(t, `{"monthly_msgs_quota":60}`)
	c.settle(t)
	if r := app.awaitRedrive(app.redrive("q", 1000), redriveEnded); r.State != "done" {
		t.Fatalf("within its quota the redrive is %s", r.State)
	}
	op.awaitBill(c.slug, map[string]billedMessages{"push": {30, 0, 30}, "delivery": {0, 30, 0}, "replay": {30, 0, 30}})
}
