//go:build system

package conformance

import (
	"time"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// Scenarios of pushes with a delay or a time.

// delayed returns an item whose payload is also its id.
func delayed(id string, ms int) fields { return fields{"data": id, "transactionId": id, "delayMs": ms} }

func (s *session) delayedStep(id string, ms int) fields {
	return fields{"op": "push", "queue": s.queue, "item": delayed(id, ms)}
}

func (s *session) pushItems(list ...fields) []sdkdriver.Result {
	s.Helper()
	return do[[]sdkdriver.Result](s, "push", fields{"items": list})
}

type delayedJob struct {
	TransactionID, Data, TimerKey string
	DeliverAt                     time.Time
}

func (s *session) delayedJobs() []delayedJob {
	s.Helper()
	return do[[]delayedJob](s, "jobs", fields{"group": "g", "state": "delayed"})
}

// wantDelayed requires these delayed jobs, in the order in which they are due.
func (s *session) wantDelayed(want ...string) {
	s.Helper()
	var got []string
	for _, job := range s.delayedJobs() {
		got = append(got, job.Data)
	}
	equal(s, "the delayed jobs", got, want)
}

func delayedPushes(s *session) {
	at := time.Now().Add(5 * time.Hour).Truncate(time.Second).In(time.FixedZone("", -7*3600))
	single := s.pushEach([]fields{delayed("single", hour)}).results()[0]
	if single.Status != "queued" || single.MessageID == nil || single.Offset != nil {
		s.Fatalf("got %+v, want a queued message with an id and no offset", single)
	}
	mixed := s.pushItems(delayed("listed", 2*hour), namedItems("now")[0], delayed("single", 1), delayed("now", 1), delayed("listed", 1),
		fields{"data": "timed", "at": at.Format(time.RFC3339)})
	equal(s, "the results", statuses(mixed), []string{"queued", "queued", "duplicate", "duplicate", "duplicate", "queued"})
	equal(s, "the id of a pending duplicate", mixed[2].MessageID, single.MessageID)
	do[any](s, "batch", fields{"items": []fields{delayed("buffered", 3*hour), {"data": "behind"}}})
	do[any](s, "transaction", steps(s.delayedStep("committed", 4*hour), s.delayedStep("single", 1)))
	s.wantStored(s.queue, "now", "behind")

	c := s.consume(nil)
	equal(s, "the error of the commit", c.expect("now", 1).commit(s.delayedStep("follow-up", 6*hour)).Error, nil)
	c.next().complete()
	s.wantDelayed("single", "listed", "buffered", "committed", "timed", "follow-up")
	if due := s.delayedJobs()[4].DeliverAt; due.Before(at) || due.After(at.Add(scenarioTimeout)) {
		s.Fatalf("the job is due at %s, want %s", due, at)
	}

	payload := fields{"text": "é😀"}
	s.pushItems(fields{"data": payload, "partition": "p", "transactionId": "soon", "headers": fields{"h": "v"}, "delayMs": 50})
	d := c.expect("soon", 1)
	equal(s, "the message", []any{d.Partition, d.Headers["h"], decode[fields](s, string(d.Data))}, []any{"p", "v", payload})
	d.complete()
	s.pushItems(fields{"data": 1, "transactionId": "overdue", "at": "2020-01-01T00:00:00Z"})
	c.expect("overdue", 1).complete()
	c.stop()
	c.wantNoLog()
}

func delayedJobActions(s *session) {
	s.pushItems(delayed("a", hour), delayed("b", 2*hour), delayed("c", 3*hour), delayed("d", 4*hour), delayed("e", 5*hour))
	s.wantNothingDue()
	equal(s, "the count", do[map[string]int](s, "jobCounts", fields{"group": "g"})["delayed"], 5)
	equal(s, "retried by retry all", do[int](s, "retryAllJobs", fields{"group": "g"}), 0)
	jobs := s.delayedJobs()
	equal(s, "the state of a job that its id names", do[string](s, "cancelJob", fields{"key": "b"}), "delayed")
	equal(s, "the state of a job that its key names", do[string](s, "cancelJob", fields{"timerKey": jobs[2].TimerKey}), "delayed")
	equal(s, "retried", do[bool](s, "retryJob", fields{"timerKey": jobs[3].TimerKey}), true)
	equal(s, "the retried job", s.popIDs(), []string{"d"})

	// A delayed job belongs to all groups, whichever one it was listed for.
	do[any](s, "pop", group(fields{"group": "other"}))
	s.fail("cancelJob", fields{"group": "g", "key": "a"}, "conflict", "none")
	equal(s, "the state of a listed job", do[string](s, "cancelFirstJob", fields{"group": "g", "state": "delayed"}), "delayed")
	equal(s, "a push with the id of a cancelled job", statuses(s.pushItems(delayed("b", hour))), []string{"queued"})
	s.wantDelayed("b", "e")
}

func delayedPushRetries(s *session) {
	s.wantNothingDue()
	s.inject("/timers", 1, loseResponse)
	s.pushItems(fields{"data": "lost", "delayMs": hour})
	s.inject("/timers", 1, unavailable("unknown"))
	s.pushItems(fields{"data": "unknown", "delayMs": 2 * hour})
	s.inject("/transaction", 1, loseResponse)
	do[any](s, "transaction", steps(fields{"op": "push", "queue": s.queue, "item": fields{"data": "committed", "delayMs": 3 * hour}}))
	equal(s, "the requests", []int{len(s.requests("/timers")), len(s.requests("/transaction"))}, []int{4, 2})
	s.wantDelayed("lost", "unknown", "committed")

	// The first attempt has fired when the second arrives.
	s.inject("/timers", 1, func(x *exchange, forward func()) {
		loseResponse(x, forward)
		s.await("the job to be due", func() bool { return len(s.stored(s.queue)) > 0 })
	})
	equal(s, "the result", statuses(s.pushItems(fields{"data": "due", "delayMs": 1})), []string{"duplicate"})

	s.client["retryMs"] = 0
	s.inject("/timers", 1, loseResponse)
	err := s.fail("push", fields{"items": []fields{delayed("given up", hour)}}, "connection_failed", "unknown")
	equal(s, "the ids for a repeat", err.TransactionIDs, []string{"given up"})
}

func delayedPushLimits(s *session) {
	const total = 300 // more than a request may have
	var many []fields
	for _, id := range numbered(total) {
		many = append(many, delayed(id, hour))
	}
	s.pushItems(many...)
	s.wantNothingDue()
	equal(s, "the requests and jobs", []int{len(s.requests("/timers")), len(s.delayedJobs())}, []int{2, total})

	batched := do[struct{ Results []sdkdriver.Result }](s, "batch", fields{"items": []fields{
		delayed("a", hour), delayed("too late", 100*24*hour), delayed("b", hour),
	}})
	equal(s, "the results of a batcher", statuses(batched.Results), []string{"queued", "failed", "queued"})
	s.fail("push", fields{"items": []fields{{"data": 1, "delayMs": 1, "at": "2030-01-01T00:00:00Z"}}}, "invalid_argument", "none")
}

func oneTimeKeepsOrder(s *session) {
	at := time.Now().Add(time.Hour).Truncate(time.Second)
	item := func(id string) fields { return fields{"data": id, "at": at.Format(time.RFC3339)} }
	s.pushItems(item("first"), item("second"))
	do[any](s, "schedule", fields{"key": "z", "item": item("timer")})
	do[any](s, "transaction", steps(fields{"op": "schedule", "queue": s.queue, "key": "a", "item": item("committed")}))
	s.pushItems(item("last"), namedItems("now")[0])
	c := s.consume(nil) // only a group that has polled can list jobs
	c.expect("now", 1).complete()
	c.stop()
	s.wantDelayed("first", "second", "timer", "committed", "last")
	for _, job := range s.delayedJobs() {
		if !job.DeliverAt.Equal(at) {
			s.Fatalf("%s is due at %s, want %s", job.Data, job.DeliverAt, at)
		}
	}
}
