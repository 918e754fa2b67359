//go:build system

package conformance

import (
	"regexp"
	"slices"
	"strings"
	"sync"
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
