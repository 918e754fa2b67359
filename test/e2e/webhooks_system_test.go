//go:build system

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// receiveWebhooks verifies requests with the reference library and passes on a summary of each event.
func receiveWebhooks(t *testing.T, secret string, events chan<- string) http.HandlerFunc {
	verifier, err := standardwebhooks.NewWebhook(secret)
	if err != nil {
		t.Fatal(err)
	}
	return func(_ http.ResponseWriter, r *http.Request) {
		var event struct {
			Type      string
			Timestamp time.Time
			Data      struct {
				Quota, Status string
				Percent       int
			}
		}
		body, _ := io.ReadAll(r.Body)
		if err := verifier.Verify(body, r.Header); err != nil || json.Unmarshal(body, &event) != nil || event.Timestamp.IsZero() {
			t.Errorf("invalid event %s: %v", body, err)
		}
		events <- fmt.Sprint(event.Type, " ", event.Data.Quota, event.Data.Status, " ", event.Data.Percent)
	}
}

func TestWebhooksReportQuotasAndStatus(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	s := start(t, stack.Options{Env: []string{"QUEENGATE_WEBHOOKS_NETWORKS=127.0.0.1/32", "QUEENGATE_WEBHOOKS_CHECK_INTERVAL=200ms"}})
	mux, events := http.NewServeMux(), make(chan string, 100)
	receiver := httptest.NewServer(mux)
	defer receiver.Close()
	const limits = `{"monthly_msgs_quota":10,"max_retained_bytes":70,"max_queues":1,"max_partitions_per_queue":1,"max_schedules":1}`
	op, c := s.asOperator(t), s.newCluster(t, limits)
	created := op.want(201, "POST /clusters/"+c.slug+"/webhooks", m{"url": receiver.URL + "/url-token"})
	mux.Handle("POST /url-token", receiveWebhooks(t, created.text("secret"), events))
	hook := "/clusters/" + c.slug + "/webhooks/" + created.text("id")

	c.call(t, "PUT", schedulesPath+"/s", m{"queue": "q", "cron": "0 0 * * *", "payload": 1, "paused": true}).shows(t, 200)
	c.push(t, items("q", "p", "m", 10))
	op.want(200, "PUT /clusters/"+c.slug+"/status", m{"status": "push_blocked"})
	want := []string{"cluster.status_changed push_blocked 0", "finding.opened  0", "finding.opened  0"} // both quotas refuse pushes
	for _, percent := range []string{"80", "90", "100"} {
		for _, quota := range []string{"month", "storage", "queues", "partitions", "schedules"} {
			want = append(want, "quota.threshold_reached "+quota+" "+percent)
		}
	}
	testkit.Eventually(t, time.Minute, "all deliveries", func() bool { return len(op.get(hook+"/deliveries?status=delivered").column("id")) >= len(want) })
	var got []string
	for len(events) > 0 {
		got = append(got, <-events)
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("received %q, want %q", got, want)
	}

	if r := op.get(hook).has(`{"last_status":"delivered"}`); r.text("secret") != "" {
		t.Error("the secret can be read back")
	}
	if audit := string(op.get("/audit").body); !strings.Contains(audit, "webhook_created") || strings.Contains(audit, "url-token") {
		t.Errorf("want the creation in the audit log, without the URL: %s", audit)
	}
	op.want(404, "GET /webhooks/"+created.text("id"), nil)
	op.want(404, "POST "+hook+"/deliveries/none/resend", nil)
}
