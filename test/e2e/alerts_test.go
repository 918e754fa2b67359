//go:build system

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestWebhooksReportLagAndDeadLetters(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{Env: []string{"QUEENGATE_WEBHOOKS_NETWORKS=127.0.0.1/32", "QUEENGATE_WEBHOOKS_CHECK_INTERVAL=200ms"}})
	events := make(chan string, 100)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var e struct {
			Type string
			Data m
		}
		if err := json.NewDecoder(r.Body).Decode(&e); err != nil {
			t.Error(err)
		}
		events <- fmt.Sprintln(e.Type, e.Data["state"], e.Data["queue"], e.Data["group"], e.Data["lag_messages"], e.Data["dead_letters"], e.Data["paused"])
	}))
	defer receiver.Close()
	expect := func(want string) {
		t.Helper()
		select {
		case got := <-events:
			if got != want+"\n" {
				t.Fatalf("received %q, want %q", got, want)
			}
		case <-time.After(time.Minute):
			t.Fatalf("did not receive %q", want)
		}
	}
	op, c := s.asOperator(t), s.newCluster(t, `{}`)
	hooks := "/clusters/" + c.slug + "/webhooks"
	op.want(400, "POST "+hooks, m{"url": receiver.URL, "events": []string{"key.expiring"}, "thresholds": m{"dead_letters": 0}})
	op.want(400, "POST "+hooks, m{"url": receiver.URL, "thresholds": m{"lag_seconds": -1}})
	op.want(400, "POST /webhooks", m{"url": receiver.URL, "thresholds": m{"dead_letters": 0}})
	hook := hooks + "/" + op.want(201, "POST "+hooks, m{
		"url": receiver.URL, "events": []string{"alert.lag", "alert.dead_letters", "messages.expired"}, "thresholds": m{"lag_messages": 8, "dead_letters": 0},
	}).text("id")
	op.want(400, "PATCH "+hook, m{"events": []string{"alert.lag"}})

	c.push(t, items("q", "p", "m", 10))
	const pop = "GET /pop/queue/q?consumerGroup=g&subscriptionMode=all&wait=true"
	partition := c.pop(t, "q", "consumerGroup=g&subscriptionMode=all&wait=true&batch=1").PartitionID
	expect("alert.lag firing q g 10 <nil> false")

	// The lag stays above half of its threshold, so only the dead letter is reported.
	c.expect(t, `POST /ack {"transactionId":"m-0","partitionId":"`+partition+`","consumerGroup":"g","status":"dlq"}`, 200, `"dlq":true`)
	expect("alert.dead_letters firing q <nil> <nil> 1 <nil>")
	c.expect(t, pop+"&autoAck=true&batch=4", 200, "")
	op.want(200, "PATCH "+hook, m{"thresholds": m{"lag_messages": 8}})
	expect("alert.dead_letters resolved q <nil> <nil> <nil> <nil>")
	c.expect(t, pop+"&autoAck=true&batch=1", 200, "")
	expect("alert.lag resolved q g 4 <nil> false")

	// A paused group still alerts, and the event says that it is paused.
	c.expect(t, "POST /consumer-groups/g/queues/q/pause", 200, "")
	c.push(t, items("q", "p", "more", 10))
	expect("alert.lag firing q g 14 <nil> true")

	_, err := c.db.Exec(t.Context(), `WITH history AS (
			INSERT INTO queen.retention_history (tenant_id, queue, kind, messages, raw_bytes, unfinished, at)
			SELECT tenant_id, name, 'retention', 12, 0, 7, now() - interval '2 hours' FROM queen.queues)
		UPDATE queengate.expiry_checks SET due_at = now(), checked_until = now() - interval '3 hours'`)
	noError(t, err)
	expect("messages.expired <nil> <nil> <nil> <nil> <nil> <nil>")
}
