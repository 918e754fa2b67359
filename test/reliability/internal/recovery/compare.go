package recovery

import (
	"fmt"
	"maps"
	"strconv"
	"strings"
)

// timeNoise is by how many seconds retry pauses alone can change a time between two runs.
const timeNoise = 10

// figure is a number of the report. Its zero value has not been measured.
type figure struct {
	value    int
	measured bool
}

func (f figure) String() string {
	if !f.measured {
		return notMeasured
	}
	return strconv.Itoa(f.value)
}

// change is a figure of two versions. Less is better.
type change struct {
	name          string
	before, after figure
	noise         int
}

// changes pairs the figures of two results. Each workload has its own, so that a gain in one cannot hide a loss in another.
func changes(before, after *Result) []change {
	both := func(name string, noise int, read func(*Result) figure) change {
		return change{name, read(before), read(after), noise}
	}
	workloads := map[workload]outcome{}
	maps.Copy(workloads, before.outcomes)
	maps.Copy(workloads, after.outcomes)
	var all []change
	for _, w := range sortedWorkloads(workloads) {
		for _, v := range violations {
			all = append(all, both(fmt.Sprintf("%s: %s", v, w), 0, func(r *Result) figure {
				return figure{len(r.outcomes[w].jobs[v]), r.outcomes[w].accepted > 0}
			}))
		}
	}
	for _, a := range alarms {
		all = append(all, both("False alarms: "+string(a), 0, func(r *Result) figure { return figure{r.alarms[a], r.alarms != nil} }))
	}
	oneIf := map[bool]int{true: 1}
	return append(all,
		both("Refused pushes", 0, func(r *Result) figure { return figure{r.refused, true} }),
		both("Jobs still waiting", 0, func(r *Result) figure { return figure{r.waiting, true} }),
		both("Runs with late buffering", 0, func(r *Result) figure { return figure{oneIf[r.lateBuffering], true} }),
		both("Runs that did not recover", 0, func(r *Result) figure { return figure{oneIf[!r.recovered], true} }),
		both("Time to normal, s", timeNoise, func(r *Result) figure { return figure{seconds(r.time), true} }),
		both("Time to normal for Kafka, s", timeNoise, func(r *Result) figure { return figure{seconds(r.kafkaTime), true} }),
	)
}

// Compare formats every figure that got worse as a Markdown table. A result is nil if its run failed.
// The comparison passes if it lists nothing but times that rose within their noise.
func Compare(faults []Fault, before, after []*Result) (table string, passed bool) {
	var rows []string
	passed = true
	for i, f := range faults {
		if before[i] == nil || after[i] == nil {
			state := map[bool]string{true: notMeasured, false: "measured"}
			rows, passed = append(rows, tableRow(f.Name, "All", state[before[i] == nil], state[after[i] == nil], "run failed")), false
			continue
		}
		for _, c := range changes(before[i], after[i]) {
			verdict := "within noise"
			switch {
			case c.before.measured && !c.after.measured:
				verdict, passed = "no longer measured", false
			case c.after.value <= c.before.value:
				continue
			case !c.before.measured:
				verdict, passed = "new feature fails", false
			case c.after.value > c.before.value+c.noise:
				verdict, passed = "worse", false
			}
			rows = append(rows, tableRow(f.Name, c.name, c.before.String(), c.after.String(), verdict))
		}
	}
	if rows == nil {
		return "No figure got worse.\n", true
	}
	return "| Fault | Figure | Old | New | Verdict |\n|---|---|---:|---:|---|\n" + strings.Join(rows, ""), passed
}
