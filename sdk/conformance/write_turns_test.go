//go:build system

package conformance

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// Scenarios of one busy id or key, whose waiting calls take a single turn.

const busyCalls = 24

func debounceX(data string) fields { return pushOf("push", replacement("x", data, hour)) }

func plainX(data string) fields { return pushX(data, nil) }

func uniqueX(data string) fields { return pushX(data, fields{"dedupUntil": "started"}) }

func version(n int) string { return fmt.Sprintf("v%03d", n) }

func versions(n int, command func(data string) fields) (list []fields) {
	for i := range n {
		list = append(list, command(version(i)))
	}
	return list
}

// useNewQueue gives the session a new client, and a new queue as in the rows of write_rows_test.go.
func (s *session) useNewQueue() {
	writeRow{}.start(s)
	s.client["name"] = s.queue
}

// beginInOrder starts calls of the session's named client, and returns when all have their places in its order of writes.
func (s *session) beginInOrder(commands ...fields) (calls []call) {
	for _, command := range commands {
		command = maps.Clone(command)
		command["ordered"] = true
		calls = append(calls, s.beginWrite(command))
	}
	do[any](s, "kvGet", fields{"key": "x", "ordered": true, "client": fields{"url": s.server.url, "key": s.key, "name": "direct " + s.key}})
	return calls
}

// beginBehindFirst is beginInOrder, but holds all requests until release is called.
func (s *session) beginBehindFirst(commands ...fields) (calls []call, release func()) {
	released := make(chan struct{})
	s.inject("", always, holdUntil(released))
	return s.beginInOrder(commands...), sync.OnceFunc(func() { close(released) })
}

// cancel ends an ordered call as its deadline would, and returns its summary.
func (c call) cancel() string {
	equal(c.s, "the error of a stop", c.Send(fields{"op": "stop"}), nil)
	return c.summary()
}

func summaries(calls []call) (list []string) {
	for _, c := range calls {
		list = append(list, c.summary())
	}
	return list
}

func firstThen(first, others string) []string {
	return append([]string{first}, slices.Repeat([]string{others}, busyCalls-1)...)
}

func waitingCallsTakeOneTurn(s *session) {
	last := version(busyCalls - 1)
	for _, tt := range []struct {
		name    string
		command func(string) fields
		results []string
		read    func(*session) string
		stored  string
	}{
		{"replace", debounceX, firstThen("queued", "queued"), readJobs, "delayed:" + last},
		{"delay", func(data string) fields { return pushX(data, fields{"delayMs": hour}) }, firstThen("queued", "duplicate"), readJobs, "delayed:v000"},
		{"dedupUntil", uniqueX, firstThen("queued", "duplicate"), readJobs, "waiting:v000"},
		{"timer", scheduleX, firstThen("ok", "ok"), readJobs, "delayed:" + last},
		{"put", putX, firstThen("true", "true"), readKey, last},
	} {
		s.useNewQueue()
		before := len(s.requests(""))
		calls, release := s.beginBehindFirst(versions(busyCalls, tt.command)...)
		release()
		equal(s, tt.name+": the results", summaries(calls), tt.results)
		equal(s, tt.name+": the requests", len(s.requests(""))-before, 2)
		equal(s, tt.name+": the stored version", tt.read(s), tt.stored)
	}
}

func plainPushesOverlap(s *session) {
	s.useNewQueue()
	first, others := make(chan struct{}), make(chan struct{})
	s.inject("/push", 2, holdUntil(first))
	s.inject("", always, holdUntil(others))
	calls := s.beginInOrder(versions(busyCalls, plainX)...)
	close(first)
	s.await("a request for each push after the first duplicate", func() bool { return len(s.requests("")) == busyCalls })
	close(others)
	equal(s, "the results", summaries(calls), firstThen("queued", "duplicate"))
	s.wantStored(s.queue, "v000")

	// Without deduplication, every push is stored, in order.
	s.useNewQueue()
	s.setOptions(fields{"dedupWindowSeconds": 0})
	calls, release := s.beginBehindFirst(versions(4, plainX)...)
	release()
	equal(s, "the results without deduplication", summaries(calls), slices.Repeat([]string{"queued"}, 4))
	s.wantStored(s.queue, "v000", "v001", "v002", "v003")
}

func cancelledCallsInATurn(s *session) {
	s.useNewQueue()
	calls, releaseFirst := s.beginBehindFirst(versions(5, debounceX)...)
	s.await("the first request", func() bool { return len(s.requests("")) == 1 })
	calls[4].cancel() // it is not sent
	_, releaseShared := s.beginBehindFirst()
	releaseFirst()
	s.await("the shared request", func() bool { return len(s.requests("")) == 2 })
	equal(s, "the results of callers that leave a request", []string{calls[1].cancel(), calls[3].cancel()}, []string{"unknown", "unknown"})
	releaseShared()
	equal(s, "the result of the remaining caller", calls[2].summary(), "queued")
	equal(s, "the requests and the stored version", fmt.Sprint(len(s.requests("")), " ", readJobs(s)), "2 delayed:v003")

	// A request without callers is aborted, and the id is free again.
	calls, releaseFirst = s.beginBehindFirst(versions(3, debounceX)...)
	s.await("the first request", func() bool { return len(s.requests("")) == 3 })
	s.inject("", 1, hang)
	releaseFirst()
	s.await("the shared request", func() bool { return len(s.requests("")) == 4 })
	newer := s.beginInOrder(debounceX("newer"))
	equal(s, "the results", []string{calls[1].cancel(), calls[2].cancel(), newer[0].summary()}, []string{"unknown", "unknown", "queued"})
	s.await("the abort", func() bool { return s.requests("")[3].aborted })
	equal(s, "the stored version", readJobs(s), "delayed:newer")
}

func refusedPutsInATurn(s *session) {
	s.useNewQueue()
	calls, release := s.beginBehindFirst(putX("a"), putX("b"), putX(tooLargeValue), putX("c"), putX("d"), putX(tooLargeValue))
	release()
	equal(s, "the results", summaries(calls), []string{"true", "true", "payload_too_large", "true", "true", "payload_too_large"})
	equal(s, "the stored value", readKey(s), "d")
	for i, want := range []string{"false", "true"} { // c was overwritten, and d is stored
		var put struct{ Version int64 }
		equal(s, "the error of a put", calls[3+i].wait(&put), nil)
		check := s.beginInOrder(fields{"op": "kvPut", "key": "x", "value": "e", "expect": put.Version})
		equal(s, fmt.Sprint("a put that expects the version of put ", 3+i), check[0].summary(), want)
	}

	// A refusal that applies to every put is not fetched for each.
	before := len(s.requests(""))
	calls, release = s.beginBehindFirst(versions(busyCalls, putX)...)
	s.await("the first request", func() bool { return len(s.requests("")) > before })
	s.inject("", always, refuse(403, "forbidden", 0))
	release()
	equal(s, "the results", summaries(calls), firstThen("true", "forbidden"))
	equal(s, "the requests", len(s.requests(""))-before, 3)
}

func keyFunctionSharesTurns(s *session) {
	s.useNewQueue()
	s.client["keys"] = []string{s.key}
	calls, release := s.beginBehindFirst(slices.Concat(versions(4, debounceX), versions(4, putX))...)
	release()
	equal(s, "the results", strings.Join(summaries(calls), " "), "queued queued queued queued true true true true")
	equal(s, "the requests and the stored versions", fmt.Sprint(len(s.requests("")), " ", readJobs(s), " ", readKey(s)), "4 delayed:v003 v003")
}

func commitsKeepTheirTurns(s *session) {
	s.useNewQueue()
	calls, release := s.beginBehindFirst(versions(4, func(data string) fields {
		return inTransaction(fields{"op": "push", "item": replacement("report-17", data, hour)})
	})...)
	calls[0].awaitLog("report-17")     // the client logs to the command that has created it
	time.Sleep(200 * time.Millisecond) // gives the other calls time to warn too
	equal(s, "the requests under way", len(s.requests("")) <= 1, true)
	release()
	equal(s, "the results", summaries(calls), slices.Repeat([]string{"ok"}, 4))
	equal(s, "the warnings and the stored version", fmt.Sprint(len(calls[0].Events("log")), " ", readJobs(s)), "1 delayed:v003")
}

// cancelledWriteIsNotSentAgain cancels the newest call of a turn whose request the server refuses.
func cancelledWriteIsNotSentAgain(s *session) {
	for _, tt := range []struct {
		name           string
		command        func(string) fields
		read           func(*session) string
		result, stored string
	}{
		{"replace", debounceX, readJobs, "queued", "delayed:v001"},
		{"timer", scheduleX, readJobs, "ok", "delayed:v001"},
		{"put", putX, readKey, "true", "v001"},
	} {
		for status, code := range map[int]string{429: "rate_limited", 503: "database_unavailable"} {
			s.useNewQueue()
			before := len(s.requests(""))
			calls, releaseFirst := s.beginBehindFirst(versions(3, tt.command)...)
			s.await("the first request", func() bool { return len(s.requests("")) > before })
			held, release := s.refuseShared(status, code, func(string) bool { return true })
			releaseFirst()
			s.await("the shared request", func() bool { return held.Load() != nil })
			calls[2].cancel()
			release()
			what := fmt.Sprint(tt.name, " after ", status)
			equal(s, what+": the results", summaries(calls[:2]), []string{tt.result, tt.result})
			equal(s, what+": the stored version", tt.read(s), tt.stored)
		}
	}
}
