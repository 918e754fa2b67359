//go:build system

package conformance

import (
	"strings"
	"time"
)

// Scenarios of dedupUntil and replace.

func unique(id, until string) fields {
	return fields{"data": id, "transactionId": id, "dedupUntil": until}
}

func replacement(id, data string, ms int) fields {
	return fields{"data": data, "transactionId": id, "delayMs": ms, "replace": true}
}

func (s *session) itemStep(item fields) fields {
	return fields{"op": "push", "queue": s.queue, "item": item}
}

func uniqueJobs(s *session) {
	want := func(status string, item fields) {
		s.Helper()
		equal(s, "the result", statuses(s.pushEach([]fields{item}).results()), []string{status})
	}
	want("queued", unique("x", "started"))
	want("duplicate", unique("x", "started"))
	c := s.consume(nil)
	running := c.expect("x", 1)
	want("duplicate", unique("x", "finished"))
	want("queued", unique("x", "started"))
	running.complete()
	running = c.expect("x", 1)
	do[any](s, "batch", fields{"items": []fields{unique("x", "started")}})
	running.complete()
	equal(s, "the error of a commit", c.expect("x", 1).commit(s.itemStep(unique("x", "finished"))).Error, nil)
	equal(s, "the error of a commit", c.expect("x", 1).commit(s.itemStep(replacement("x", "next", hour))).Error, nil)
	s.wantDelayed("next")
	c.stop()
	c.wantNoLog()

	want("queued", replacement("x", "moved", hour))
	s.wantDelayed("moved")
	s.inject("/timers", 1, loseResponse)
	equal(s, "the results", statuses(s.pushItems(replacement("x", "older", 1), replacement("x", "latest", hour), delayed("y", 2*hour))),
		[]string{"queued", "queued", "duplicate"})
	s.wantDelayed("latest", "y")

	type skipped struct{ Queue, TransactionID string }
	got := do[struct{ Skipped []skipped }](s, "transaction",
		steps(s.delayedStep("y", 1), s.itemStep(unique("x", "started")), s.itemStep(unique("z", "started"))))
	equal(s, "the skipped pushes", got.Skipped, []skipped{{s.queue, "x"}, {s.queue, "y"}})
	s.wantStored(s.queue, "x", "x", "x", "x", "z")
}

func uniqueJobsFailLoudly(s *session) {
	refused := func(item fields, text string) {
		s.Helper()
		if err := s.begin("push", fields{"items": []fields{item}}).wait(nil); err == nil || !strings.Contains(err.Message, text) {
			s.Errorf("%v: got %v, want an error with %q", item, err, text)
		}
	}
	refused(fields{"data": 1, "dedupUntil": "started"}, "need a")
	refused(fields{"data": 1, "transactionId": "x", "replace": true}, "needs")
	refused(unique("x", "done"), "finished")
}

// Threads and goroutines start their calls in no certain order, so for those this checks only that the requests do not overlap.
func concurrentReplacesKeepOrder(s *session) {
	s.wantNothingDue()
	var saves []fields
	for _, id := range numbered(10) {
		saves = append(saves, replacement(id, "v1", hour), replacement(id, "v2", hour), replacement(id, "v3", hour))
	}
	do[any](s, "pushEach", fields{"items": saves, "concurrency": len(saves)})
	ended := map[string]time.Time{}
	for _, x := range s.requests("/timers") {
		id := decode[struct{ Operations []struct{ Txn string } }](s, x.body).Operations[0].Txn
		equal(s, "two requests overlap for "+id, x.began.Before(ended[id]), false)
		ended[id] = x.ended
	}
	jobs := s.delayedJobs()
	equal(s, "the delayed jobs", len(jobs), 10)
	for _, job := range jobs {
		if s.sdk.Name != "go" && s.sdk.Name != "python" {
			equal(s, "the payload of "+job.TransactionID, job.Data, "v3")
		}
	}
}

// In an outage, the calls for one id must not each take their own timeout, one after another. Different options keep them
// from sharing one request.
func waitingWriteGivesUp(s *session) {
	s.client = fields{"name": s.queue, "retryMs": 1, "timeoutMs": 500}
	s.inject("/timers", always, hang)
	var saves []fields
	for i, version := range numbered(30) {
		saves = append(saves, replacement("x", version, hour))
		if i%3 > 0 {
			saves[i]["dedupUntil"] = []string{"started", "finished"}[i%3-1]
		}
	}
	unsent := 0
	for _, r := range s.pushEach(saves).results() {
		equal(s, "the ids for a repeat", r.Error.TransactionIDs, []string{"x"})
		if r.Error.Outcome == "none" {
			unsent++
		}
	}
	if unsent == 0 {
		s.Fatal("every call waited for its own attempt")
	}
	s.inject("/timers", 0, nil)
	s.await("the id to be writable again", func() bool { return s.begin("push", fields{"items": saves[:1]}).wait(nil) == nil })
}
