package recovery

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// healthy returns a result that passes, with some changes.
func healthy(edits ...func(*Result)) *Result {
	r := &Result{timing: timing{recovered: true}, outcomes: map[workload]outcome{}, alarms: map[alarm]int{}}
	for _, k := range kinds {
		r.outcomes[workload{k, "go"}] = outcome{accepted: 9, jobs: map[violation][]int{}}
	}
	for _, edit := range edits {
		edit(r)
	}
	return r
}

func with(v violation, k kind) func(*Result) {
	return func(r *Result) { r.outcomes[workload{k, "go"}].jobs[v] = []int{0} }
}

func claiming(a alarm) func(*Result) { return func(r *Result) { r.alarms[a]++ } }

func taking(d time.Duration) func(*Result) { return func(r *Result) { r.time = d } }

func withoutDelayed(r *Result) { delete(r.outcomes, workload{delayedJobs, "go"}) }

func TestEveryMissedExpectationFails(t *testing.T) {
	t.Parallel()
	f := Fault{limit: time.Second}
	if err := f.Check(healthy(taking(f.limit))); err != nil {
		t.Error(err)
	}
	edits := []func(*Result){
		withoutDelayed, taking(2 * f.limit),
		claiming(falseAlerts), claiming(falseEmails), claiming(falseAuditEntries),
		func(r *Result) { r.alarms = nil },
		func(r *Result) { r.refused = 1 },
		func(r *Result) { r.waiting = 1 },
		func(r *Result) { r.lateBuffering = true },
		func(r *Result) { r.recovered = false },
		func(r *Result) { r.kafkaTime = 2 * kafkaLimit },
	}
	for _, v := range violations {
		edits = append(edits, with(v, delayedJobs))
	}
	for _, edit := range edits {
		if r := healthy(edit); f.Check(r) == nil {
			t.Errorf("%+v passes", r)
		}
	}
}

func TestTableTellsZeroFromNotMeasured(t *testing.T) {
	t.Parallel()
	old := healthy(withoutDelayed, with(repeated, unorderedJobs), with(repeated, orderedMessages), claiming(falseAlerts), claiming(falseEmails), taking(4*time.Second))
	want := "| old | 9 | 9 | not measured | 9 | 9 | 0 | 2 | 0 | 0 | 0 | 0 | 0 | 2 | 4 | 0 | none |\n| failed |" + strings.Repeat(" not measured |", 16) + "\n"
	if got := Table([]Fault{{title: "old"}, {title: "failed"}}, []*Result{old, nil}); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestOrdinaryFaultsHaveAColumnForEachRun(t *testing.T) {
	t.Parallel()
	killed, failover := upFaults[0].title, databaseFaults[4].title
	short := healthy(func(r *Result) {
		r.ordinary = map[string]timing{killed: {true, 1500 * time.Millisecond, ""}, failover: {recovered: true}}
	})
	long := healthy(func(r *Result) { r.ordinary = map[string]timing{killed: {}} })
	got := Table(Ordinary[:3], []*Result{short, long, nil})
	for _, want := range []string{
		tableRow("Ordinary fault", Ordinary[0].title, Ordinary[1].title), tableRow(killed, "1.5", "not recovered"), tableRow(failover, "0.0", ""),
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got\n%swant the row %s", got, want)
		}
	}
}

// test/arch checks that the named Go tests exist.
func TestEveryDegradedStateNamesItsTest(t *testing.T) {
	t.Parallel()
	link, faultName := regexp.MustCompile(`\[([^]]*)\]\([^)]*\)`), regexp.MustCompile("[Ff]ault `([a-z-]+)`")
	tests := stateRows(t, "../../degraded-states.md")
	for state := range stateRows(t, "../../../../docs/reference/degraded-states.md") {
		state = link.ReplaceAllString(state, "$1")
		faults := faultName.FindAllStringSubmatch(tests[state], -1)
		if faults == nil && !strings.Contains(tests[state], "`Test") {
			t.Errorf("test/reliability/degraded-states.md names no test for %q", state)
		}
		for _, m := range faults {
			if !slices.ContainsFunc(Faults, func(f Fault) bool { return f.Name == m[1] }) {
				t.Errorf("the fault %s does not exist", m[1])
			}
		}
		delete(tests, state)
	}
	for state := range tests {
		t.Errorf("the manual has no state %q", state)
	}
}

// stateRows returns the rows of a page's first table by their first cell, without the rows that are headings.
func stateRows(t *testing.T, path string) map[string]string {
	t.Helper()
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	_, table, found := strings.Cut(string(page), "---|\n")
	if !found {
		t.Fatalf("%s has no table", path)
	}
	table, _, _ = strings.Cut(table, "\n\n")
	rows := map[string]string{}
	for row := range strings.Lines(table) {
		if state, rest, _ := strings.Cut(strings.TrimPrefix(row, "| "), " | "); !strings.HasPrefix(state, "**") {
			rows[state] = rest
		}
	}
	return rows
}
