//go:build system

package conformance

import "net/url"

// settleNext pops and settles the group's next message without the SDK, and returns its payload.
func (s *session) settleNext(status string, delayMs int) string {
	s.Helper()
	var popped struct {
		Messages []struct{ TransactionID, PartitionID, LeaseID, Data string }
	}
	s.await("a message", func() bool {
		s.api("GET", "/pop/queue/"+url.PathEscape(s.queue)+"?consumerGroup=g&subscriptionMode=all&wait=true&batch=1", nil, &popped)
		return len(popped.Messages) > 0
	})
	m := popped.Messages[0]
	ack := fields{"transactionId": m.TransactionID, "partitionId": m.PartitionID, "leaseId": m.LeaseID, "consumerGroup": "g", "status": status, "error": "boom"}
	if delayMs > 0 {
		ack["delayMs"] = delayMs
	}
	s.api("POST", "/ack", ack, nil)
	return m.Data
}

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
		s.settleNext("failed", hour)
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
