//go:build system

package conformance

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// Scenarios of single calls: refusals, lost responses and payloads.

// wantRepeat requires that second resent the bytes of first, after at least wait.
func (s *session) wantRepeat(first, second exchange, wait time.Duration) {
	s.Helper()
	equal(s, "the repeated request", second.uri+second.body, first.uri+first.body)
	const timerPrecision = 5 * time.Millisecond
	if waited := second.began.Sub(first.ended); waited < wait-timerPrecision {
		s.Fatalf("the request was repeated after %v, want at least %v", waited, wait)
	}
}

func hasStatus(status int) func(exchange) bool {
	return func(x exchange) bool { return x.status == status }
}

func rateLimit(s *session) {
	s.limit(fields{"max_msgs_per_sec": 4, "msgs_burst": 10})
	var want []string
	s.await("a 429", func() bool {
		s.push(numbered(8)...)
		want = append(want, numbered(8)...)
		return slices.ContainsFunc(s.requests("/push"), hasStatus(429))
	})
	pushes := s.requests("/push")
	for i, x := range pushes {
		if x.status == 429 {
			ms := decode[map[string]any](s, x.response)["retry_after_ms"].(float64)
			s.wantRepeat(x, pushes[i+1], time.Duration(ms)*time.Millisecond)
		}
	}
	s.wantStored(s.queue, want...)
}

func retryAfterDate(s *session) {
	s.inject("/push", 1, func(x *exchange, _ func()) {
		// By the client's clock, this date has passed.
		now := time.Now().Add(-time.Hour).UTC()
		x.respond(429, "slow down")
		x.header.Set("Date", now.Format(http.TimeFormat))
		x.header.Set("Retry-After", now.Add(2*time.Second).Format(http.TimeFormat))
	})
	s.push("a")
	pushes := s.requests("/push")
	s.wantRepeat(pushes[0], pushes[1], 2*time.Second)
}

func permanentRefusals(s *session) {
	check := func(status int, code string) {
		s.Helper()
		before := len(s.requests(""))
		for op, args := range map[string]fields{"push": {"items": items("a")}, "consume": group(nil)} {
			err := s.fail(op, args, code, "none")
			if err.Status != status || err.RequestID == "" {
				s.Fatalf("%s: got %v with the request id %q, want status %d and an id", op, err, err.RequestID, status)
			}
			equal(s, "the link to the manual", err.DocsURL, s.url+"/docs/reference/errors#"+code)
		}
		equal(s, "requests", len(s.requests(""))-before, 2)
	}
	s.inject("", 2, func(x *exchange, forward func()) {
		if x.matches("/push") {
			x.body = `{"items":1}`
		} else {
			x.uri = "/api/v1/pop/queue/q?batch=many"
		}
		forward()
	})
	check(400, "invalid_request")
	s.key = "qk_test_" + strings.Repeat("A", 43)
	check(401, "unauthorized")
	s.key = s.server.newKey(s.T, fields{}, "read")
	check(403, "forbidden")
}

type batchResult struct {
	Results    []sdkdriver.Result
	CloseError *sdkdriver.Error
}

func tooLarge(s *session) {
	s.limit(fields{"max_batch_items": 4, "max_payload_bytes": 1000})
	equal(s, "statuses", statuses(s.push(numbered(10)...)), slices.Repeat([]string{"queued"}, 10))

	huge := strings.Repeat("x", 2000)
	equal(s, "the limit", s.fail("push", fields{"items": items(huge)}, "", "none").Limit, "payload")
	want := []string{"queued", "failed", "queued"}
	equal(s, "statuses", statuses(s.fail("push", fields{"items": items("a", huge, "b")}, "push_failed", "none").Results), want)
	equal(s, "statuses", statuses(do[batchResult](s, "batch", fields{"items": items("c", huge, "d")}).Results), want)
	s.wantStored(s.queue, append(numbered(10), "a", "b", "c", "d")...)
}

// listNearTheStorageLimit requires that a list fills the storage from its start, and leaves no gap.
func listNearTheStorageLimit(s *session) {
	s.limit(fields{"max_retained_bytes": 10_000})
	payloads := append(slices.Repeat([]string{strings.Repeat("x", 3998)}, 5), "small")
	want := []string{"queued", "queued", "failed", "failed", "failed", "failed"}
	equal(s, "statuses", statuses(s.fail("push", fields{"items": items(payloads...)}, "push_failed", "none").Results), want)

	s.limit(fields{"max_retained_bytes": 10_000})
	equal(s, "the batcher's statuses", statuses(do[batchResult](s, "batch", fields{"items": items(payloads...)}).Results), want)
}

func oneInvalidItem(s *session) {
	list := items("a", "invalid", "b", "c")
	list[1]["headers"] = fields{"Content-Type": "text/plain"}
	got := do[batchResult](s, "batch", fields{"items": list})
	equal(s, "statuses", statuses(got.Results), []string{"queued", "failed", "queued", "queued"})
	s.wantStored(s.queue, "a", "b", "c")
}

func batcherReportsFailures(s *session) {
	got := do[batchResult](s, "batch", fields{"items": items(numbered(150)...)})
	equal(s, "the error of close", got.CloseError, nil)
	equal(s, "pushes", len(s.requests("/push")), 2)
	s.wantStored(s.queue, numbered(150)...)

	s.key = s.server.newKey(s.T, fields{}, "read")
	got = do[batchResult](s, "batch", fields{"items": items("a", "b")})
	equal(s, "statuses", statuses(got.Results), []string{"failed", "failed"})
	equal(s, "the item's code", got.Results[0].Error.Code, "forbidden")
	if got.CloseError == nil {
		s.Fatal("closing the batcher succeeded although nothing was stored")
	}
}

var increment = fields{"key": "n", "delta": 1, "ttlMs": hour}

type kvEntry struct {
	Value   any
	Version int64
	Applied bool
}

func outcomeNone(s *session) {
	for _, path := range []string{"/push", "/kv", "/timers", "/transaction", "/pop", "/ack"} {
		s.inject(path, 2, unavailable("none"))
	}
	s.push("a")
	pushes := s.requests("/push")
	s.wantRepeat(pushes[0], pushes[1], 100*time.Millisecond)
	equal(s, "the counter", do[int](s, "kvIncr", increment), 1)
	do[any](s, "schedule", s.timerStep("one"))
	do[any](s, "transaction", steps(s.timerStep("two")))
	equal(s, "timers", do[[]string](s, "timers", fields{"prefix": ""}), []string{"one", "two"})
	equal(s, "messages", len(do[[]any](s, "pop", group(fields{"waitMs": 30_000, "ack": true}))), 1)
	s.wantDrained()
}

func outcomeUnknown(s *session) {
	for _, path := range []string{"/push", "/kv", "/transaction"} {
		s.inject(path, 1, unavailable("unknown"))
	}
	equal(s, "statuses", statuses(s.push("a")), []string{"duplicate"})
	s.fail("transaction", steps(s.timerStep("one")), "database_unavailable", "unknown")
	equal(s, "transactions", len(s.requests("/transaction")), 1)
	s.fail("kvIncr", increment, "database_unavailable", "unknown")
	s.inject("/kv", 1, unavailable("unknown"))
	equal(s, "the counter", do[kvEntry](s, "kvGet", fields{"key": "n"}).Value, any(1.0))

	// A later refusal must not hide that the first attempt may have stored the item.
	s.inject("/push", 1, func(x *exchange, forward func()) {
		unavailable("unknown")(x, forward)
		s.inject("/push", always, unavailable("none"))
	})
	s.client["retryMs"] = 1000
	err := s.fail("push", fields{"items": items("b")}, "database_unavailable", "unknown")
	equal(s, "ids in the error", len(err.TransactionIDs), 1)
	s.inject("/push", 0, nil)
	again := do[[]sdkdriver.Result](s, "push", fields{"items": []fields{{"data": "b", "transactionId": err.TransactionIDs[0]}}})
	equal(s, "statuses", statuses(again), []string{"duplicate"})
}

// retryTime is how long a push is retried by default, less the last pause, which an SDK need not begin.
const retryTime = 27 * time.Second

func connectionRefused(s *session) {
	s.client["url"] = fmt.Sprint("http://127.0.0.1:", testkit.FreePort(s.T))
	c := s.consume(nil)
	began := time.Now()
	err := s.fail("push", fields{"items": items("a", "b")}, "connection_failed", "none")
	if took := time.Since(began); took < retryTime || len(err.TransactionIDs) != 2 {
		s.Fatalf("the push gave up after %v with the ids %v, want 30 seconds and two ids", took, err.TransactionIDs)
	}
	c.awaitLog("")
	c.stop()
}

func pushResponseLost(s *session) {
	s.inject("/push", 1, loseResponse)
	results := s.push("a", "b")
	equal(s, "statuses", statuses(results), []string{"duplicate", "duplicate"})
	if r := results[1]; r.TransactionID == "" || r.MessageID == nil || r.Offset == nil || *r.Offset != 1 {
		s.Fatalf("got %+v, want the ids and offset of the stored message", r)
	}
	s.wantStored(s.queue, "a", "b")
}

func emptyTransactionID(s *session) {
	s.inject("/push", 1, loseResponse)
	do[any](s, "push", fields{"items": []fields{{"data": "a", "transactionId": ""}}})
	s.inject("/transaction", 1, loseResponse)
	do[any](s, "transaction", steps(fields{"op": "push", "queue": s.queue, "item": fields{"data": "b", "transactionId": ""}}))
	s.wantStored(s.queue, "a", "b")
}

func ackResponseLost(s *session) {
	s.seed("Default", "a")
	s.inject("/ack", 1, loseResponse)
	s.fail("pop", group(fields{"waitMs": 30_000, "ack": true}), "", "unknown")
	s.wantDrained()
}

func transactionResponseLost(s *session) {
	s.inject("/transaction", 1, loseResponse)
	equal(s, "with a generated id", do[committed](s, "transaction", steps(pushStep(s.queue, "a"))), committed{false})

	// Someone else could have pushed an id that the caller chose.
	s.inject("/transaction", 1, loseResponse)
	named := steps(fields{"op": "push", "queue": s.queue, "item": fields{"data": "b", "transactionId": "b"}})
	s.fail("transaction", named, "", "unknown")
	s.fail("transaction", named, "duplicate", "none")

	// Both success and "already done" are true here.
	s.inject("/transaction", 1, loseResponse)
	marked := steps(s.onceStep("c"), pushStep(s.queue, "c"), s.timerStep("c"))
	do[committed](s, "transaction", marked)
	equal(s, "with an existing marker", do[committed](s, "transaction", marked), committed{true})
	s.wantStored(s.queue, "a", "b", "c")
}

func timerResponseLost(s *session) {
	timerIn := func(ms int) fields { return fields{"key": "a", "item": fields{"data": "a"}, "delayMs": ms} }
	for path, op := range map[string]string{"/timers": "schedule", "/transaction": "transaction", "/kv": "kvIncr"} {
		// An HTTP client may resend a request by itself if the connection has been used before.
		s.push("warm")
		s.inject(path, 1, loseResponse)
		args := map[string]fields{"schedule": timerIn(30_000), "transaction": steps(s.timerStep("b")), "kvIncr": increment}
		s.fail(op, args[op], "connection_failed", "unknown")
		equal(s, "requests to "+path, len(s.requests(path)), 1)
	}

	// A schedule may be repeated until 40 seconds before it is due. Here that time passes during the pause.
	s.inject("/timers", 1, func(x *exchange, forward func()) {
		unavailable("unknown")(x, forward)
		x.response = strings.Replace(x.response, `"retry_after_ms":100`, `"retry_after_ms":1000`, 1)
	})
	s.fail("schedule", timerIn(40_900), "", "unknown")
	equal(s, "requests to /timers", len(s.requests("/timers")), 2)

	s.inject("/timers", 1, loseResponse)
	do[any](s, "schedule", timerIn(hour))
	equal(s, "requests to /timers", len(s.requests("/timers")), 4)
	equal(s, "the timers", do[[]string](s, "timers", nil), []string{"a", "b"})
}

// failItem makes the item with the id "bad" fail inside a successful response, while the server stores the others.
func failItem(x *exchange, forward func()) {
	var request struct{ Items []fields }
	if json.Unmarshal([]byte(x.body), &request) != nil {
		return
	}
	at := slices.IndexFunc(request.Items, func(item fields) bool { return item["transactionId"] == "bad" })
	var results []fields
	if others := slices.Delete(slices.Clone(request.Items), at, at+1); len(others) > 0 {
		body, _ := json.Marshal(fields{"items": others})
		x.body = string(body)
		if forward(); json.Unmarshal([]byte(x.response), &results) != nil {
			return
		}
	}
	results = slices.Insert(results, at, fields{
		"message_id": "00000000-0000-0000-0000-000000000000", "transaction_id": "bad", "queueName": request.Items[at]["queue"],
		"status": "failed", "error": "the database is unavailable", "code": "database_unavailable", "outcome": "none",
	})
	for i := range results {
		results[i]["index"] = i
	}
	body, _ := json.Marshal(results)
	x.respond(201, string(body))
}

func oneItemFailed(s *session) {
	push := fields{"items": []fields{{"data": "a"}, {"data": "bad", "transactionId": "bad", "partition": "other"}, {"data": "b"}}}
	s.inject("/push", 1, failItem)
	equal(s, "statuses", statuses(do[[]sdkdriver.Result](s, "push", push)), []string{"queued", "queued", "queued"})
	equal(s, "items in the retry", len(decode[struct{ Items []any }](s, s.requests("/push")[1].body).Items), 1)

	s.inject("/push", always, failItem)
	s.client["retryMs"] = 1000
	equal(s, "statuses", statuses(s.fail("push", push, "push_failed", "none").Results), []string{"queued", "failed", "queued"})
	s.wantStored(s.queue, "a", "b", "a", "b")
}

func exactNumbers(s *session) {
	want := []string{`{"id":9007199254740993,"price":1.10}`, `1.10`, `[{"data":"\"},{[\\"},"é😀"]`, `null`}
	do[any](s, "push", fields{"items": items(want...), "raw": true})
	var got []string
	for _, m := range do[[]struct{ Data string }](s, "pop", group(fields{"waitMs": 30_000, "raw": true})) {
		got = append(got, m.Data)
	}
	equal(s, "payloads", got, want)
}

func invalidPayloads(s *session) {
	for _, bad := range []string{"nan", "surrogate", "missing"} {
		s.fail("push", fields{"items": []fields{{"data": "good"}, {"bad": bad}}}, "invalid_argument", "none")
	}
	equal(s, "requests", len(s.requests("")), 0)
}

func specialNames(s *session) {
	const name = "a/b c+d%?#é"
	namespace := s.queue
	s.queue += name
	do[any](s, "push", fields{"items": []fields{{"data": "a", "partition": name, "transactionId": name, "headers": fields{"h": name}}}})
	c := s.consume(fields{"group": name})
	d := c.expect(name, 1)
	equal(s, "the partition and header", []string{d.Partition, d.Headers["h"]}, []string{name, name})
	d.reply("reject", fields{"text": name})
	s.wantDeadLetter(name, name)
	c.stop()
	var letters struct {
		Messages []struct{ ConsumerGroup string }
	}
	s.api("GET", "/dlq?queue="+namespace+"a%2Fb%20c%2Bd%25%3F%23%C3%A9", nil, &letters)
	equal(s, "the group", letters.Messages[0].ConsumerGroup, name)
	equal(s, "purged dead letters", do[int](s, "purge", nil), 1)

	do[any](s, "schedule", s.timerStep(name))
	equal(s, "timers", do[[]string](s, "timers", fields{"prefix": name}), []string{name})
	equal(s, "cancelled", do[bool](s, "cancelTimer", fields{"key": name}), true)
	do[any](s, "kvPut", fields{"ns": namespace, "key": name, "value": name, "ttlMs": hour})
	equal(s, "the value", do[kvEntry](s, "kvGet", fields{"ns": namespace, "key": name}).Value, any(name))
}
