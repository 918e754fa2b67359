//go:build system

package e2e

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestFailingJobReachesThePageChatAndMail(t *testing.T) {
	t.Parallel()
	op, inbox := startMail(t, "off", "QUEENGATE_WEBHOOKS_NETWORKS=127.0.0.1/32", "QUEENGATE_WEBHOOKS_CHECK_INTERVAL=300ms")
	op.secondGateway()
	chat := make(chan string, 16)
	slack := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var message struct{ Text string }
		if json.NewDecoder(r.Body).Decode(&message) != nil || message.Text == "" {
			http.Error(w, "no_text", http.StatusBadRequest)
			return
		}
		chat <- message.Text
	}))
	defer slack.Close()
	slug, queues := op.newTenant()
	email, admin := op.newMember(slug, "admin")
	_, viewer := op.newMember(slug, "viewer")
	admin.want(201, "POST /api/console/webhooks", m{"url": slack.URL})
	viewer.get("/api/console/findings").has(`{"items":[],"complete":true}`)
	viewer.get("/api/console/notifications").has(`{"problems":false,"billing":false,"available":true}`)
	viewer.want(403, "PATCH /api/console/notifications", m{"billing": true}).has(`{"field":"billing"}`)
	admin.get("/api/console/notifications").has(`{"problems":true,"billing":true}`)
	expect := func(from chan string, want string) {
		t.Helper()
		select {
		case got := <-from:
			if !strings.HasPrefix(strings.ReplaceAll(got, "\r\n", "\n"), want) || strings.Contains(got, "card number") {
				t.Fatalf("received:\n%s\nwant:\n%s", got, want)
			}
		case <-time.After(time.Minute):
			t.Fatalf("did not receive %q", want)
		}
	}

	queues.want(200, "POST /api/v1/configure", m{"queue": "<jobs>", "options": m{"unordered": true, "retryBackoffMs": 3_600_000}})
	queues.want(201, "POST /api/v1/push", m{"items": []m{{"queue": "<jobs>", "payload": "card number"}}})
	job := decode[struct{ Messages []m }](t, queues.get("/api/v1/pop/queue/%3Cjobs%3E?wait=true").body).Messages[0]
	queues.want(200, "POST /api/v1/ack", m{
		"transactionId": job["transactionId"], "partitionId": job["partitionId"], "leaseId": job["leaseId"], "status": "failed", "error": "bad card number",
	})
	link := "/dashboard/queues/detail?group=__QUEUE_MODE__&queue=%3Cjobs%3E&state=retrying&tab=jobs&cluster=" + slug
	expect(inbox, email+"\n"+slug+": Jobs in <jobs> are failing, with 1 retrying.\nhttps://queues.example"+link+"\n")
	expect(chat, slug+": Jobs in &lt;jobs&gt; are failing, with 1 retrying. https://queues.example/dashboard/queues/detail?group=")
	eventuallyShows := func(text string) {
		t.Helper()
		testkit.Eventually(t, time.Minute, text, func() bool { return strings.Contains(string(viewer.get("/api/console/findings").body), text) })
	}
	eventuallyShows(`"error":"(error text withheld`)
	admin.get("/api/console/findings").has(`{"items":[{"error":"bad card number"}]}`)

	const settings = "/api/console/notifications"
	finding := decode[struct{ Findings []struct{ ID string } }](t, admin.get(settings).body).Findings[0].ID
	_, outsider := op.newMember("demo", "admin")
	outsider.want(404, "PATCH "+settings, m{"mute_finding": finding}).has(`{"field":"mute_finding"}`)
	admin.want(200, "PATCH "+settings, m{"mute_finding": finding})
	outsider.want(200, "PATCH "+settings, m{"unmute_finding": finding}).has(`{"findings":[]}`)
	admin.get(settings).has(`{"daily_limit":20,"findings":[{"kind":"failing_jobs","present":true,"muted":true}]}`)
	admin.want(200, "PATCH "+settings, m{"unmute_finding": finding}).has(`{"findings":[{"muted":false}]}`)

	queues.want(200, "DELETE /api/v1/resources/queues/%3Cjobs%3E", nil)
	expect(inbox, email+"\n"+slug+": Jobs in <jobs> are no longer failing, because the queue was deleted.\n")
	expect(chat, slug+": Jobs in &lt;jobs&gt; are no longer failing, because the queue was deleted. ")
	eventuallyShows(`"items":[]`)

	op.want(200, "PUT /tenants/"+slug+"/status", m{"status": "suspended"})
	expect(inbox, email+"\n"+slug+": The cluster is suspended")
	expect(chat, slug+": The cluster is suspended")
	if body := admin.get(settings).body; strings.Contains(string(body), "suspended") {
		t.Errorf("a suspension can be muted: %s", body)
	}
	admin.want(200, "PATCH /api/console/notifications", m{"problems": false}).has(`{"problems":false,"billing":true}`)
	if len(inbox)+len(chat) > 0 {
		t.Errorf("%d emails and %d chat messages were sent twice", len(inbox), len(chat))
	}
}

func TestFindingsFollowAMovedCluster(t *testing.T) {
	t.Parallel()
	c := startTwoCells(t, "QUEENGATE_WEBHOOKS_CHECK_INTERVAL=100ms").newMovable(t)
	hooks := "/clusters/" + c.slug + "/webhooks"
	// Only the delivery log is read, and a private address is never called.
	hook := c.operator.want(201, "POST "+hooks, m{"url": "https://localhost:1", "events": []string{"finding.opened", "finding.resolved"}}).text("id")
	type delivery struct {
		Type string
		Data struct{ Kind string }
	}
	await := func(want ...string) {
		t.Helper()
		var got []string
		testkit.Eventually(t, time.Minute, "the next event", func() bool {
			got = nil
			for _, d := range decode[wire.List[delivery]](t, c.operator.get(hooks+"/"+hook+"/deliveries").body).Items {
				if d.Data.Kind != "failing_webhook" { // that is about this webhook
					got = append(got, d.Type+" "+d.Data.Kind)
				}
			}
			return len(got) >= len(want)
		})
		if !slices.Equal(got, want) {
			t.Errorf("got the events %q, want %q", got, want)
		}
	}
	c.push(t, items("q", "p", "m", 1))
	partition := c.pop(t, "q", "consumerGroup=g&subscriptionMode=all&wait=true").PartitionID
	c.api.want(200, "POST /api/v1/ack", m{"transactionId": "m-0", "partitionId": partition, "consumerGroup": "g", "status": "dlq"})
	await("finding.opened dead_letters")

	c.moveTo("second")
	c.api.want(200, "POST /api/v1/consumer-groups/g/queues/q/pause", nil)
	await("finding.opened paused_group", "finding.opened dead_letters")
}
