package recovery

import (
	"strings"
	"testing"
	"time"
)

func TestCompareListsEveryFigureThatGotWorse(t *testing.T) {
	t.Parallel()
	type comparison struct {
		before, after *Result
		row           string
		passes        bool
	}
	cases := map[string]comparison{
		"equal":  {healthy(with(lost, unorderedJobs)), healthy(with(lost, unorderedJobs)), "", true},
		"better": {healthy(with(lost, unorderedJobs), taking(time.Minute)), healthy(), "", true},
		"same total": {
			healthy(with(lost, unorderedJobs)), healthy(with(lost, kafkaRecords)), "Lost: Kafka records (go) | 0 | 1 | worse", false,
		},
		"noise":  {healthy(), healthy(taking(10 * time.Second)), "Time to normal, s | 0 | 10 | within noise", true},
		"slower": {healthy(), healthy(taking(11 * time.Second)), "Time to normal, s | 0 | 11 | worse", false},
		"Kafka is slower": {
			healthy(taking(time.Minute)), healthy(func(r *Result) { r.kafkaTime = 45 * time.Second }), "Time to normal for Kafka, s | 0 | 45 | worse", false,
		},
		"waiting":     {healthy(), healthy(func(r *Result) { r.waiting = 2 }), "Jobs still waiting | 0 | 2 | worse", false},
		"refusals":    {healthy(), healthy(func(r *Result) { r.refused = 2 }), "Refused pushes | 0 | 2 | worse", false},
		"buffering":   {healthy(), healthy(func(r *Result) { r.lateBuffering = true }), "Runs with late buffering | 0 | 1 | worse", false},
		"no recovery": {healthy(), healthy(func(r *Result) { r.recovered = false }), "Runs that did not recover | 0 | 1 | worse", false},
		"new feature": {healthy(withoutDelayed), healthy(), "", true},
		"broken new feature": {
			healthy(withoutDelayed), healthy(with(outOfOrder, delayedJobs)), "Out of order: delayed jobs (go) | not measured | 1 | new feature fails", false,
		},
		"lost feature":   {healthy(), healthy(withoutDelayed), "Lost: delayed jobs (go) | 0 | not measured | no longer measured", false},
		"old run failed": {nil, healthy(), "All | not measured | measured | run failed", false},
		"new run failed": {healthy(), nil, "All | measured | not measured | run failed", false},
	}
	for _, v := range violations {
		cases[string(v)] = comparison{healthy(), healthy(with(v, orderedMessages)), string(v) + ": ordered messages (go) | 0 | 1 | worse", false}
	}
	for _, a := range alarms {
		cases[string(a)] = comparison{healthy(), healthy(claiming(a)), "False alarms: " + string(a) + " | 0 | 1 | worse", false}
	}
	for name, c := range cases {
		want := "| f | " + c.row + " |\n"
		if c.row == "" {
			want = "No figure got worse."
		}
		if table, passed := Compare([]Fault{{Name: "f"}}, []*Result{c.before}, []*Result{c.after}); passed != c.passes || !strings.Contains(table, want) {
			t.Errorf("%s: got %t and\n%swant %t and\n%s", name, passed, table, c.passes, want)
		}
	}
}
