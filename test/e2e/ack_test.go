package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// The response has a result for each ack, in the order of the request. The decision table is tested in broker/store.
func TestAckResultsReachTheResponse(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, "")
	type result struct {
		success, released, dlq, noop bool
		err                          string
	}
	type ack struct {
		offset int
		status string
		want   result
	}
	done := result{success: true, released: true}
	for queue, tt := range map[string]struct {
		autoAck bool
		lease   string // replaces the pop's
		acks    []ack
	}{
		"kept":     {acks: []ack{{0, "completed", result{success: true}}}},
		"released": {acks: []ack{{2, "ok", done}, {0, "completed", done}}},
		"returned": {acks: []ack{{0, "failed", done}, {1, "retry", done}}},
		"dead":     {acks: []ack{{0, "completed", done}, {1, "dlq", result{success: true, released: true, dlq: true}}}},
		"refused":  {lease: "00000000-0000-7000-8000-000000000000", acks: []ack{{0, "completed", result{err: "invalid or expired lease"}}}},
		"late": {autoAck: true, acks: []ack{
			{0, "completed", result{success: true, noop: true}}, {1, "failed", result{err: "already committed"}},
		}},
	} {
		t.Run(queue, func(t *testing.T) {
			t.Parallel()
			c.push(t, items(queue, "p", "t", 3))
			messages := c.pop(t, queue, fmt.Sprint("batch=3&autoAck=", tt.autoAck)).Messages
			if len(messages) != 3 {
				t.Fatalf("popped %d messages", len(messages))
			}
			var request []m
			for _, a := range tt.acks {
				item := ackOf(messages[a.offset], a.status)
				switch {
				case tt.autoAck:
					delete(item, "leaseId")
				case tt.lease != "":
					item["leaseId"] = tt.lease
				}
				request = append(request, item)
			}
			results := c.ack(t, request, nil)
			if len(results) != len(request) {
				t.Fatalf("got %d results for %d acks", len(results), len(request))
			}
			for i, r := range results {
				want := tt.acks[i].want
				got := result{success: r.Success, released: r.LeaseReleased, dlq: r.DLQ, noop: r.Noop}
				if r.Error != nil {
					got.err = *r.Error
				}
				if want.err != "" && strings.Contains(got.err, want.err) {
					got.err = want.err
				}
				if got != want || r.Index != i || r.TransactionID != messages[tt.acks[i].offset].TransactionID {
					t.Errorf("result %d is %+v with the index %d and the id %s, want %+v", i, got, r.Index, r.TransactionID, want)
				}
			}
		})
	}
}

func TestTheFourthFailureDeadLetters(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := shared(t).newCluster(t, "")
	c.push(t, items("q", "p", "poison", 2))
	for round := 1; round <= 4; round++ {
		got := c.pop(t, "q", "batch=2&consumerGroup=g&subscriptionMode=all")
		if len(got.Messages) == 0 || got.Messages[0].Offset != 0 || got.Messages[0].DeliveryAttempt != round {
			t.Fatalf("round %d: got %+v", round, got.Messages)
		}
		r := c.ack(t, []m{ackOf(got.Messages[0], "failed")}, "g")
		if !r[0].Success || r[0].DLQ != (round == 4) {
			t.Errorf("round %d: %+v", round, r[0])
		}
	}
	var reason, payload string
	err := c.db.QueryRow(t.Context(), `SELECT error, convert_from(payload::text::bytea, 'UTF8') FROM queen.log_dlq d
		WHERE transaction_id = 'poison-0' AND tenant_id = (SELECT broker_tenant_uuid FROM queengate.clusters WHERE id = $1::uuid)`, c.id).Scan(&reason, &payload)
	if err != nil {
		t.Fatal(err)
	}
	if reason != "Retries exhausted" {
		t.Errorf("reason %q", reason)
	}
	if next := c.pop(t, "q", "batch=2&consumerGroup=g"); len(next.Messages) != 1 || next.Messages[0].Offset != 1 {
		t.Errorf("after the dead letter: %+v", next.Messages)
	}
}

func TestLateAndForeignAcks(t *testing.T) {
	t.Parallel()
	s := shared(t)
	c, other := s.newCluster(t, ""), s.newCluster(t, "")
	c.push(t, items("q", "p", "t", 1))
	got := c.pop(t, "q", "batch=1").Messages
	if len(got) != 1 {
		t.Fatal("nothing popped")
	}
	errOf := func(rs []ackResult) string {
		if rs[0].Error == nil {
			return ""
		}
		return *rs[0].Error
	}
	foreign := errOf(other.ack(t, []m{ackOf(got[0], "completed")}, nil))
	missing := ackOf(got[0], "completed")
	missing["partitionId"] = "0198f000-0000-7000-8000-000000000001"
	if unknown := errOf(other.ack(t, []m{missing}, nil)); foreign == "" || foreign != unknown {
		t.Errorf("a foreign partition says %q, an unknown one %q", foreign, unknown)
	}
	unresolvable := ackOf(got[0], "completed")
	unresolvable["transactionId"] = "never"
	if e := errOf(c.ack(t, []m{unresolvable}, nil)); !strings.Contains(e, "unresolvable") {
		t.Errorf("an unknown id says %q", e)
	}
	if e := errOf(c.ack(t, []m{ackOf(got[0], "completed")}, "nobody")); !strings.Contains(e, "consumer not found") {
		t.Errorf("a group that never popped says %q", e)
	}
	if r := c.ack(t, []m{ackOf(got[0], "completed")}, nil); !r[0].Success || !r[0].LeaseReleased {
		t.Errorf("the right ack: %+v", r[0])
	}
	again := ackOf(got[0], "completed")
	delete(again, "leaseId")
	if r := c.ack(t, []m{again}, nil); !r[0].Success || !r[0].Noop {
		t.Errorf("a repeated ack: %+v", r[0])
	}
	for name, a := range map[string]m{"no partition": {"transactionId": "t-0"}, "no id": {"partitionId": got[0].PartitionID}, "a malformed partition": {"transactionId": "t-0", "partitionId": "p"}} {
		if e := errOf(c.ack(t, []m{a}, nil)); e == "" {
			t.Errorf("%s succeeded", name)
		}
	}
}

func TestLeases(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, "")
	c.push(t, items("q", "p", "t", 3))
	first := c.pop(t, "q", "batch=3&leaseSeconds=3")
	if len(first.Messages) != 3 || first.LeaseID == "" {
		t.Fatalf("got %+v", first)
	}
	if second := c.pop(t, "q", "batch=3"); len(second.Messages) != 0 {
		t.Error("a leased partition was delivered to a second consumer")
	}
	type extended struct {
		Success   bool
		Renewed   int
		NewExpiry *string `json:"newExpiresAt"`
		Snake     *string `json:"lease_expires_at"`
	}
	extend := func(lease string, body any) extended {
		r := c.call(t, "POST", "/api/v1/lease/"+lease+"/extend", body)
		if r.status != http.StatusOK {
			t.Fatalf("extend: %d %s", r.status, r.body)
		}
		return decode[extended](t, r.body)
	}
	e := extend(first.LeaseID, `{"seconds":3}`)
	if !e.Success || e.Renewed != 1 || e.NewExpiry == nil || *e.NewExpiry != *e.Snake {
		t.Errorf("extend: %+v", e)
	}
	if e := extend("0198f000-0000-7000-8000-000000000001", nil); e.Success || e.Renewed != 0 || e.NewExpiry != nil {
		t.Errorf("an unknown lease: %+v", e)
	}
	// A parked poll is woken by the end of the lease, without a push.
	redelivered := c.pop(t, "q", "batch=3&wait=true&timeout=20000")
	if len(redelivered.Messages) != 3 || redelivered.Messages[0].DeliveryAttempt != 2 {
		t.Fatalf("after expiry: %+v", redelivered)
	}
	if r := c.ack(t, []m{ackOf(first.Messages[0], "completed")}, nil); r[0].Success || r[0].Error == nil || !strings.Contains(*r[0].Error, "invalid_lease") {
		t.Errorf("the lost lease acknowledged: %+v", r[0])
	}
}

func TestAnAckWithTheNextBatchIsBilledAsBothCalls(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	c := shared(t).newCluster(t, "")
	op := c.asOperator(t)
	created := op.want(201, "POST /clusters/"+c.slug+"/keys", m{"name": "worker", "scopes": []string{"produce", "consume"}})
	app := op.with(key(created.text("key")))
	const next = "?next=true&queue=q&batch=1&wait=true&timeout=30000"
	only := func(body []byte) m {
		t.Helper()
		got := decode[popAnswer](t, body).Messages
		if len(got) != 1 {
			t.Fatalf("got %s, want one message", body)
		}
		return ackOf(got[0], "completed")
	}
	c.push(t, items("q", "p", "a", 2))
	ack := only(app.want(200, "GET /api/v1/pop/queue/q?batch=1&wait=true", nil).body)
	ack["type"] = "ack"
	ready := app.want(200, "POST /api/v1/transaction"+next, m{"operations": []m{ack, {"type": "push", "items": []m{{"queue": "out", "payload": 1}}}}})
	ready.has(`{"result":{"success":true}}`)

	// This message arrives while the ack waits.
	c.call(t, "POST", timersPath, []m{timerIn(300*time.Millisecond, "q", "late")})
	waited := app.want(200, "POST /api/v1/ack"+next, only(ready.body))
	waited.has(`{"result":[{"success":true}]}`)
	only(waited.body)

	report := "/usage?group=month&by=op&cluster=" + c.slug + "&key=" + created.text("public_id")
	testkit.Eventually(t, time.Minute, "five requests to be metered", func() bool {
		return sumUsage(decode[wire.List[wire.UsageRow]](t, op.get(report).body).Items).requests >= 5
	})
	op.get(report).has(`{"items":[
		{"op":"ack","requests":1,"messages_delivered":0},
		{"op":"delivery","requests":3,"messages_delivered":3},
		{"op":"txn","requests":1,"messages_stored":1,"messages_delivered":0}]}`)
}
