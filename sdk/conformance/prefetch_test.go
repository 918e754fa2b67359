//go:build system

package conformance

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// Scenarios of a consumer that prefetches. Its handler returns by itself from the quick jobs, whose ids start with m. The SDKs'
// own tests check the times, with fake clocks.

const (
	prefetchWorkers = 4
	quickPerRound   = 60
	slowPerRound    = 16
)

// distant delays requests, so that quick jobs are worth prefetching.
func distant(_ *exchange, forward func()) {
	time.Sleep(40 * time.Millisecond)
	forward()
}

// consumeQuick starts a distant consumer. Its leases do not expire, unless args say so.
func (s *session) consumeQuick(args fields) *consumer {
	s.Helper()
	s.inject("/ack", always, distant)
	all := fields{"concurrency": prefetchWorkers, "leaseMs": hour, "quick": "m"}
	maps.Copy(all, args)
	return s.consume(all)
}

// takeSlow is take without the quick jobs.
func (c *consumer) takeSlow(n int) (running []delivery) {
	c.s.Helper()
	for len(running) < n {
		if d := c.next(); !strings.HasPrefix(d.TransactionID, "m") {
			running = append(running, d)
		}
	}
	return running
}

// fullBuffer is a consumer whose workers all run slow jobs, and that has leased more of them.
type fullBuffer struct {
	*consumer
	running  []delivery
	buffered []string
}

// fillBuffer pushes quick jobs and then slow ones. On a busy machine the consumer may rightly prefetch none of those, and then
// it takes another round.
func (s *session) fillBuffer(args fields) (b fullBuffer) {
	s.Helper()
	do[any](s, "configure", fields{"options": fields{"unordered": true, "maxDeliveries": 3}})
	b.consumer = s.consumeQuick(args)
	for round := range 20 {
		quick, slow := fmt.Sprint("m", round, "-"), fmt.Sprint("slow", round, "-")
		s.seed("Default", append(prefixed(quick, quickPerRound), prefixed(slow, slowPerRound)...)...)
		b.running = b.takeSlow(prefetchWorkers)
		s.awaitAcks(0)
		b.buffered = slices.DeleteFunc(s.leasedByAcks(slow), func(id string) bool {
			return slices.ContainsFunc(b.running, func(d delivery) bool { return d.TransactionID == id })
		})
		if len(b.buffered) > 0 {
			return b
		}
		completeAll(b.running)
		for range slowPerRound - prefetchWorkers {
			completeAll(b.takeSlow(1))
		}
	}
	s.Fatal("the consumer does not prefetch")
	return b
}

// awaitAcks waits until at least n acks have been sent, and all have ended.
func (s *session) awaitAcks(n int) {
	s.Helper()
	s.await("the acks to end", func() bool {
		acks := s.requests("/ack")
		return len(acks) >= n && !slices.ContainsFunc(acks, func(x exchange) bool { return x.ended.IsZero() })
	})
}

func prefixed(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint(prefix, i))
	}
	return ids
}

// leasedByAcks returns the ids with a prefix that the responses to acks have brought.
func (s *session) leasedByAcks(prefix string) (ids []string) {
	for _, x := range s.requests("/ack") {
		if !strings.HasPrefix(x.response, "{") {
			continue
		}
		for _, m := range decode[struct{ Messages []sdkdriver.Message }](s, x.response).Messages {
			if strings.HasPrefix(m.TransactionID, prefix) {
				ids = append(ids, m.TransactionID)
			}
		}
	}
	return ids
}

// returned lists the jobs for which the server has got an ack with unstarted.
func (s *session) returned() (ids []string) {
	type ack struct {
		TransactionID string
		Unstarted     bool
	}
	for _, x := range s.requests("/ack") {
		for _, a := range decode[struct{ Acknowledgments []ack }](s, x.body).Acknowledgments {
			if a.Unstarted && x.status == 200 {
				ids = append(ids, a.TransactionID)
			}
		}
	}
	return ids
}

func (b fullBuffer) awaitReturns() {
	b.s.Helper()
	b.s.await("the return of the buffered jobs", func() bool {
		returned := b.s.returned()
		return !slices.ContainsFunc(b.buffered, func(id string) bool { return !slices.Contains(returned, id) })
	})
}

// finishElsewhere has another consumer run the n slow jobs that are left, each at its first attempt.
func (s *session) finishElsewhere(n int) {
	s.Helper()
	other := s.consume(fields{"concurrency": slowPerRound, "quick": "m"})
	for _, d := range other.takeSlow(n) {
		equal(s, "the attempt of "+d.TransactionID, d.DeliveryAttempt, 1)
		d.complete()
	}
}

func (s *session) wantNoPrefetch() {
	s.Helper()
	for _, x := range s.requests("") {
		if strings.Contains(x.uri, "prefetch") {
			s.Fatalf("the consumer has sent %s", x.uri)
		}
	}
}

func slowJobsAfterQuickOnes(s *session) {
	b := s.fillBuffer(nil)
	s.finishElsewhere(slowPerRound - prefetchWorkers)
	completeAll(b.running)
	s.awaitDepth(0)
	b.stop()
	b.wantNoLog()
}

func stopWithFullBuffer(s *session) {
	b := s.fillBuffer(nil)
	b.send(fields{"op": "stop"})
	b.awaitReturns() // while the handlers still run
	completeAll(b.running)
	b.stop()
	b.wantNoLog()
	s.finishElsewhere(slowPerRound - prefetchWorkers)
	s.awaitDepth(0)
}

func pauseAndCancelWithFullBuffer(s *session) {
	b := s.fillBuffer(nil)
	do[any](s, "pause", fields{"group": "g"})
	do[any](s, "cancelJob", fields{"group": "g", "key": b.buffered[0]})
	b.awaitReturns()
	started := len(b.Events("message"))
	completeAll(b.running)
	s.awaitIdle()
	b.stop()
	equal(s, "handlers after the pause", len(b.Events("message")), started)
	b.wantNoLog()
	do[any](s, "resume", fields{"group": "g"})
	s.finishElsewhere(slowPerRound - prefetchWorkers - 1)
	s.awaitDepth(0)
}

func holdWithFullBuffer(s *session) {
	b := s.fillBuffer(nil)
	started := len(b.Events("message"))
	b.running[0].reply("hold", fields{"delayMs": hour})
	b.awaitReturns()
	s.awaitIdle()
	equal(s, "handlers after the hold", len(b.Events("message")), started)
}

func blockedLoopWithFullBuffer(s *session) {
	s.sdk = startDriver(s.T, s.sdk.Driver, s.server)
	b := s.fillBuffer(nil)
	b.running[0].reply("block", fields{"delayMs": 1000})
	b.awaitReturns() // a job that has started is not returned
	completeAll(b.running[1:])
	for range slowPerRound - prefetchWorkers {
		d := b.takeSlow(1)[0]
		equal(s, "the attempt of "+d.TransactionID, d.DeliveryAttempt, 1)
		d.complete()
	}
	s.awaitDepth(0)
	b.wantNoLog()
}

func cutOffWithFullBuffer(s *session) {
	b := s.fillBuffer(fields{"leaseMs": 3000})
	reconnected := make(chan struct{})
	for _, path := range []string{"/ack", "/lease"} {
		s.inject(path, always, holdUntil(reconnected))
	}
	b.running[0].awaitEvent("cancelled")
	close(reconnected)
	completeAll(b.running)
	s.await("every job to run", func() bool {
		for d, ok := b.poll(); ok; d, ok = b.poll() {
			d.complete()
		}
		return s.depth() == 0
	})
	equal(s, "dead letters", len(s.deadLetters()), 0)
}

func renewalAfterQuickJobs(s *session) {
	const lease = 3 * time.Second
	b := s.fillBuffer(fields{"leaseMs": lease.Milliseconds()})
	b.awaitReturns()
	s.awaitRequestAfter("/lease", lease)
	completeAll(b.running)
	for range slowPerRound - prefetchWorkers {
		d := b.takeSlow(1)[0]
		equal(s, "the attempt of "+d.TransactionID, d.DeliveryAttempt, 1)
		d.complete()
	}
	s.awaitDepth(0)
	b.wantNoLog()
}

// backgroundAckFault returns a scenario in which a fault hits one ack whose workers have gone on to prefetched jobs.
func backgroundAckFault(f fault) func(*session) {
	return func(s *session) {
		const jobs = 300
		var hit atomic.Bool
		do[any](s, "configure", fields{"options": fields{"unordered": true}})
		s.seed("Default", numbered(jobs)...)
		s.inject("/ack", always, func(x *exchange, forward func()) {
			noWorkerWaits := strings.Contains(x.uri, "leases=0") || !strings.Contains(x.uri, "leases=")
			if noWorkerWaits && strings.Contains(x.uri, "prefetch=") && hit.CompareAndSwap(false, true) {
				f(x, forward)
			} else {
				distant(x, forward)
			}
		})
		c := s.consume(fields{"concurrency": 2 * prefetchWorkers, "leaseMs": 3000, "quick": "m"})
		s.awaitDepth(0)
		c.stop()
		equal(s, "whether the fault has occurred", hit.Load(), true)
		c.wantEachOnce(jobs)
	}
}

func stopAmongQuickJobs(s *session) {
	const jobs = 1000
	do[any](s, "configure", fields{"options": fields{"unordered": true}})
	s.seed("Default", numbered(jobs)...)
	c := s.consumeQuick(nil)
	c.take(quickPerRound)
	c.stop()
	c.wantNoLog()
	equal(s, "the unfinished jobs", s.depth(), jobs-len(c.Events("message")))
}

// poisonAmongPrefetchedJobs kills the worker's process whenever it runs the poison job.
func poisonAmongPrefetchedJobs(s *session) {
	do[any](s, "configure", fields{"options": fields{"unordered": true, "maxDeliveries": 3}})
	s.seed("Default", slices.Insert(numbered(120), 90, "poison")...)
	for finished := false; !finished; {
		s.sdk = startDriver(s.T, s.sdk.Driver, s.server)
		c := s.consumeQuick(fields{"leaseMs": 2000})
		s.await("the poison job or an empty queue", func() bool {
			finished = s.depth() == 0
			isPoison := func(e sdkdriver.Event) bool { return e.Message.TransactionID == "poison" }
			return finished || slices.ContainsFunc(c.Events("message"), isPoison)
		})
		s.sdk.process.Kill()
	}
	s.wantDeadLetter("poison", "maxDeliveries")
}

// returnedJobsAmongPartitions returns jobs to a queue with a large backlog. They need free workers, which a busy consumer lacks.
func returnedJobsAmongPartitions(s *session) {
	const partitions, jobs = 40, 20
	do[any](s, "configure", fields{"options": fields{"unordered": true}})
	for _, partition := range numbered(partitions) {
		s.seed(partition, prefixed(partition+"-", jobs)...)
	}
	type job struct{ TransactionID, PartitionID, LeaseID string }
	var popped struct{ Messages []job }
	pop := "/pop/queue/" + s.queue + "?consumerGroup=g&subscriptionMode=all&wait=true"
	s.api("GET", pop, nil, nil)
	s.api("GET", pop+"&prefetch=1", nil, &popped)
	m := popped.Messages[0]
	c := s.consumeQuick(fields{"concurrency": 8})
	c.take(100)
	ack := fields{"consumerGroup": "g", "status": "retry", "unstarted": true}
	ack["transactionId"], ack["partitionId"], ack["leaseId"] = m.TransactionID, m.PartitionID, m.LeaseID
	s.api("POST", "/ack", ack, nil)
	before := len(c.Events("message"))
	for c.next().TransactionID != m.TransactionID {
		if c.seen > before+5*partitions {
			s.Fatalf("%d jobs have overtaken the returned one", c.seen-before)
		}
	}
}

// backlogOnFree drains the same backlog twice on the rates of the plan free, the first time from a queue that rules out prefetching.
func backlogOnFree(s *session) {
	const jobs = 100
	var refused, charged [2]int
	for i, maxDeliveries := range []int{2, 3} {
		s.limit(fields{"max_req_per_sec": 60, "req_burst": 120, "max_msgs_per_sec": 20, "msgs_burst": jobs})
		do[any](s, "configure", fields{"options": fields{"unordered": true, "maxDeliveries": maxDeliveries}})
		s.seed("Default", numbered(jobs)...)
		earlier := len(s.requests(""))
		c := s.consumeQuick(fields{"concurrency": 8})
		c.take(jobs)
		s.awaitDepth(0)
		c.stop()
		c.wantEachOnce(jobs)
		for _, x := range s.requests("")[earlier:] {
			charged[i] += 1 + strings.Count(x.uri, "next=true")
			if x.status == 429 {
				refused[i]++
			}
		}
	}
	// How completions share requests depends on timing.
	if refused[1] > refused[0] || charged[1] > 2*charged[0] {
		s.Fatalf("without and with prefetching: %d refusals and %d charged requests", refused, charged)
	}
}

func noPrefetchFromAnAlmostEmptyQueue(s *session) {
	do[any](s, "configure", fields{"options": fields{"unordered": true}})
	c := s.consumeQuick(nil)
	for i, id := range numbered(20) {
		s.seed("Default", id)
		c.expect(id, 1)
		s.awaitAcks(i + 1)
	}
	s.wantNoPrefetch()
}

// noPrefetchWithoutAnOffer returns a scenario for a queue or a server that makes none.
func noPrefetchWithoutAnOffer(options fields) func(*session) {
	return func(s *session) {
		do[any](s, "configure", fields{"options": options})
		s.seed("Default", numbered(quickPerRound)...)
		c := s.consumeQuick(nil)
		s.awaitDepth(0)
		c.stop()
		c.wantEachOnce(quickPerRound)
		c.wantNoLog()
		s.wantNoPrefetch()
	}
}
