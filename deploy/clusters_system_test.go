//go:build system

package deploy

import (
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// clusterFamilies returns what the job queengate-clusters gets from a server whose cluster uses everything that it reports.
func clusterFamilies(t *testing.T) families {
	t.Helper()
	creds := stack.Start(t, stack.Options{Env: []string{"QUEENGATE_WEBHOOKS_CHECK_INTERVAL=200ms"}}).Up.Credentials
	call := func(status int, key, method, path, body string) string {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), method, creds.GatewayURL+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Authorization", "Bearer "+key)
		req.Header.Set("Content-Type", "application/json")
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != status {
			t.Fatalf("%s %s: got %d %s, %v", method, path, resp.StatusCode, text, err)
		}
		return string(text)
	}
	call(200, creds.OperatorKey, "PATCH", "/api/admin/v1/clusters/demo", `{"overrides": {"max_queues": 1, "monthly_msgs_quota": 100}}`)
	call(201, creds.APIKey, "POST", "/api/v1/push", `{"items": [{"queue": "q", "payload": 1}]}`)
	call(200, creds.APIKey, "GET", "/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&wait=true", "")
	call(200, creds.APIKey, "PUT", "/api/v1/schedules/daily", `{"queue": "q", "cron": "0 0 * * *", "payload": 1}`)
	call(403, creds.APIKey, "POST", "/api/v1/push", `{"items": [{"queue": "second", "payload": 1}]}`)
	var text string
	testkit.Eventually(t, testkit.Patience, "the group and the refusal", func() bool {
		text = call(200, creds.OperatorKey, "GET", "/api/admin/v1/metrics", "")
		return strings.Contains(text, `queengate_cluster_limit_refusals_total{cluster="demo",limit="queues",tenant="demo"} 1`) &&
			strings.Contains(text, `group="g"`) && strings.Contains(text, "queengate_cluster_retained_bytes{")
	})
	all := families{}
	if err := all.read(text); err != nil {
		t.Fatal(err)
	}
	return all
}

func TestClusterAlertsAreThoseOfTheGuideAndNameTheTenant(t *testing.T) {
	t.Parallel()
	families, guide := clusterFamilies(t), read(t, "../docs/guides/tenant-metrics.md")
	rules := decode[alertFile](t, "cluster-alerts.yml", read(t, "prometheus/cluster-alerts.yml"))[0].Groups[0].Rules
	if len(rules) != 5 {
		t.Errorf("got %d alerts, want the guide's five", len(rules))
	}
	for _, r := range rules {
		labels, err := families.check(r.Expr)
		if err != nil || !labels["tenant"] || !strings.Contains(guide, "`"+r.Expr+"`") {
			t.Errorf("%s: want the guide's expression and the label tenant, got the labels %v, %v", r.Alert, labels, err)
		}
		for _, m := range regexp.MustCompile(`\$labels\.(\w+)`).FindAllStringSubmatch(r.Annotations["summary"], -1) {
			if !labels[m[1]] {
				t.Errorf("%s: its text uses the label %s, which it does not have", r.Alert, m[1])
			}
		}
	}
}
