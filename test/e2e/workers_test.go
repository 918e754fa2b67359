//go:build system

package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestPrometheusScrapesAClustersMetrics(t *testing.T) {
	t.Parallel()
	s := shared(t)
	c, neighbour := s.newCluster(t, ""), s.newCluster(t, "")
	neighbour.push(t, items("foreign", "p", "m", 1))
	const queue, group = `a"b\n} é`, `g",x="\`
	c.push(t, items(queue, "p", "m", 3))
	c.push(t, items("unread", "p", "m", 5))
	first := c.pop(t, url.PathEscape(queue), "batch=1&wait=true&subscriptionMode=all&consumerGroup="+url.QueryEscape(group)).Messages[0]
	c.ack(t, []m{ackOf(first, "dlq")}, group)
	pause := "/api/v1/consumer-groups/" + url.PathEscape(group) + "/queues/" + url.PathEscape(queue) + "/pause"
	c.call(t, "POST", pause, nil, key(c.consume)).shows(t, 403)
	c.call(t, "POST", pause, nil, key(c.admin)).shows(t, 200)

	check := exec.CommandContext(t.Context(), "promtool", "check", "metrics")
	check.Stdin = bytes.NewReader(c.call(t, "GET", "/api/v1/metrics", nil, key(c.read)).body)
	if out, err := check.CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}

	query := startPrometheus(t, strings.TrimPrefix(s.proc.Credentials.GatewayURL, "http://"), c.read)
	testkit.Eventually(t, 2*time.Minute, "a successful scrape", func() bool { return query("up") == "1" })
	labels := fmt.Sprintf("{queue=%q,group=%q}", queue, group)
	for expression, want := range map[string]string{
		"queengate_group_pending_messages" + labels:                       "2",
		"queengate_group_dead_letters" + labels:                           "1",
		"queengate_group_paused" + labels:                                 "1",
		"count(queengate_group_oldest_pending_age_seconds" + labels + ")": "1",
		`queengate_queue_pending_messages{queue="unread"}`:                "5",
		"sum(queengate_queue_dead_letters)":                               "1",
		"count(queengate_queue_pending_messages)":                         "2", // without the neighbour's
		"sum(queengate_metrics_omitted)":                                  "0",
	} {
		if got := query(expression); got != want {
			t.Errorf("%s is %q, want %s", expression, got, want)
		}
	}
}

// startPrometheus scrapes a gateway. The function returns the only value of a PromQL expression, or "".
func startPrometheus(t *testing.T, gateway, apiKey string) func(expression string) string {
	dir, addr := t.TempDir(), testkit.FreeAddr(t)
	noError(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), fmt.Appendf(nil, `scrape_configs:
  - job_name: queengate
    scrape_interval: 5s
    metrics_path: /api/v1/metrics
    authorization: { credentials: %s }
    static_configs: [{ targets: ['%s'] }]
`, apiKey, gateway), 0o600))
	prometheus := exec.CommandContext(t.Context(), "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+addr, "--log.level=warn")
	prometheus.Dir, prometheus.Stderr = dir, t.Output()
	noError(t, prometheus.Start())
	t.Cleanup(func() { _ = prometheus.Wait() }) // the end of the test's context has killed it
	return func(expression string) string {
		resp, err := http.Get("http://" + addr + "/api/v1/query?query=" + url.QueryEscape(expression))
		if err != nil {
			return ""
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != http.StatusOK {
			return ""
		}
		found := decode[struct {
			Data struct{ Result []struct{ Value [2]any } }
		}](t, body).Data.Result
		if len(found) != 1 {
			return ""
		}
		return fmt.Sprint(found[0].Value[1])
	}
}

func TestKafkaGroupsCannotBePaused(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}})
	k := newKafkaCluster(t, s.newCluster(t, ""))
	k.create("topic", 1)
	k.fill("topic", 0, 2)
	k.wantCode("commit", k.commit("readers", "", -1, "topic", 1), nil)
	k.c.call(t, "POST", "/api/v1/consumer-groups/readers/queues/topic/pause", nil).shows(t, 409, "Kafka consumers cannot be paused")
	k.c.call(t, "GET", "/api/v1/metrics", nil).shows(t, 200, `queengate_group_pending_messages{queue="topic",group="readers"} 1`)
}
