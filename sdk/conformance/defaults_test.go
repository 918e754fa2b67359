//go:build system

package conformance

import "strings"

func noSettlingAhead(s *session) {
	s.client["name"] = s.queue
	s.seed("Default", "first", "second", "third")
	equal(s, "messages", len(do[[]any](s, "pop", group(fields{"waitMs": 30_000, "use": 2}))), 3)
	s.fail("ack", nil, "invalid_argument", "none")
	s.fail("fail", nil, "invalid_argument", "none")
	s.fail("commit", steps(s.onceStep("k")), "invalid_argument", "none")
	equal(s, "unfinished messages", s.depth(), 3)
}

func generatorFailsItsJob(s *session) {
	if s.sdk.Name == "go" {
		s.Skip("a Go handler cannot return a generator")
	}
	do[any](s, "configure", fields{"options": fields{"retryLimit": 0}})
	s.seed("Default", "job")
	c := s.consume(nil)
	c.expect("job", 1).reply("generator", nil)
	s.await("a dead letter", func() bool { return len(s.deadLetters()) == 1 })
	c.stop()
	c.awaitLog("returned a generator")
	if acks := s.requests("/ack"); !strings.Contains(acks[0].body, "returned a generator") {
		s.Fatalf("the ack does not name the mistake: %s", acks[0].body)
	}
}

func periodTakesEffectAlone(s *session) {
	type retention struct {
		RetentionEnabled                            bool
		RetentionSeconds, CompletedRetentionSeconds int
		RetryLimit                                  int
	}
	after := func(options fields) retention {
		do[any](s, "configure", fields{"options": options})
		var queue struct{ Options retention }
		s.api("GET", "/resources/queues/"+s.queue, nil, &queue)
		return queue.Options
	}
	storeInactive := func() {
		options := fields{"retentionEnabled": false, "retentionSeconds": 5, "completedRetentionSeconds": 6, "retryLimit": 7}
		s.api("POST", "/configure", fields{"queue": s.queue, "options": options}, nil)
	}
	equal(s, "a new queue", after(fields{"retentionSeconds": 60}), retention{true, 60, 0, 3})
	equal(s, "a second period", after(fields{"completedRetentionSeconds": 30}), retention{true, 60, 30, 3})
	equal(s, "a removed period", after(fields{"retentionSeconds": 0}), retention{true, 0, 30, 3})
	storeInactive()
	equal(s, "another option", after(fields{"retryLimit": 8}), retention{false, 5, 6, 8})
	equal(s, "a period of 0", after(fields{"completedRetentionSeconds": 0}), retention{false, 5, 0, 8})
	equal(s, "an inactive retention", after(fields{"completedRetentionSeconds": 30}), retention{true, 0, 30, 8})
	storeInactive()
	equal(s, "an inactive completed retention", after(fields{"retentionSeconds": 60}), retention{true, 60, 0, 7})
}
