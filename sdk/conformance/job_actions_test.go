//go:build system

package conformance

import "net/url"

func jobActions(s *session) {
	type job struct {
		TransactionID, Data, LastError string
		Attempts                       int
		Delayed                        bool
	}
	const total = 110 // more than a page
	ids, g := numbered(total), fields{"group": "g"}
	named := func(i int) fields { return fields{"group": "g", "key": ids[i]} }
	in := func(state string) fields { return fields{"group": "g", "state": state} }
	s.seedUnordered(total)
	for range 4 {
		var popped struct{ Messages []fields }
		s.api("GET", "/pop/queue/"+url.PathEscape(s.queue)+"?consumerGroup=g&subscriptionMode=all&wait=true", nil, &popped)
		m := popped.Messages[0]
		s.api("POST", "/ack", fields{
			"transactionId": m["transactionId"], "partitionId": m["partitionId"], "leaseId": m["leaseId"], "consumerGroup": "g",
			"status": "failed", "error": "boom", "delayMs": 3_600_000,
		}, nil)
	}
	equal(s, "the second retrying job", do[[]job](s, "jobs", in("retrying"))[1], job{ids[1], ids[1], "boom", 1, true})
	equal(s, "the state of a cancelled job", do[string](s, "cancelJob", named(50)), "waiting")
	equal(s, "the state of a listed, cancelled job", do[string](s, "cancelFirstJob", in("retrying")), "retrying")
	equal(s, "the waiting jobs", len(do[[]job](s, "jobs", in("waiting"))), total-5)
	equal(s, "the counts", do[map[string]int](s, "jobCounts", g), map[string]int{"waiting": total - 5, "running": 0, "retrying": 3, "dead": 0, "delayed": 0})
	s.fail("retryJob", named(0), "conflict", "none")

	do[any](s, "pause", g)
	equal(s, "retried", do[bool](s, "retryJob", named(2)), true)
	equal(s, "retried again", do[bool](s, "retryJob", named(2)), false)
	equal(s, "the other retries", do[int](s, "retryAllJobs", g), 2)
	equal(s, "the jobs popped during the pause", len(do[[]any](s, "pop", group(nil))), 0)
	do[any](s, "resume", g)
	equal(s, "the next job", s.popIDs(), ids[2:3])
}
