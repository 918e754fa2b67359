//go:build long

package deploy

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/internal/testkit/stack"
)

// TestAHealthyFleetFiresNoAlert scrapes a fleet before and after some traffic. promtool then evaluates the rules as if the
// fleet went on for longer than any of them waits: idle, and with that traffic every second.
func TestAHealthyFleetFiresNoAlert(t *testing.T) {
	t.Parallel()
	f := newFleet(t, stack.Options{Cells: 2, Gateways: 2, Redis: true, Env: []string{"QUEENGATE_QUOTA_FLEET_SIZE=2"}})
	// A fleet that is still connecting, or a machine that stalls, is not healthy. A false alarm stays.
	expect := func(want ...object) {
		t.Helper()
		for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(2 * time.Second) {
			before := f.scrape(t)
			f.work(t)
			if err := evaluate(t, before, f.scrape(t), want); err == nil {
				return
			} else if time.Now().After(deadline) {
				t.Fatal(err)
			}
		}
	}
	expect()

	// The rules must match the real series, or their silence would prove nothing.
	db, err := pgx.Connect(t.Context(), f.Cells[1].DSN)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close(t.Context())
	if _, err := db.Exec(t.Context(), `UPDATE queen.maintenance_leases SET enabled = false, next_due_at = now() - interval '1 hour', fence = fence + 1`); err != nil {
		t.Fatal(err)
	}
	expect(object{"labels": `{alertname="QueengateJanitorIdle", cell="cell-1"}`, "value": 1})
}

// scrape returns the value of each series that the rules use, with the labels that Prometheus adds.
func (f *fleet) scrape(t *testing.T) map[string]float64 {
	t.Helper()
	rules, values := read(t, "prometheus/alerts.yml"), map[string]float64{}
	sample := regexp.MustCompile(`(?m)^(\w+)(?:\{(.*)\})? (\S+)$`)
	for job, parts := range map[string][]*stack.Server{"queengate-broker": f.Brokers, "queengate-gateway": f.Gateways} {
		for _, p := range parts {
			_, text := get("http://" + p.Ops + "/metrics")
			target := fmt.Sprintf("job=%q,instance=%q", job, p.Ops)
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
