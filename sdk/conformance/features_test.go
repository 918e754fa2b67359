//go:build system

package conformance

import (
	"fmt"
	"net/url"
	"slices"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// Scenarios of the features that the others do not reach.

// manyKeys returns more sorted keys than a page of a list holds by default.
func manyKeys() (keys []string) {
	for i := range 120 {
		keys = append(keys, fmt.Sprintf("many-%03d", i))
	}
	return keys
}

func timers(s *session) {
	payload := fields{"text": "é😀"}
	do[any](s, "schedule", fields{"key": "later", "item": fields{"data": payload}, "delayMs": hour})
	equal(s, "the timer's payload", do[struct{ Data fields }](s, "timer", fields{"key": "later"}).Data, payload)
	equal(s, "cancelled", do[bool](s, "cancelTimer", fields{"key": "later"}), true)
	equal(s, "cancelled again", do[bool](s, "cancelTimer", fields{"key": "later"}), false)
	equal(s, "the cancelled timer", do[any](s, "timer", fields{"key": "later"}), nil)

	item := fields{"data": payload, "partition": "p", "transactionId": "soon", "headers": fields{"h": "v"}}
	do[any](s, "schedule", fields{"key": "soon", "item": item, "delayMs": 50})
	m := do[[]sdkdriver.Message](s, "pop", group(fields{"waitMs": 60_000}))[0]
	equal(s, "the message", []any{m.TransactionID, m.Partition, m.Headers["h"], decode[fields](s, string(m.Data))}, []any{"soon", "p", "v", payload})

	var operations []fields
	for _, key := range append(manyKeys(), "other") {
		operations = append(operations, fields{"op": "schedule", "queue": s.queue, "timerKey": key, "txn": key, "delayMs": hour, "payload": "MQ=="})
	}
	s.api("POST", "/timers", fields{"operations": operations}, nil)
	equal(s, "timers", do[[]string](s, "timers", fields{"prefix": "many-"}), manyKeys())
}

func keyValue(s *session) {
	put := func(value any, expect int64) kvEntry {
		return do[kvEntry](s, "kvPut", fields{"key": "k", "value": value, "ttlMs": hour, "expect": expect})
	}
	first := put("first", 0)
	equal(s, "applied", []bool{first.Applied, put("clash", 0).Applied, put(nil, first.Version).Applied}, []bool{true, false, true})
	if got := do[*kvEntry](s, "kvGet", fields{"key": "k"}); got == nil || got.Value != nil || got.Version <= first.Version {
		s.Fatalf("got %+v, want the value null in a later version than %d", got, first.Version)
	}
	equal(s, "deleted", []bool{do[bool](s, "kvDelete", fields{"key": "k"}), do[bool](s, "kvDelete", fields{"key": "k"})}, []bool{true, false})
	equal(s, "the deleted key", do[any](s, "kvGet", fields{"key": "k"}), nil)
	equal(s, "counts", []int{do[int](s, "kvIncr", increment), do[int](s, "kvIncr", increment)}, []int{1, 2})

	var operations []fields
	for _, key := range manyKeys() {
		operations = append(operations, fields{"op": "put", "ns": s.queue, "key": key, "value": 1, "ttlSeconds": 3600})
	}
	s.api("POST", "/kv", fields{"operations": operations}, nil)
	equal(s, "keys", do[[]string](s, "kvList", fields{"prefix": "many-"}), manyKeys())
}

func locks(s *session) {
	// The repeat of the first acquire must recognise its own lock.
	s.inject("/locks", 1, loseResponse)
	equal(s, "acquired", do[fields](s, "lock", fields{"name": s.queue, "ttlMs": hour}), fields{"first": true, "second": false, "again": true})
}

func deadLetters(s *session) {
	s.seed("Default", "a", "b", "c")
	c := s.consume(nil)
	for i, id := range []string{"a", "b", "c"} {
		c.expect(id, i+1).reply("reject", fields{"text": "bad " + id})
	}
	s.await("three dead letters", func() bool { return len(s.deadLetters()) == 3 })

	s.inject("/dlq?", 2, func(x *exchange, forward func()) {
		if query, err := url.ParseQuery(x.uri[len("/api/v1/dlq?"):]); err == nil {
			query.Set("limit", "2")
			x.uri = "/api/v1/dlq?" + query.Encode()
			forward()
		}
	})
	type letter struct{ ID, TransactionID, Data, Error string }
	letters := do[[]letter](s, "deadLetters", nil)
	equal(s, "dead letters", len(letters), 3)
	b := letters[slices.IndexFunc(letters, func(l letter) bool { return l.TransactionID == "b" })]
	equal(s, "the dead letter", b, letter{b.ID, "b", "b", "bad b"})

	do[any](s, "replay", fields{"deadLetter": b.ID})
	c.expect("dlq:"+b.ID, 1).complete()
	c.stop()
	equal(s, "the status of a second replay", s.fail("replay", fields{"deadLetter": b.ID}, "", "none").Status, 404)
	equal(s, "purged", do[int](s, "purge", nil), 2)
}

func queueSettings(s *session) {
	type settings struct{ RetryLimit, MaxDeliveries int }
	equal(s, "settings", do[settings](s, "configure", fields{"options": fields{"retryLimit": 7}}), settings{7, 0})
	equal(s, "merged settings", do[settings](s, "configure", fields{"options": fields{"maxDeliveries": 5}}), settings{7, 5})
}

// loadCommand checks that the benchmark's command works; its rates mean nothing here.
func loadCommand(s *session) {
	s.limit(fields{"max_msgs_per_sec": 100, "msgs_burst": 50})
	s.await("a load run that moves messages", func() bool {
		got := do[struct {
			Pushed, Consumed, Errors int
			FirstError               string
		}](s, "load", fields{"group": "g", "durationMs": 1000, "partitions": 2, "payloadBytes": 10, "concurrency": 2, "batch": 10, "buffer": 20})
		if got.Errors > 0 {
			s.Fatalf("%d errors reached the application, first: %s", got.Errors, got.FirstError)
		}
		return got.Pushed > 0 && got.Consumed > 0
	})
}
