package recovery

import (
	"encoding/json"
	"io"
	"log"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestEveryMissedExpectationFails(t *testing.T) {
	t.Parallel()
	f := Fault{limit: time.Second}
	if err := f.Check(Result{Recovered: true, Time: f.limit}); err != nil {
		t.Error(err)
	}
	for _, r := range []Result{{Lost: 1}, {Repeated: 1}, {DeadLetters: 1}, {Waiting: 1}, {LateBuffering: true}, {Time: 2 * f.limit}, {}} {
		if r.Recovered = r != (Result{}); f.Check(r) == nil {
			t.Errorf("%+v passes", r)
		}
	}
}

func TestCancelledAndRepeatedJobsAreCounted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &run{ledger: ledger{symptoms: map[string]time.Time{}}, log: log.New(io.Discard, "", 0)}
		for i := range 4 { // job 2 is never delivered, and the push of job 3 is refused
			r.update(r.add("go", time.Second), func(j *job) { j.accepted = i != 3 })
		}
		events := strings.NewReader(`{"event":"message","delivery":1,"message":{"data":{"id":0}}} {"event":"cancelled","delivery":1}
			{"event":"message","delivery":2,"message":{"data":{"id":1}}} {"event":"message","delivery":3,"message":{"data":{"id":1}}}`)
		silence, driver := io.Pipe()
		time.AfterFunc(2*maxDelay, func() { driver.Close() })
		if err := r.serve("go", json.NewDecoder(io.MultiReader(events, silence)), func(object) {}); err != io.EOF {
			t.Fatal(err)
		}
		if overdue, repeated := r.count(job.overdue), r.count(job.repeated); overdue != 2 || repeated != 1 {
			t.Errorf("%d jobs overdue and %d repeated, want 2 and 1", overdue, repeated)
		}
	})
}

// test/arch checks that the named Go tests exist.
func TestEveryDegradedStateNamesItsTest(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../../docs/operations/degraded-states.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, found := strings.Cut(string(page), "---|\n")
	if !found {
		t.Fatal("the page has no table")
	}
	faultName := regexp.MustCompile("[Ff]ault `([a-z-]+)`")
	for row := range strings.Lines(table) {
		if !strings.HasPrefix(row, "| ") || strings.HasPrefix(row, "| **") { // not a row, or a heading
			continue
		}
		faults := faultName.FindAllStringSubmatch(row, -1)
		if faults == nil && !strings.Contains(row, "`Test") {
			t.Errorf("no test is named in %s", row)
		}
		for _, m := range faults {
			if !slices.ContainsFunc(Faults, func(f Fault) bool { return f.Name == m[1] }) {
				t.Errorf("the fault %s does not exist", m[1])
			}
		}
	}
}
