//go:build system

package conformance

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Seeded sequences of overlapping calls to one id or key, with cancellations and faults. Their results and what they store
// must be possible if the calls had run one after another.

const callsPerSequence = 30

var tooLargeValue = strings.Repeat("x", 70_000) // for the KV store, and for the sequences' limit on payloads

// A modelCall is one kind of call.
type modelCall struct {
	weight  int
	command func(data string) fields
	// apply returns the call's summary and the version that it leaves stored. "" means that nothing is stored.
	apply func(stored, data string) (result, next string)
}

// A writeModel has the calls that write one resource.
type writeModel struct {
	read  func(*session) string
	calls []modelCall
}

func overwrites(result string) func(_, _ string) (string, string) {
	return func(_, data string) (string, string) { return result, data }
}

func isRefused(code string) func(_, _ string) (string, string) {
	return func(stored, _ string) (string, string) { return code, stored }
}

func keepsFirst(stored, data string) (result, next string) {
	if stored != "" {
		return "duplicate", stored
	}
	return "queued", data
}

// removes returns a call that deletes the resource, with its summaries if that exists and if it does not.
func removes(op, found, absent string) modelCall {
	return modelCall{2, func(string) fields { return onX(op) }, func(stored, _ string) (string, string) {
		if stored == "" {
			return absent, ""
		}
		return found, ""
	}}
}

func oversized(command func(string) fields) modelCall {
	return modelCall{1, func(data string) fields { return command(data + tooLargeValue) }, isRefused("payload_too_large")}
}

func asTransaction(step func(string) fields) modelCall {
	return modelCall{1, func(data string) fields { return inTransaction(step(data)) }, overwrites("ok")}
}

// readState is readJobs for one state, which takes one request.
func readState(state string) func(*session) string {
	return func(s *session) (payloads string) {
		for _, job := range s.listed(state) {
			payloads += job.Data + " "
		}
		return payloads
	}
}

const beyondHorizon = 100 * 24 * hour

var (
	delayedJobModel = writeModel{readState("delayed"), []modelCall{
		{12, debounceX, overwrites("queued")},
		{4, func(data string) fields { return pushX(data, fields{"delayMs": hour}) }, keepsFirst},
		{1, func(data string) fields { return pushX(data, fields{"delayMs": hour, "dedupUntil": "finished"}) }, keepsFirst},
		{1, func(data string) fields { return pushOf("push", replacement("x", data, beyondHorizon)) }, isRefused("timer_horizon_exceeded")},
		{1, func(data string) fields {
			return pushOf("push", replacement("x", "older", hour), replacement("x", data, hour))
		}, overwrites("queued queued")},
		asTransaction(func(data string) fields { return fields{"op": "push", "item": replacement("x", data, hour)} }),
		oversized(debounceX), removes("cancelJob", "delayed", "not_found"),
	}}
	uniqueJobModel = writeModel{readState("waiting"), []modelCall{
		{6, uniqueX, keepsFirst},
		{2, func(data string) fields { return pushX(data, fields{"dedupUntil": "finished"}) }, keepsFirst},
		{6, plainX, keepsFirst},
		oversized(uniqueX), oversized(plainX),
	}}
	keyModel = writeModel{readKey, []modelCall{
		{10, putX, overwrites("true")},
		{3, func(data string) fields { return putX(data + " is longer") }, overwrites("true")},
		asTransaction(putX), oversized(putX), removes("kvDelete", "true", "false"),
	}}
	timerModel = writeModel{readState("delayed"), []modelCall{
		{12, scheduleX, overwrites("ok")},
		{1, func(data string) fields {
			command := scheduleX(data)
			command["delayMs"] = beyondHorizon
			return command
		}, isRefused("timer_horizon_exceeded")},
		asTransaction(scheduleX), oversized(scheduleX), removes("cancelTimer", "true", "false"),
	}}
)

// check runs the seeds from 0 to QUEENGATE_TEST_SEEDS, or three.
func (m writeModel) check(s *session) {
	seeds, err := strconv.Atoi(cmp.Or(os.Getenv("QUEENGATE_TEST_SEEDS"), "3"))
	equal(s, "the error in QUEENGATE_TEST_SEEDS", err, nil)
	s.limit(fields{"max_payload_bytes": 10_000})
	for seed := range uint64(seeds) {
		s.useNewQueue()
		q := &sequence{writeModel: m, s: s, seed: seed, random: rand.New(rand.NewPCG(seed, 0)), cancelled: map[int]bool{}}
		q.run()
		q.verify()
		s.takeWarning() // such as of a duplicate whose payload differs
	}
}

// sequence is one run of a model.
type sequence struct {
	writeModel
	s      *session
	seed   uint64
	random *rand.Rand

	made      []modelCall
	running   []call
	cancelled map[int]bool
	lost      bool     // a response was lost
	seen      []string // the stored version after each request
}

// heldRequest is a request that waits in the proxy until done is closed.
type heldRequest struct {
	x       *exchange
	forward func()
	done    chan struct{}
}

var versionPattern = regexp.MustCompile(`v\d+`)

func (q *sequence) stored() string {
	return strings.Join(versionPattern.FindAllString(q.read(q.s), -1), " ")
}

// run makes the calls in bursts, and handles one request at a time.
func (q *sequence) run() {
	requests := make(chan heldRequest)
	q.s.inject("", always, func(x *exchange, forward func()) {
		r := heldRequest{x, forward, make(chan struct{})}
		select {
		case requests <- r:
			select {
			case <-r.done:
			case <-q.s.Context().Done():
			}
		case <-x.gone:
		}
	})
	for waited := 0; waited < callsPerSequence; {
		if waited == len(q.running) {
			q.beginBurst()
		}
		ended := make(chan struct{})
		go func(c call) {
			defer close(ended)
			_ = c.Wait(q.s.Context(), nil) // verify reads the result
		}(q.running[waited])
		for waiting := true; waiting; {
			select {
			case r := <-requests:
				q.handle(r)
			case <-ended:
				waiting = false
			case <-time.After(scenarioTimeout):
				q.s.Fatalf("seed %d: call %d has not ended", q.seed, waited)
			}
		}
		waited++
	}
}

func (q *sequence) beginBurst() {
	var choices []modelCall
	for _, c := range q.calls {
		choices = append(choices, slices.Repeat([]modelCall{c}, c.weight)...)
	}
	var commands []fields
	for range min(1+q.random.IntN(10), callsPerSequence-len(q.made)) {
		c := choices[q.random.IntN(len(choices))]
		commands, q.made = append(commands, c.command(version(len(q.made)))), append(q.made, c)
	}
	q.running = append(q.running, q.s.beginInOrder(commands...)...)
}

// handle forwards a request or refuses it. Calls begin and are cancelled only after that, so no request arrives late.
func (q *sequence) handle(r heldRequest) {
	defer close(r.done)
	// A repeated push is a duplicate of its own job, which the rows of write_rows_test.go cover.
	isPush := r.x.matches("/push") || strings.Contains(r.x.body, `"op":"push`)
	switch n := q.random.IntN(12); {
	case n < 2:
		refuse(429, "rate_limited", time.Millisecond)(r.x, nil)
	case n == 2 && !isPush:
		loseResponse(r.x, r.forward)
		q.lost = true
	default:
		r.forward()
	}
	q.seen = append(q.seen, q.stored())
	if q.random.IntN(2) == 0 {
		q.beginBurst()
	}
	if q.random.IntN(3) == 0 {
		i := len(q.running) - 1 - q.random.IntN(min(len(q.running), 10))
		q.cancelled[i] = true
		q.running[i].cancel()
	}
}

func (q *sequence) verify() {
	s, results := q.s, summaries(q.running)
	fail := func(format string, args ...any) {
		s.Helper()
		s.Fatalf("seed %d: %s\nresults: %q\nstored: %q", q.seed, fmt.Sprintf(format, args...), results, q.seen)
	}
	possible := []string{""}
	for i, c := range q.made {
		withdrawn := q.cancelled[i] && slices.Contains([]string{"aborted", "connection_failed", "rate_limited"}, results[i])
		unknown := results[i] == "unknown" && (q.cancelled[i] || q.lost)
		var next []string
		for _, stored := range possible {
			if withdrawn || unknown {
				next = append(next, stored)
			}
			if result, after := c.apply(stored, version(i)); unknown || result == results[i] {
				next = append(next, after)
			}
		}
		if len(next) == 0 {
			fail("call %d cannot end with %q if one of %q is stored", i, results[i], possible)
		}
		if possible = slices.Compact(sorted(next)); slices.Contains(q.seen, version(i)) && !slices.Contains(possible, version(i)) {
			fail("call %d has stored its version, but ended with %q", i, results[i])
		}
	}
	end := q.stored()
	if !slices.Contains(possible, end) {
		fail("%q is stored, want one of %q", end, possible)
	}
	if !slices.IsSorted(slices.DeleteFunc(slices.Clone(q.seen), func(v string) bool { return v == "" })) {
		fail("an older version has replaced a newer one")
	}
	// Each put returns its own value, and only the stored one returns the key's version.
	entry := do[*struct{ Version int64 }](s, "kvGet", fields{"key": "x", "client": fields{"url": s.server.url, "key": s.key}})
	for i, c := range q.running {
		var put struct {
			Value   string
			Version int64
		}
		if q.made[i].command("")["op"] != "kvPut" || c.wait(&put) != nil {
			continue
		}
		if !strings.HasPrefix(put.Value, version(i)) || put.Version <= 0 || entry != nil && (put.Version == entry.Version) != (version(i) == end) {
			fail("put %d has returned %+v, and the key has %+v", i, put, entry)
		}
	}
}
