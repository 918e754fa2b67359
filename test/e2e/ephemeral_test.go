package e2e

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// ephemeral sends "METHOD path" and requires a status and a part of the response.
func (c *cluster) ephemeral(t *testing.T, request string, body any, status int, part string, opts ...callOption) {
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	if r := c.call(t, method, "/api/v1/ephemeral/"+path, body, opts...); r.status != status || !strings.Contains(string(r.body), part) {
		t.Fatalf("%s: %d %s, want %d with %s", request, r.status, r.body, status, part)
	}
}

// ephemeralPush is a push of one message per size, in bytes.
func ephemeralPush(queue string, sizes ...int) m {
	var messages []m
	for _, size := range sizes {
		messages = append(messages, m{"payload": strings.Repeat("x", size-2)})
	}
	return m{"queue": queue, "messages": messages}
}

func TestEphemeralRolesAndIsolation(t *testing.T) {
	t.Parallel()
	c, other := shared(t).newCluster(t, ""), shared(t).newCluster(t, "")
	c.ephemeral(t, "POST push", ephemeralPush("q", 9), 403, "forbidden", key(c.consume))
	c.ephemeral(t, "POST push", ephemeralPush("q", 9), 201, "", key(c.produce))
	c.ephemeral(t, "POST push", m{"queue": "q"}, 400, "ephemeral_bad_request")
	c.ephemeral(t, "GET pop?queue=q", nil, 403, "forbidden", key(c.produce))
	c.ephemeral(t, "GET pop?queue=q", nil, 403, "forbidden", key(c.read))
	c.ephemeral(t, "POST reset", m{"queue": "q"}, 403, "forbidden", key(c.consume))
	c.ephemeral(t, "GET queues", nil, 200, `"depth":1`, key(c.read))
	other.ephemeral(t, "GET queues", nil, 200, `"cellBytes":0,"count":0`)
	other.ephemeral(t, "GET pop?queue=q&group=g", nil, 200, `"messages":[]`)
	if got := c.pop(t, "q", ""); len(got.Messages) > 0 {
		t.Errorf("the durable queue of the same name delivered %v", got)
	}

	q := c.sdk(t, c.consume).Ephemeral("q")
	for _, step := range []struct {
		settle func(context.Context, string, ...wire.EphemeralMessage) ([]wire.EphemeralAckResult, error)
		want   string
	}{{q.Nack, "redelivered"}, {q.Ack, "acked"}} {
		messages, err := q.Pop(t.Context(), client.EphemeralPopOptions{Group: "g", Wait: time.Minute})
		if err != nil || len(messages) != 1 {
			t.Fatal(messages, err)
		}
		other.ephemeral(t, "POST ack", m{"queue": "q", "group": "g", "acks": []m{{"id": messages[0].ID}}}, 200, "unknown")
		if results, err := step.settle(t.Context(), "g", messages...); err != nil || results[0].Outcome != step.want {
			t.Fatal(results, err)
		}
	}
}

func TestEphemeralPlanLimits(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{"eph_max_bytes":100,"eph_max_queues":2,"max_payload_bytes":60,"max_retained_bytes":1}`)
	c.ephemeral(t, "POST push", ephemeralPush("a", 61), 413, "payload_too_large")
	c.ephemeral(t, "POST push", ephemeralPush("a", 60), 201, "")
	c.ephemeral(t, "POST push", ephemeralPush("b", 41), 403, `"eph_bytes"`)
	c.ephemeral(t, "POST push", ephemeralPush("b", 40), 201, "")
	c.ephemeral(t, "GET pop?queue=c", nil, 403, `"eph_queues"`)
	c.ephemeral(t, "POST configure", m{"queue": "c"}, 403, `"eph_queues"`)
	c.ephemeral(t, "DELETE queue/a", nil, 200, "")
	c.ephemeral(t, "POST push", ephemeralPush("c", 60), 201, "")

	c = shared(t).newCluster(t, `{"max_msgs_per_sec":0.01,"msgs_burst":3}`)
	c.ephemeral(t, "POST push", ephemeralPush("q", 2, 2), 201, "")
	c.ephemeral(t, "POST push", ephemeralPush("q", 2, 2), 429, "rate_limited")
}

func TestEphemeralPopHoldsALongPollSlotUntilHangUp(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_parked_pops":1}`)
	var poll sync.WaitGroup
	defer poll.Wait()
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	poll.Go(func() { _, _ = c.try(ctx, "GET", "/api/v1/ephemeral/pop?queue=q&wait=true&timeout=80000", nil) })
	succeeds := func(path string) func() bool {
		return func() bool { return c.call(t, "GET", "/api/v1/ephemeral/"+path, nil).status == 200 }
	}
	testkit.Eventually(t, testkit.Patience, "the pop to create its queue", succeeds("queues/q/depth"))
	c.ephemeral(t, "GET pop?queue=q&wait=true&timeout=1", nil, 429, "parked")
	hangUp()
	testkit.Eventually(t, testkit.Patience, "the slot to be free", succeeds("pop?queue=q&wait=true&timeout=1"))
}
