package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

func TestPreviewsAndExcerptsLeaveOutHeaders(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{}`)
	app := c.asTenant(t)
	c.push(t, m{"items": []m{{"queue": "q", "transactionId": "order", "payload": 42, "headers": m{"source": "shop"}}}})
	const preview = `[{"payloadPreview":"42","payloadBytes":2}]`
	app.get("/api/v1/messages?queue=q&preview=200").has(`{"messages":%s}`, preview)
	app.get("/api/v1/jobs?queue=q&preview=200").has(`{"jobs":%s}`, preview)
	for _, text := range []string{"order", "42", "shop"} {
		app.get("/api/v1/messages/search?q=" + text).has(`{"matches":[{"excerpt":"42"}]}`)
	}
	job := c.pop(t, "q", "wait=true").Messages[0]
	c.ack(t, []m{{"transactionId": job.TransactionID, "partitionId": job.PartitionID, "leaseId": job.LeaseID, "status": "dlq"}}, nil)
	app.get("/api/v1/dlq?queue=q&preview=200").has(`{"messages":%s}`, preview)
}

func TestStorageRefusalNamesTimersAndDeadLetters(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("x", 5000)
	for holder, fill := range map[string]func(*testing.T, *cluster){
		"timers": func(t *testing.T, c *cluster) {
			timer := timerIn(time.Hour, "holder", "k")
			timer["payload"] = []byte(`"` + large + `"`)
			c.asTenant(t).want(200, "POST "+timersPath, []m{timer})
		},
		"dead letters": func(t *testing.T, c *cluster) {
			c.push(t, items("holder", "p", "t", 1))
			job := c.pop(t, "holder", "wait=true").Messages[0]
			ack := m{"transactionId": job.TransactionID, "partitionId": job.PartitionID, "leaseId": job.LeaseID}
			ack["status"], ack["error"] = "dlq", large
			c.ack(t, []m{ack}, nil)
		},
	} {
		t.Run(holder, func(t *testing.T) {
			t.Parallel()
			c := shared(t).newCluster(t, `{}`)
			app := c.asTenant(t)
			c.push(t, items("orders", "p", "t", 10))
			fill(t, c)
			c.override(t, `{"max_retained_bytes":4000}`)
			var refusal adminReply
			testkit.Eventually(t, testkit.Patience, "a refusal", func() bool {
				refusal = app.do("POST /api/v1/push", items("orders", "p", uniqueSlug(), 1))
				return refusal.status == 403
			})
			if text := refusal.text("error"); !strings.Contains(text, `"holder", keeps`) || !strings.Contains(text, "bytes of "+holder) {
				t.Errorf("the refusal does not name the holder: %s", text)
			}
			if at := limitLevel(app.get("/api/console/limits"), "storage").ResumeAt; at == nil || *at != 3600 {
				t.Errorf("resume_at is %v, want 3600", at)
			}
		})
	}
}
