package recovery

import (
	"maps"
	"slices"
	"time"
)

// violation is a way in which a job can break a promise. Its value heads a column of the report.
type violation string

const (
	lost          violation = "Lost"
	repeated      violation = "Repeated"
	deadLetter    violation = "Dead letters"
	deadUnstarted violation = "Died without running"
	outOfOrder    violation = "Out of order"
	afterTakeover violation = "Started after takeover"
	storedTwice   violation = "Stored twice"
)

var violations = []violation{lost, repeated, deadLetter, deadUnstarted, outOfOrder, afterTakeover, storedTwice}

// outcome is what happened to the jobs of one workload.
type outcome struct {
	accepted int
	jobs     map[violation][]int // ids
}

// outcomes judges every job. The server still holds a number of waiting jobs, so that many unfinished ones are not lost.
func (l *ledger) outcomes(waiting int) map[workload]outcome {
	l.mu.Lock()
	defer l.mu.Unlock()
	byJob, bySequence := map[int][]execution{}, map[string][]execution{}
	for _, e := range l.executions {
		byJob[e.job] = append(byJob[e.job], e)
		if s := l.jobs[e.job].sequence; s != "" {
			bySequence[s] = append(bySequence[s], e)
		}
	}
	var early, stale []int
	for _, executions := range bySequence {
		early = append(early, startedOutOfOrder(executions)...)
		stale = append(stale, continuedLostBatch(executions)...)
	}
	all := map[workload]outcome{}
	for id, j := range l.jobs {
		o, found := all[j.workload]
		if !found {
			o.jobs = map[violation][]int{}
		}
		if j.accepted {
			o.accepted++
		}
		missing := j.unfinished() && !j.dead
		if missing {
			waiting--
		}
		for v, applies := range map[violation]bool{
			lost:          missing && waiting < 0,
			repeated:      slices.ContainsFunc(byJob[id], func(e execution) bool { return e.repeat }),
			deadLetter:    j.dead,
			deadUnstarted: j.dead && len(byJob[id]) == 0,
			outOfOrder:    slices.Contains(early, id),
			afterTakeover: slices.Contains(stale, id) || firstDeliveryStartedLate(byJob[id]),
			storedTwice:   len(j.offsets) > 1,
		} {
			if applies {
				o.jobs[v] = append(o.jobs[v], id)
			}
		}
		all[j.workload] = o
	}
	return all
}

// startedOutOfOrder returns the jobs of a sequence that started before an earlier one had finished for the first time.
// An earlier job that never finishes is ignored here, because it was refused or counts as lost, dead or waiting.
func startedOutOfOrder(executions []execution) (ids []int) {
	firstStart, firstEnd := map[int]time.Time{}, map[int]time.Time{}
	for _, e := range slices.Backward(executions) {
		firstStart[e.job] = e.start
		if end, found := firstEnd[e.job]; !e.end.IsZero() && (!found || e.end.Before(end)) {
			firstEnd[e.job] = e.end
		}
	}
	var ready time.Time // when all earlier jobs had finished
	for _, id := range slices.Sorted(maps.Keys(firstStart)) {
		if firstStart[id].Before(ready) {
			ids = append(ids, id)
		}
		if firstEnd[id].After(ready) {
			ready = firstEnd[id]
		}
	}
	return ids
}

// continuedLostBatch returns the jobs of a sequence that a consumer started from its old batch after another had begun a new one.
// Drivers do not report lease ids, so a batch is a consumer's run of consecutive jobs with the same delivery attempt.
func continuedLostBatch(executions []execution) (ids []int) {
	var order []int
	for _, e := range executions {
		order = append(order, e.job)
	}
	slices.Sort(order)
	order = slices.Compact(order)
	follows := func(e, previous execution) bool {
		return slices.Index(order, e.job) == slices.Index(order, previous.job)+1
	}
	var owner *consumer
	last := map[*consumer]execution{}
	for _, e := range executions {
		own, found := last[e.consumer]
		sameBatch := found && follows(e, own) && e.attempt == own.attempt
		// If the owner has just finished the preceding job, the partition has changed hands in the usual way.
		owners := last[owner]
		handedOver := follows(e, owners) && !owners.end.IsZero() && !owners.end.After(e.start)
		if e.consumer != owner && sameBatch && !handedOver {
			ids = append(ids, e.job)
		} else {
			owner = e.consumer
		}
		last[e.consumer] = e
	}
	return ids
}

// firstDeliveryStartedLate reports whether a job's first delivery started after its redelivery, which also applies to unordered queues.
func firstDeliveryStartedLate(executions []execution) bool {
	return len(executions) > 1 && executions[0].attempt > 1 && executions[1].attempt == 1 && executions[1].repeat
}
