package deploy

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/internal/testkit/redistest"
)

func promtool(t *testing.T, file string) error {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules", file).CombinedOutput(); err != nil {
		return fmt.Errorf("promtool: %w\n%s", err, out)
	}
	return nil
}

func TestAlertsFireOnFaults(t *testing.T) {
	t.Parallel()
	if err := promtool(t, "testdata/alerts_test.yml"); err != nil {
		t.Error(err)
	}
}

// TestAHealthyFleetFiresNoAlert scrapes a fleet before and after some traffic. promtool then evaluates the rules as if the
// fleet went on for longer than any of them waits: idle, and with that traffic every second.
func TestAHealthyFleetFiresNoAlert(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 2, 2, "QUEENGATE_REDIS_URL=unix://"+redistest.New(t).Options().Addr, "QUEENGATE_REDIS_BUDGET=1s", "QUEENGATE_QUOTA_FLEET_SIZE=2")
	// A fleet that is still connecting, or a machine that stalls, is not healthy. A false alarm stays.
	var err error
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); {
		before := f.scrape(t)
		f.work(t)
		after := f.scrape(t)
		if err = evaluate(t, before, after, nil); err != nil {
			continue
		}
		// The rules must match the real labels, or silence would prove nothing.
		broken := maps.Clone(after)
		for series := range broken {
			if strings.Contains(series, f.brokers[0].ops) && strings.HasPrefix(series, "queengate_mesh_peers{") {
				broken[series] = 0
			} else if strings.Contains(series, f.brokers[3].ops) && strings.HasPrefix(series, "queengate_janitor_retention_overdue_seconds{") {
				broken[series] = 3600
			}
		}
		err = evaluate(t, before, broken, []object{
			{"labels": `{alertname="QueengateMeshIncomplete", cell="cell-0"}`, "value": 1},
			{"labels": `{alertname="QueengateJanitorIdle", cell="cell-1"}`, "value": 1},
		})
		break
	}
	if err != nil {
		t.Error(err)
	}
}

// scrape returns the value of each series that the rules use, with the labels that Prometheus adds.
func (f *fleet) scrape(t *testing.T) map[string]float64 {
	t.Helper()
	rules, values := read(t, "prometheus/alerts.yml"), map[string]float64{}
	sample := regexp.MustCompile(`(?m)^(\w+)(?:\{(.*)\})? (\S+)$`)
	for job, parts := range map[string][]part{"queengate-broker": f.brokers, "queengate-gateway": f.gateways} {
		for _, p := range parts {
			_, text := get("http://" + p.ops + "/metrics")
			target := fmt.Sprintf("job=%q,instance=%q", job, p.ops)
			values["up{"+target+"}"] = 1
			for _, m := range sample.FindAllStringSubmatch(text, -1) {
				value, err := strconv.ParseFloat(m[3], 64)
				if err != nil {
					t.Fatal(err)
				}
				if strings.Contains(rules, m[1]) {
					values[m[1]+"{"+target+","+m[2]+"}"] = value
				}
			}
		}
	}
	return values
}

// evaluate compares the alerts that are pending or firing after seven hours with want.
func evaluate(t *testing.T, before, after map[string]float64, want []object) error {
	t.Helper()
	rules, err := filepath.Abs("prometheus/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	counter := regexp.MustCompile(`^\w+_(total|bucket|count|sum)\{`)
	var tests []object
	for name, roundsPerMinute := range map[string]float64{"idle": 0, "busy": 60} {
		var input []object
		for series, value := range after {
			var step float64
			if counter.MatchString(series) {
				step = (value - before[series]) * roundsPerMinute
			}
			input = append(input, object{"series": series, "values": fmt.Sprintf("%f+%fx420", value, step)})
		}
		// The wait for a processor is an average since the start, which the other tests of a run really do raise.
		const alerts = `count by (alertname, cell) (ALERTS{alertname!="QueengateProcessorWait"})`
		tests = append(tests, object{
			"name": name, "interval": "1m", "input_series": input,
			"promql_expr_test": []object{{"expr": alerts, "eval_time": "7h", "exp_samples": want}},
		})
	}
	text, err := yaml.Marshal(object{"rule_files": []string{rules}, "evaluation_interval": "30m", "tests": tests})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "test.yml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return promtool(t, file)
}
