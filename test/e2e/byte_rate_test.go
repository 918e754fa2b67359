package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// payloadOf returns a JSON string of n bytes, with its quotes.
func payloadOf(n int) string { return strings.Repeat("x", n-2) }

func pushOfSize(bytes int) m { return m{"items": []m{{"queue": "q", "payload": payloadOf(bytes)}}} }

func TestEveryKindOfPushTakesFromTheByteRate(t *testing.T) {
	t.Parallel()
	id := uuid.NewString()
	item := m{"queue": "q", "transactionId": strings.Repeat("i", 200), "payload": payloadOf(100)}
	cycle := func(bytes int) m {
		state := []m{{"type": "upsert", "key": "k", "value": payloadOf(bytes - 1)}}
		return m{"query_id": id, "partition_id": id, "consumer_group": "g", "state_ops": state}
	}
	for name, tc := range map[string]struct {
		request   string
		body      any
		remaining string
	}{
		"push":        {"POST /api/v1/push", m{"items": []m{item}}, "50"},
		"transaction": {"POST /api/v1/transaction", m{"operations": []m{{"type": "push", "items": []m{item}}}}, "50"},
		"timer":       {"POST " + timersPath, []m{timerIn(time.Hour, "q", "k")}, "50"},
		"trace":       {"POST /api/v1/traces", m{"transactionId": "a", "partitionId": id, "data": payloadOf(82)}, "49"},
		"ephemeral":   {"POST /api/v1/ephemeral/push", m{"queue": "q", "messages": []m{{"payload": payloadOf(100)}}}, "50"},
		"cycle":       {"POST /streams/v1/cycle", cycle(100), "50"},
		"large cycle": {"POST /streams/v1/cycle", cycle(5000), "0"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			app := shared(t).newCluster(t, `{"max_bytes_per_sec":0.01,"bytes_burst":150}`).asTenant(t)
			first := app.do(tc.request, tc.body)
			if got := first.header.Get(wire.HeaderLimitName) + " " + first.header.Get(wire.HeaderLimitRemaining); got != "bytes "+tc.remaining {
				t.Errorf("got %q, want %s bytes left: %d %s", got, tc.remaining, first.status, first.body)
			}
			second := app.want(429, tc.request, tc.body).has(`{"limit":{"name":"bytes","limit":0.01,"unit":"bytes_per_second"}}`)
			if policy := second.header.Get(wire.HeaderRateLimitPolicy); policy != `"bytes";q=150;w=15000;qu="bytes"` {
				t.Errorf("RateLimit-Policy: %s", policy)
			}
		})
	}
}

func TestASpentByteRateRefusesOnlyPushes(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_bytes_per_sec":0.01,"bytes_burst":100}`)
	app := c.asTenant(t)
	app.want(413, "POST /api/v1/push", pushOfSize(101)).has(`{"code":"batch_exceeds_burst","limit":{"name":"bytes","limit":100,"used":101}}`)
	c.push(t, pushOfSize(100))
	app.want(429, "POST /api/v1/push", pushOfSize(3))

	msg := c.pop(t, "q", "wait=true").Messages[0]
	if r := c.ack(t, []m{ackOf(msg, "dlq")}, nil); !r[0].Success {
		t.Fatalf("ack: %+v", r[0])
	}
	app.want(200, fmt.Sprintf("POST /api/v1/messages/%s/%s/retry", msg.PartitionID, msg.TransactionID), m{})
	app.want(200, "POST /api/v1/kv", `{"operations":[`+kvPut("k", strings.Repeat("1", 500))+`]}`)
	c.asOperator(t).get("/clusters/" + c.slug + "/limits/bytes/history").has(`{"allowed":0.01,"burst":100}`)
}

func TestAKeysByteRateSurvivesEditsAndRotation(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_payload_bytes":100}`)
	op, keys := c.asOperator(t), "/clusters/"+c.slug+"/keys"
	created := op.want(201, "POST "+keys, m{"name": "uploads", "scopes": []string{"produce"}})
	path := keys + "/" + created.text("id")
	op.want(400, "PATCH "+path, `{"limits":{"max_bytes_per_sec":1,"bytes_burst":0.5}}`)
	op.want(200, "PATCH "+path, `{"limits":{"max_bytes_per_sec":0.01}}`).has(`{"limits":{"max_bytes_per_sec":0.01}}`)
	rotated := op.want(201, "POST "+path+"/rotate", m{}).has(`{"limits":{"max_bytes_per_sec":0.01}}`)
	c.settle(t)
	op.with(key(created.text("key"))).want(201, "POST /api/v1/push", pushOfSize(100))
	successor := op.with(key(rotated.text("key")))
	successor.want(429, "POST /api/v1/push", pushOfSize(100)).has(`{"limit":{"name":"key_bytes"}}`)
	c.push(t, pushOfSize(100))

	op.want(200, "PUT /clusters/"+c.slug+"/mode", m{"key_bytes": "shadow"})
	testkit.Eventually(t, testkit.Patience, "shadow mode to admit the push", func() bool {
		return successor.do("POST /api/v1/push", pushOfSize(100)).status == 201
	})
}
