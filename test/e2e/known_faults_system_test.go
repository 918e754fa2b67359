//go:build system

package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// A process that may open too few files for what it promises says so at its start, and what it may is a metric.
func TestTooFewOpenFilesAreToldAtTheStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	limited := filepath.Join(dir, "limited")
	if err := os.WriteFile(limited, []byte("#!/bin/sh\nulimit -n 900\nexec "+stack.Binary(t)+" \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	p := stack.Start(t, stack.Options{Binary: limited, Dir: filepath.Join(dir, "data")}).Up
	if got := metric(t, p.Credentials.OpsURL+"/metrics", "process_max_fds"); got != 900 {
		t.Errorf("process_max_fds is %v", got)
	}
	testkit.Eventually(t, testkit.Patience, "the log to tell", func() bool {
		log, err := os.ReadFile(filepath.Join(dir, "data", "log", "queengate.log"))
		return err == nil && strings.Contains(string(log), "gateway.max_conns = 50000 wants 100512")
	})
}

// boundedLabels are the labels that series on the operators' scrape may have, each a set that no tenant makes larger.
var boundedLabels = []string{
	"key",   // the configured encryption keys
	"state", // of certificates
	"table", // of the two schemas
	"route", "status", "code", "kind", "why", "outcome", "part", "cell", "broker", "probe", "version", "go", "le", "quantile", "class", "task",
	"rule", "cause", "op", "result", "mode", "limit", "verdict", "reason", "scope",
	"keys", // of issuers: the state of their keys
}

// TestTenantsMakeNoSeries sends the traffic of a thousand tenants with a queue each through gateway and broker: no name of
// theirs is in the operators' scrape, and there are as many series as ten tenants make.
func TestTenantsMakeNoSeries(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{Env: []string{"QUEENGATE_LOG_LEVEL=warn"}})
	const few, many = 10, 1000
	c := s.newCluster(t, "")
	keys := make([]string, many)
	for i := range keys {
		keys[i] = fmt.Sprintf("qk_test_%043d", i)
	}
	c.exec(t, `SELECT queengate.create_tenant('canary-' || i, 'canary-' || i) FROM generate_series(0, $1 - 1) i`, many)
	c.exec(t, `SELECT queengate.create_cluster(t.id, t.slug, 'dedicated-s', (SELECT slug FROM queengate.cells LIMIT 1)) FROM queengate.tenants t WHERE t.slug LIKE 'canary-%'`)
	c.exec(t, `SELECT queengate.issue_api_key(c.id, 'canary-key', sha256(convert_to('qk_test_' || lpad(substr(c.slug, 8), 43, '0'), 'UTF8')), NULL, '{produce,consume,admin,read}')
		FROM queengate.clusters c WHERE c.slug LIKE 'canary-%'`)
	c.settle(t)
	traffic := func(from, to int) {
		t.Helper()
		var workers sync.WaitGroup
		next := make(chan int)
		for range 8 {
			workers.Go(func() {
				for i := range next {
					if err := useAll(t.Context(), c, keys[i], fmt.Sprint("canary-queue-", i)); err != nil {
						t.Errorf("tenant %d: %v", i, err)
					}
				}
			})
		}
		for i := from; i < to; i++ {
			next <- i
		}
		close(next)
		workers.Wait()
	}
	traffic(0, few)
	before, _ := scrape(t, s)
	traffic(few, many)
	after, text := scrape(t, s)

	if strings.Contains(text, "canary") {
		for line := range strings.Lines(text) {
			if strings.Contains(line, "canary") {
				t.Fatalf("the scrape names a tenant's: %s", line)
			}
		}
	}
	count := func(families map[string]*dto.MetricFamily) (n int) {
		for _, f := range families {
			n += len(f.Metric)
		}
		return n
	}
	// A status that came up for the first time makes a series; a thousand tenants would make a thousand.
	if a, b := count(before), count(after); b > a+30 {
		t.Errorf("%d series of %d tenants became %d of %d", a, few, b, many)
		for name, f := range after {
			if n := len(f.Metric); n > 30 {
				t.Logf("%s has %d", name, n)
			}
		}
	}
	unknown := map[string]string{}
	for name, f := range after {
		for _, series := range f.Metric {
			for _, l := range series.Label {
				if !slices.Contains(boundedLabels, l.GetName()) {
					unknown[l.GetName()] = fmt.Sprintf("%s=%q of %s", l.GetName(), l.GetValue(), name)
				}
			}
		}
	}
	for _, of := range unknown {
		t.Errorf("the label %s is not in the list: is it bounded? then it belongs there", of)
	}
}

// useAll is a bit of everything that a tenant does, and of what it is refused.
func useAll(ctx context.Context, c *cluster, k, queue string) error {
	const group = "canary-group"
	for _, r := range []struct {
		method, path string
		body         any
		want         int
	}{
		{"POST", "/api/v1/push", m{"items": []m{{"queue": queue, "partition": "canary-partition", "payload": 1}}}, 201},
		{"GET", "/api/v1/pop/queue/" + queue + "?subscriptionMode=all&consumerGroup=" + group, nil, 200},
		{"GET", "/api/v1/resources/queues/" + queue, nil, 200},
		{"GET", "/api/v1/resources/queues/canary-absent", nil, 404},
		{"GET", "/canary/" + queue, nil, 404},
		{"POST", "/api/v1/push", `{"canary":`, 400},
	} {
		got, err := c.try(ctx, r.method, r.path, r.body, key(k))
		if err != nil {
			return err
		}
		if got.status != r.want {
			return fmt.Errorf("%s %s: %d %s, want %d", r.method, r.path, got.status, got.body, r.want)
		}
	}
	return nil
}

// scrape reads the operators' metrics, those of gateway and broker together.
func scrape(t *testing.T, s *system) (families map[string]*dto.MetricFamily, text string) {
	t.Helper()
	resp, err := http.Get(s.proc.Credentials.OpsURL + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	if families, err = parser.TextToMetricFamilies(strings.NewReader(string(raw))); err != nil {
		t.Fatal(err)
	}
	return families, string(raw)
}

// Whatever makes a pop wait is seen by who counts the waiting. The cluster may park nothing at all.
func TestEverySpellingOfWaitingIsCounted(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_parked_pops":0}`)
	for query, want := range map[string][]int{
		"wait=true":               {403},
		"wait=true&timeout=60000": {403},
		"%77ait=true":             {403},
		"wait=%74rue":             {403},
		"wait=true&wait=false":    {400},
		"wait=false&wait=true":    {400},
		"&&wait=true&&":           {403},
		"wait=TRUE":               {400, 403},
		"wait=1":                  {400, 403},
		"wait=yes":                {400, 403},
		"wait=t":                  {400, 403},
		"wait":                    {400, 403},
		"wait=%zz":                {400},
		"wait=true;timeout=60000": {400, 403},
		// These ask for more than the client's own time, were it a wait.
		"x=y;wait=true&timeout=80000": {204, 400},
		"Wait=true&timeout=80000":     {403},
		"WAIT=true&timeout=80000":     {403},
		"wait[]=true&timeout=80000":   {204},
		"wait=false&timeout=80000":    {204},
		"timeout=80000":               {204},
		"":                            {204},
	} {
		r := c.call(t, "GET", "/api/v1/pop/queue/q?"+query, nil)
		if !slices.Contains(want, r.status) {
			t.Errorf("%q: %d %s, want one of %v", query, r.status, r.body, want)
		}
	}
}
