//go:build system

package conformance

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Scenarios of the bounds on requests in flight, and of connections that go silent.

const generalSlots, leaseSlots = 128, 64

// fanOut returns the fields of n pushes that all start at once.
func (s *session) fanOut(n int) fields {
	return fields{"queue": s.queue + "-out", "items": namedItems(numbered(n)...), "concurrency": n}
}

// padding makes a message too large to share a request. The proxy removes it, because hundreds of such pushes at once would overload
// a server that runs with the race detector.
var padding = strings.Repeat("padding ", 1025) // just over the limit of 8 KiB

// fanOutAlone is fanOut with one request for each message.
func (s *session) fanOutAlone(n int) fields {
	push := s.fanOut(n)
	for _, item := range push["items"].([]fields) {
		item["data"] = padding
	}
	return push
}

func (s *session) awaitRequests(path string, n int) {
	s.Helper()
	s.await(fmt.Sprint(n, " requests to ", path), func() bool { return len(s.requests(path)) >= n })
}

// awaitRenewals waits until n leases have had a successful renewal that began after this call.
func (s *session) awaitRenewals(n int) {
	s.Helper()
	before := len(s.requests("/lease"))
	s.await("renewals", func() bool {
		renewed := map[string]bool{}
		for _, x := range s.requests("/lease")[before:] {
			var result struct{ AlsoRenewed []string }
			if x.status == 200 && json.Unmarshal([]byte(x.response), &result) == nil {
				renewed[x.uri] = true
				for _, id := range result.AlsoRenewed {
					renewed["/api/v1/lease/"+id+"/extend"] = true
				}
			}
		}
		return len(renewed) >= n
	})
}

// wantUndisturbed stops the consumer when the numbered jobs are done. Each must have run once, without a cancellation.
func (c *consumer) wantUndisturbed(jobs int) {
	c.s.Helper()
	c.s.await("the jobs to end", func() bool { return c.s.depth() == 0 || len(c.Events("cancelled")) > 0 })
	equal(c.s, "cancelled handlers", len(c.Events("cancelled")), 0)
	c.stop()
	c.wantEachOnce(jobs)
}

func leaseRequestsPassPushes(s *session) {
	const pushes = generalSlots + 12
	s.seedUnordered(2)
	s.client["timeoutMs"] = hour
	release := make(chan struct{})
	s.inject("/push", always, holdUntil(release))
	c := s.consume(fields{"concurrency": 2, "leaseMs": 30_000}) // a busy machine needs seconds to open the connections
	running := c.take(2)
	running[0].reply("pushEach", s.fanOutAlone(pushes))
	s.awaitRequests("/push", generalSlots)
	running[1].complete()
	s.awaitDepth(1)
	s.awaitRenewals(1)
	equal(s, "pushes in flight", len(s.requests("/push")), generalSlots)
	close(release)
	c.wantUndisturbed(2)
	var stored struct{ Pending int }
	s.api("GET", "/resources/queues/"+s.queue+"-out/depth", nil, &stored)
	equal(s, "stored pushes", stored.Pending, pushes)
}

func acksAreBounded(s *session) {
	const workers = leaseSlots + 8
	s.seedUnordered(workers)
	s.client["timeoutMs"] = hour
	release := make(chan struct{})
	s.inject("/ack", always, holdUntil(release))
	c := s.consume(fields{"concurrency": workers, "leaseMs": hour})
	for _, d := range c.take(workers) {
		d.reply("reject", fields{"text": "unwanted"}) // such an ack goes alone
	}
	s.await("all handlers to end", func() bool { return len(c.Events("log")) >= workers })
	s.awaitRequests("/ack", leaseSlots)
	equal(s, "the depth", s.depth(), workers)
	equal(s, "acks in flight", len(s.requests("/ack")), leaseSlots)
	close(release)
	c.wantUndisturbed(workers)
}

func waitingCallsTimeOut(s *session) {
	s.client["timeoutMs"], s.client["retryMs"] = 2000, 0
	s.inject("/push", always, hang)
	outcomes := map[string]int{}
	for _, r := range s.begin("pushEach", s.fanOutAlone(400)).results() {
		if r.Error == nil {
			s.Fatalf("a push ended with %+v", r)
		}
		outcomes[r.Error.Outcome]++
	}
	if sent := len(s.requests("/push")); outcomes["none"] == 0 || outcomes["unknown"] < sent {
		s.Fatalf("%d pushes were sent, and the outcomes are %v; want unknown for those, and none for some others", sent, outcomes)
	}
}

// waitingCallsOutlastSlowServer makes the last push wait for longer than its timeout, and allows it no retry.
func waitingCallsOutlastSlowServer(s *session) {
	const pushes = 4*generalSlots + 1
	s.client["timeoutMs"], s.client["retryMs"] = 15_000, 0
	s.inject("/push", always, func(_ *exchange, forward func()) {
		time.Sleep(4 * time.Second) // as a gateway with max_delay_ms does
		forward()
	})
	s.begin("pushEach", s.fanOutAlone(pushes)).wantPushed(numbered(pushes))
}

// silenceConnections starts a job in each worker of a client with 20 idle connections, and then lets all its connections hang.
// An earlier job opens them.
func (s *session) silenceConnections(workers int) (*consumer, []delivery) {
	const idle = 20
	s.seedUnordered(1)
	release := make(chan struct{})
	s.inject("/push", always, holdUntil(release))
	c := s.consume(fields{"concurrency": workers, "leaseMs": 12_000})
	c.next().reply("pushEach", s.fanOutAlone(idle))
	s.awaitRequests("/push", idle)
	close(release)
	s.awaitDepth(0)
	s.seed("Default", numbered(1 + workers)[1:]...)
	running, earlier := c.take(workers), s.requests("")
	s.inject("", always, func(x *exchange, forward func()) {
		if slices.ContainsFunc(earlier, func(y exchange) bool { return y.connection == x.connection }) {
			hang(x, nil)
		} else {
			forward()
		}
	})
	return c, running
}

func silentDuringRenewal(s *session) {
	c, running := s.silenceConnections(5)
	s.awaitRenewals(5)
	completeAll(running)
	c.wantUndisturbed(6)
}

func silentDuringAck(s *session) {
	c, running := s.silenceConnections(1)
	completeAll(running)
	c.wantUndisturbed(2)
}

// largeFanOut takes 95 seconds on the free plan.
const largeFanOut = 2000

func (s *session) limitAsFree(more fields) {
	limits := fields{"max_req_per_sec": 60, "req_burst": 120, "max_msgs_per_sec": 20, "msgs_burst": 100, "max_batch_items": 100}
	maps.Copy(limits, more)
	s.limit(limits)
}

// watchFanOut returns a function that waits until the large fan-out is stored. It waits in steps, because the whole may take
// longer than one wait of a scenario.
func (s *session) watchFanOut() (await func()) {
	var stored atomic.Int64
	s.inject("/push", always, func(x *exchange, forward func()) {
		forward()
		stored.Add(int64(strings.Count(x.response, `"queued"`)))
	})
	return func() {
		for began, want := time.Now(), int64(500); want <= largeFanOut; want += 500 {
			s.await(fmt.Sprint(want, " stored messages"), func() bool { return stored.Load() >= want })
			s.Logf("%d messages after %v", want, time.Since(began).Round(time.Second))
		}
	}
}

func fanOutOnFree(s *session) {
	s.limitAsFree(nil)
	awaitFanOut := s.watchFanOut()
	push := s.begin("pushEach", s.fanOut(largeFanOut))
	awaitFanOut()
	push.wantPushed(numbered(largeFanOut))
	all, connections := s.requests("/push"), map[string]bool{}
	for _, x := range all {
		connections[x.connection] = true
	}
	if s.Logf("%d requests on %d connections", len(all), len(connections)); len(all) >= largeFanOut {
		s.Error("want fewer requests than pushes")
	}
}

// fanOutInHandler keeps all general slots waiting at the gateway for several leases.
func fanOutInHandler(s *session) {
	s.limitAsFree(fields{"max_delay_ms": 25_000})
	awaitFanOut := s.watchFanOut()
	s.seedUnordered(2)
	c := s.consume(fields{"concurrency": 2})
	running := c.take(2)
	running[0].reply("pushEach", s.fanOutAlone(largeFanOut))
	awaitFanOut()
	running[1].complete()
	c.wantUndisturbed(2)
}
