//go:build system

package conformance

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// Scenarios of concurrent single pushes, which share requests.

// namedItems returns one item for each payload, which is also its transaction id.
func namedItems(payloads ...string) (list []fields) {
	for _, payload := range payloads {
		list = append(list, fields{"data": payload, "transactionId": payload})
	}
	return list
}

// pushEach starts to push every item in a call of its own.
func (s *session) pushEach(list []fields) call {
	s.Helper()
	return s.begin("pushEach", fields{"items": list, "concurrency": 64})
}

// results waits for the results of pushEach.
func (c call) results() (results []sdkdriver.Result) {
	c.s.Helper()
	equal(c.s, "the error of pushEach", c.wait(&results), nil)
	return results
}

// wantPushed requires that every call of pushEach has succeeded, with the result of its own item.
func (c call) wantPushed(ids []string) {
	c.s.Helper()
	var got []string
	for _, r := range c.results() {
		equal(c.s, "the error of a push", r.Error, nil)
		got = append(got, r.TransactionID)
	}
	equal(c.s, "the ids in the results", got, ids)
}

func sorted(list []string) []string { return slices.Sorted(slices.Values(list)) }

func (s *session) wantStoredInAnyOrder(want []string) {
	s.Helper()
	equal(s, "the stored messages", sorted(s.stored(s.queue)), sorted(want))
}

func pushesShareRequests(s *session) {
	ids := numbered(640)
	s.pushEach(namedItems(ids...)).wantPushed(ids)
	s.wantStoredInAnyOrder(ids)
	if n := len(s.requests("/push")); n > len(ids)/4 {
		s.Fatalf("%d pushes took %d requests, want at most a quarter", len(ids), n)
	}
}

func badPushAmongOthers(s *session) {
	s.limit(fields{"max_payload_bytes": 1000})
	var want []string
	// After a 413 a client stops sharing, so each fault gets a client of its own.
	for name, value := range (fields{"bad": "nan", "partition": strings.Repeat("p", 2000), "data": strings.Repeat("x", 2000)}) {
		const bad = 7
		ids := numbered(len(want) + 11)[len(want):]
		want = append(want, ids...)
		item := fields{"data": "bad"}
		item[name] = value
		for i, r := range s.pushEach(slices.Insert(items(ids...), bad, item)).results() {
			if (r.Error != nil) != (i == bad) || i == bad && r.Error.Outcome != "none" {
				s.Fatalf("push %d has the invalid field %q, and push %d ended with the error %v", bad, name, i, r.Error)
			}
		}
	}
	s.wantStoredInAnyOrder(want)
}

func cancelledPushAmongOthers(s *session) {
	s.inject("/push", always, func(_ *exchange, forward func()) {
		time.Sleep(500 * time.Millisecond) // the network's delay
		forward()
	})
	ids := numbered(12)
	list := namedItems(ids...)
	for _, i := range []int{0, 1, 7} {
		list[i]["cancelAfterMs"] = 100
	}
	results := s.pushEach(list).results()
	stored := s.stored(s.queue)
	for i, r := range results {
		if list[i]["cancelAfterMs"] == nil && (r.Status != "queued" || !slices.Contains(stored, ids[i])) {
			s.Fatalf("push %d was not cancelled, but ended with %+v; stored: %v", i, r, stored)
		}
	}
}

// sharedPushResponseLost loses every response to several items, which are then repeated with their generated ids.
func sharedPushResponseLost(s *session) {
	s.inject("/push", always, func(x *exchange, forward func()) {
		if forward(); strings.Count(x.body, `"payload"`) > 1 {
			x.status = 0
		}
	})
	var want []string
	s.await("a lost response", func() bool {
		for _, r := range s.pushEach(items(numbered(16)...)).results() {
			equal(s, "the error of a push", r.Error, nil)
		}
		want = append(want, numbered(16)...)
		return slices.ContainsFunc(s.requests("/push"), hasStatus(0))
	})
	s.wantStoredInAnyOrder(want)
	id := uuid.MustParse(regexp.MustCompile(`"transactionId":"(.{36})"`).FindStringSubmatch(s.requests("/push")[0].body)[1])
	equal(s, id.String()+" starts with the time", id.Version() == 7 && time.Since(time.Unix(id.Time().UnixTime())).Abs() < time.Hour, true)
}

// throttledPushStaysShared refuses the first attempt of every shared request.
func throttledPushStaysShared(s *session) {
	const wait = 300 * time.Millisecond
	var seen sync.Map
	s.inject("/push", always, func(x *exchange, forward func()) {
		if strings.Count(x.body, `"payload"`) == 1 {
			time.Sleep(wait / 10) // or one caller could make most of the pushes alone, while all others wait for their retry
			forward()
		} else if _, repeated := seen.LoadOrStore(x.body, true); repeated {
			forward()
		} else {
			refuse(429, "rate_limited", wait)(x, nil)
		}
	})
	ids := numbered(320)
	s.pushEach(namedItems(ids...)).wantPushed(ids)
	s.wantStoredInAnyOrder(ids)
	all := s.requests("/push")
	for i, x := range all {
		// A timer may start from the event loop's last reading of the clock.
		repeats := func(y exchange) bool { return y.body == x.body && y.began.Sub(x.began) >= wait*9/10 }
		if x.status == 429 && !slices.ContainsFunc(all[i+1:], repeats) {
			s.Fatalf("request %d was not repeated with the same bytes after %v", i, wait)
		}
	}
	if len(all) > len(ids)/2 {
		s.Fatalf("%d pushes took %d requests, want at most half", len(ids), len(all))
	}
}

// withOptions adds options to every item.
func withOptions(list []fields, options fields) []fields {
	for _, item := range list {
		maps.Copy(item, options)
	}
	return list
}

func delayedAndUniquePushesShareRequests(s *session) {
	ids := numbered(320)
	for _, tt := range []struct {
		name, path, state string
		list              []fields
	}{
		{"generated ids", "/timers", "delayed", withOptions(items(ids...), fields{"delayMs": hour})},
		{"own ids", "/timers", "delayed", withOptions(namedItems(ids...), fields{"delayMs": hour})},
		{"replace", "/timers", "delayed", withOptions(namedItems(ids...), fields{"delayMs": hour, "replace": true})},
		{"dedupUntil", "/push", "waiting", withOptions(namedItems(ids...), fields{"dedupUntil": "started"})},
	} {
		s.useNewQueue()
		before := len(s.requests(tt.path))
		results := s.pushEach(tt.list).results()
		if n := len(s.requests(tt.path)) - before; n > len(ids)/4 {
			s.Fatalf("%s: %d pushes took %d requests, want at most a quarter", tt.name, len(ids), n)
		}
		stored := map[string]string{}
		for _, job := range do[[]delayedJob](s, "jobs", fields{"group": "g", "state": tt.state}) {
			stored[job.TransactionID] = job.Data
		}
		equal(s, tt.name+": the number of jobs", len(stored), len(ids))
		for i, r := range results {
			equal(s, tt.name+": the status and the job of a push", r.Status+" "+stored[r.TransactionID], "queued "+ids[i])
		}
	}
}

// mixedPushesKeepTheirKinds requires that a plain push is neither delayed nor kept from the spool by the calls next to it.
func mixedPushesKeepTheirKinds(s *session) {
	s.useNewQueue()
	list := namedItems(numbered(90)...)
	for i := 0; i < len(list); i += 3 {
		list[i]["delayMs"], list[i+1]["dedupUntil"] = hour, "started"
	}
	s.pushEach(list).wantPushed(numbered(90))
	equal(s, "the delayed and the stored jobs", []int{len(s.delayedJobs()), len(s.stored(s.queue))}, []int{30, 60})
	for _, x := range s.requests("/push") {
		if unique := strings.Count(x.body, `"dedupUntil"`); unique != 0 && unique != strings.Count(x.body, `"payload"`) {
			s.Fatalf("a request has pushes with and without dedupUntil: %s", x.body)
		}
	}
}

// delayedPushesWithinTheFreePlan has more callers than the plan's burst, and more pushes than its number of timers.
func delayedPushesWithinTheFreePlan(s *session) {
	const timers = 110
	s.limit(fields{
		"max_msgs_per_sec": 20, "msgs_burst": 100, "max_batch_items": 100, "max_timers": timers, "timer_horizon_s": 7 * 24 * 3600,
	})
	s.useNewQueue()
	s.pushItems(delayed("duplicate", hour))
	list := withOptions(namedItems(numbered(timers+2)...), fields{"delayMs": hour})
	list[7], list[9] = delayed("too late", 8*24*hour), delayed("duplicate", hour)
	list[9]["data"] = "other"
	outcomes := map[string][]int{}
	for i, r := range s.begin("pushEach", fields{"items": list, "concurrency": len(list)}).results() {
		if r.Error != nil {
			r.Status = r.Error.Code + " " + r.Error.Outcome
		}
		outcomes[r.Status] = append(outcomes[r.Status], i)
	}
	equal(s, "the pushes beyond the horizon", outcomes["timer_horizon_exceeded none"], []int{7})
	equal(s, "the duplicates", outcomes["duplicate"], []int{9})
	equal(s, "the pushes that found no room", len(outcomes["timers_quota_exceeded none"]), 1)
	equal(s, "the stored pushes", []int{len(outcomes["queued"]), len(s.delayedJobs())}, []int{timers - 1, timers})
	equal(s, "whether a request was too large", slices.ContainsFunc(s.requests("/timers"), hasStatus(413)), false)
}

// cancelledPushKeepsItsTurn cancels a push whose request goes on for other callers. The next write to its id must not overtake it.
func cancelledPushKeepsItsTurn(s *session) {
	s.useNewQueue()
	var held atomic.Pointer[string] // the body of the first shared request
	release := make(chan struct{})
	s.inject("/timers", always, func(x *exchange, forward func()) {
		if strings.Count(x.body, `"payload"`) > 1 && held.CompareAndSwap(nil, new(x.body)) {
			holdUntil(release)(x, forward)
		} else {
			forward()
		}
	})
	calls := map[string]call{}
	s.await("a shared request", func() bool {
		ids := numbered(len(calls) + 16)[len(calls):]
		var pushes []fields
		for _, id := range ids {
			pushes = append(pushes, pushOf("push", replacement(id, "old", hour)))
		}
		for i, c := range s.beginInOrder(pushes...) {
			calls[ids[i]] = c
		}
		return held.Load() != nil
	})
	id := regexp.MustCompile(`"txn":"(m\d+)"`).FindStringSubmatch(*held.Load())[1]
	calls[id].cancel()
	delete(calls, id)
	newer := s.beginInOrder(pushOf("push", replacement(id, "new", hour)), pushOf("push", delayed("other", hour)))
	equal(s, "the result of a push to another id", newer[1].summary(), "queued")
	close(release)
	equal(s, "the results of the other callers", slices.Compact(summaries(slices.Collect(maps.Values(calls)))), []string{"queued"})
	equal(s, "the result of the newer push", newer[0].summary(), "queued")
	delete(s.client, "name") // in Python, that client is only for ordered calls
	jobs := s.delayedJobs()
	at := slices.IndexFunc(jobs, func(job delayedJob) bool { return job.TransactionID == id })
	equal(s, "the stored version", jobs[at].Data, "new")
}

// refuseShared holds the first request for which shared is true, and refuses it once release is called. It returns that body.
func (s *session) refuseShared(status int, code string, shared func(body string) bool) (held *atomic.Pointer[string], release func()) {
	held = new(atomic.Pointer[string])
	released := make(chan struct{})
	s.inject("", always, func(x *exchange, forward func()) {
		if !shared(x.body) || !held.CompareAndSwap(nil, new(x.body)) {
			forward()
			return
		}
		holdUntil(released)(x, func() { refuse(status, code, 50*time.Millisecond)(x, nil) })
	})
	return held, func() { close(released) }
}

// cancelledPushIsNotSentAgain cancels one caller of a shared request that the server refuses.
func cancelledPushIsNotSentAgain(s *session) {
	s.useNewQueue()
	held, release := s.refuseShared(429, "rate_limited", func(body string) bool { return strings.Count(body, `"payload"`) > 2 })
	calls := map[string]call{}
	s.await("a shared request", func() bool {
		ids := numbered(len(calls) + 16)[len(calls):]
		var pushes []fields
		for _, item := range namedItems(ids...) {
			pushes = append(pushes, pushOf("push", item))
		}
		for i, c := range s.beginInOrder(pushes...) {
			calls[ids[i]] = c
		}
		return held.Load() != nil
	})
	id := regexp.MustCompile(`"transactionId":"(m\d+)"`).FindStringSubmatch(*held.Load())[1]
	equal(s, "the result of a call that is cancelled in flight", calls[id].cancel(), "unknown")
	delete(calls, id)
	release()
	equal(s, "the results of the other callers", slices.Compact(summaries(slices.Collect(maps.Values(calls)))), []string{"queued"})
	s.wantStoredInAnyOrder(slices.Collect(maps.Keys(calls)))
}
