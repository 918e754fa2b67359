package check

import (
	"testing"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

// stateCase tells a history that passes its rule, and violates it when broken is set.
type stateCase struct {
	name   string
	rule   Rule
	says   string
	queues []hist.Queue
	tell   func(s *story, broken bool)
}

func either[T any](broken bool, right, wrong T) T {
	if broken {
		return wrong
	}
	return right
}

func kvPut(namespace string, value int64) hist.KVOp {
	return hist.KVOp{Op: "put", Namespace: namespace, Key: "k", Value: value}
}

func kvIncr(namespace, key string) hist.KVOp {
	return hist.KVOp{Op: "incr", Namespace: namespace, Key: key, Delta: 1}
}

func kvGet(namespace, key string) hist.KVOp {
	return hist.KVOp{Op: "get", Namespace: namespace, Key: key}
}

func kvClaim(value int64) hist.KVOp {
	return hist.KVOp{Op: "putIfAbsent", Namespace: hist.ClaimNamespace, Key: "k", Value: value}
}

func kvHolds(value int64) hist.KVResult { return hist.KVResult{Value: value, Version: value} }
func kvWrote(value int64) hist.KVResult {
	return hist.KVResult{Applied: true, Value: value, Version: value}
}

func (s *story) kv(ops ...hist.KVOp) *open       { return s.begin(hist.KV, &hist.KVArgs{Operations: ops}) }
func (o *open) returns(results ...hist.KVResult) { o.ok(&hist.KVAnswer{Results: results}) }

// endWithKey ends the run with a final read of a key.
func (s *story) endWithKey(namespace, key string, result hist.KVResult) {
	s.end()
	s.phase(hist.Final)
	result.Key = key
	s.kv(hist.KVOp{Op: "getMany", Namespace: namespace, Keys: []string{key}}).returns(hist.KVResult{Rows: []hist.KVResult{result}})
}

// timerStory schedules a timer for one second, runs meanwhile, and fires it some times after a wait.
func (s *story) timerStory(wait int64, times int, meanwhile ...func(*story)) {
	m := message("q", 1)
	op := &hist.TimerOp{Op: "schedule", Queue: "q", Key: "k", Partition: "p0", DelayMs: 1000, TransactionID: m.TransactionID, Payload: m.Payload}
	s.begin(hist.Timer, op).ok(&hist.TimerAnswer{Results: []hist.TimerResult{{Status: "scheduled", DeliverAt: time.Unix(1, epoch+s.now+s.clockOffset)}}})
	for _, f := range meanwhile {
		f(s)
	}
	s.now += wait
	for range times {
		s.store(m)
	}
	s.end()
}

// streamStory processes one input in a cycle whose response is lost.
func (s *story) streamStory(stored bool, state int64) {
	s.push("q", 1)
	s.begin(hist.Transaction, commit(s.pop("q", "g", 1), message("out", 1))).info()
	if stored {
		s.store(message("out", 1))
	}
	s.end()
	s.phase(hist.Final)
	s.begin(hist.State, &hist.StateArgs{Queue: "q", Partition: "p0"}).ok(&hist.StateAnswer{Rows: []hist.StateRow{{Value: state}}})
}

func (s *story) countedOutput(stored bool, counter int64) {
	t := commit(nil, message("q", 1))
	t.KV = []hist.KVOp{kvIncr(hist.OutputsNamespace, "k")}
	s.kv(t.KV...).returns(kvWrote(1))
	s.begin(hist.Transaction, t).info()
	if stored {
		s.store(t.Pushes[0])
	}
	s.endWithKey(hist.OutputsNamespace, "k", kvHolds(counter))
}

func (s *story) readAfter(wait, value int64) {
	put := kvPut(hist.ExpiryNamespace, 1)
	put.TTLSeconds = 1
	s.kv(put).returns(kvWrote(1))
	s.now += wait
	s.kv(kvGet(hist.ExpiryNamespace, "k")).returns(kvHolds(value))
}

func (s *story) rewriteAs(version int64) {
	s.kv(kvPut(hist.ExpiryNamespace, 5)).returns(kvWrote(5))
	s.kv(kvPut(hist.ExpiryNamespace, 6)).returns(hist.KVResult{Applied: true, Value: 6, Version: version})
}

var streamQueues = []hist.Queue{queue("W9"), {Name: "out", Workload: "W9"}}

var stateCases = []stateCase{
	{"a failed put is visible", K1, "not linearizable", nil, func(s *story, broken bool) {
		s.kv(kvPut(hist.RegisterNamespace, 1)).back(either(broken, hist.Info, hist.Fail), 503, nil)
		s.kv(kvPut(hist.RegisterNamespace, 2)).returns(kvWrote(2))
		s.kv(kvPut(hist.RegisterNamespace, 3)).info()
		s.endWithKey(hist.RegisterNamespace, "k", kvHolds(1))
	}},
	{"a stale compare-and-set applies", K1, "not linearizable", nil, func(s *story, broken bool) {
		s.kv(kvPut(hist.RegisterNamespace, 1)).returns(kvWrote(1))
		s.kv(hist.KVOp{Op: "delete", Namespace: hist.RegisterNamespace, Key: "k"}).returns(kvWrote(1))
		cas := kvPut(hist.RegisterNamespace, 2)
		cas.Expect = new(either[int64](broken, 0, 1))
		s.kv(cas).returns(kvWrote(2))
		s.endWithKey(hist.RegisterNamespace, "k", kvHolds(2))
	}},
	{"write skew", K2, "G2", nil, func(s *story, broken bool) {
		const ns = hist.MultiKeyNamespace
		first := s.kv(kvGet(ns, "a"), kvIncr(ns, "b"))
		s.kv(kvGet(ns, "b"), kvIncr(ns, "a")).returns(kvHolds(either[int64](broken, 1, 0)), kvWrote(1))
		first.returns(kvHolds(0), kvWrote(1))
		s.endWithKey(ns, "a", kvHolds(1))
		s.endWithKey(ns, "b", kvHolds(1))
	}},
	{"two increments return one value", K2, "lost update", nil, func(s *story, broken bool) {
		incr := kvIncr(hist.MultiKeyNamespace, "k")
		first := s.kv(incr)
		s.kv(incr).returns(kvWrote(1))
		first.returns(kvWrote(either[int64](broken, 2, 1)))
		s.endWithKey(incr.Namespace, "k", kvHolds(2))
	}},
	{"two winners", K3, "changed from 1 to 2", nil, func(s *story, broken bool) {
		s.kv(kvClaim(1)).returns(kvWrote(1))
		s.kv(kvClaim(2)).returns(either(broken, kvHolds(1), kvWrote(2)))
		s.endWithKey(hist.ClaimNamespace, "k", kvHolds(1))
	}},
	{"a claim disappears", K3, "changed from 1 to 0", nil, func(s *story, broken bool) {
		s.kv(kvClaim(1)).returns(kvWrote(1))
		s.endWithKey(hist.ClaimNamespace, "k", kvHolds(either[int64](broken, 1, 0)))
	}},
	{"a failed claim wins", K3, "did not win", nil, func(s *story, broken bool) {
		s.kv(kvClaim(1)).back(either(broken, hist.Info, hist.Fail), 503, nil)
		s.endWithKey(hist.ClaimNamespace, "k", kvHolds(1))
	}},
	{"an increment applies twice", K4, "between 1 and 2", nil, func(s *story, broken bool) {
		s.kv(kvIncr(hist.CounterNamespace, "k")).info()
		s.kv(kvIncr(hist.CounterNamespace, "k")).returns(kvWrote(1))
		s.endWithKey(hist.CounterNamespace, "k", kvHolds(either[int64](broken, 2, 3)))
	}},
	{"a counter passes its max", K4, "min or max", nil, func(s *story, broken bool) {
		incr := kvIncr(hist.CounterNamespace, "k")
		incr.Max = new(int64(1))
		s.kv(incr).returns(kvWrote(1))
		last := either(broken, kvHolds(1), kvWrote(2))
		s.kv(incr).returns(last)
		s.endWithKey(incr.Namespace, "k", kvHolds(last.Value))
	}},
	{"a version is reused", K5, "two values", nil, func(s *story, broken bool) { s.rewriteAs(either[int64](broken, 6, 5)) }},
	{"a version falls", K5, "fell", nil, func(s *story, broken bool) { s.rewriteAs(either[int64](broken, 9, 4)) }},
	{"a key outlives its TTL", K6, "want 0", nil, func(s *story, broken bool) { s.readAfter(either(broken, 0, 2*second), 1) }},
	{"a key expires early", K6, "want 1", nil, func(s *story, broken bool) { s.readAfter(either(broken, 2*second, 0), 0) }},
	{"an increment without its output", T4, "between 1 and 1", plain, func(s *story, broken bool) { s.countedOutput(!broken, 2) }},
	{"an output without its increment", T4, "between 2 and 2", plain, func(s *story, broken bool) { s.countedOutput(broken, 1) }},
	{"a sink record without its state", S9, "add up to 1", streamQueues, func(s *story, broken bool) {
		s.streamStory(true, either[int64](broken, 1, 0))
	}},
	{"an input without a sink record", S9, "0 sink records", streamQueues, func(s *story, broken bool) {
		s.streamStory(!broken, either[int64](broken, 1, 0))
	}},
	{"a timer fires twice", M1, "2 times", plain, func(s *story, broken bool) { s.timerStory(second, either(broken, 1, 2)) }},
	{"a cancelled timer fires", M2, "cancelled", plain, func(s *story, broken bool) {
		s.timerStory(second, either(broken, 0, 1), func(s *story) {
			s.begin(hist.Timer, &hist.TimerOp{Op: "cancel", Queue: "q", Key: "k"}).ok(&hist.TimerAnswer{Results: []hist.TimerResult{{Status: "cancelled"}}})
		})
	}},
	{"a timer is early", M3, "before its delay", plain, func(s *story, broken bool) { s.timerStory(either(broken, second, second/2), 1) }},
	{"a timer is lost", M4, "never fired", plain, func(s *story, broken bool) { s.timerStory(second, either(broken, 1, 0)) }},
	{"a peek misses a pending timer", M4, "missing", plain, func(s *story, broken bool) {
		s.timerStory(second, 1, func(s *story) {
			s.begin(hist.Timer, &hist.TimerOp{Op: "peek", Queue: "q", Key: "k"}).ok(&hist.TimerAnswer{Pending: either(broken, name("q", 1), "")})
		})
	}},
	{"a timer is late", M5, "late", plain, func(s *story, broken bool) { s.timerStory(either(broken, second, 3*second), 1) }},
	{"a timer is late after a fault", M5, "late", plain, func(s *story, broken bool) {
		s.timerStory(either(broken, 2*second, 4*second), 1, func(s *story) {
			s.fault(1, hist.FaultBegins, hist.Fault{Name: "N1"})
			s.now += 10 * second
			s.fault(1, hist.FaultEnds, hist.Fault{Name: "N1"})
		})
	}},
}

func badStates() (all []bad) {
	for _, c := range stateCases {
		all = append(all, bad{c.name, c.rule, c.queues, func(s *story) { c.tell(s, true) }, c.says})
	}
	return all
}

func TestStateHistoriesPassWithoutTheirDefect(t *testing.T) {
	t.Parallel()
	for _, c := range stateCases {
		s := tell(t, c.queues...)
		c.tell(s, false)
		if r := s.judge(); r.Verdict == Fail || r.Rules[c.rule].Verdict != Pass {
			t.Errorf("%s: %s is %s: %q", c.name, c.rule, r.Rules[c.rule].Verdict, r.Reasons)
		}
	}
}

func TestStateRulesNeedFinalReadsFromEveryBroker(t *testing.T) {
	t.Parallel()
	for _, c := range stateCases {
		switch c.rule {
		case K1, K2, K3, K4, T4, S9, M4:
			s := tell(t, c.queues...)
			s.h.Topology.Brokers = []string{"br1", "br2"}
			c.tell(s, false)
			if got := s.judge().Rules[c.rule].Verdict; got != Unknown {
				t.Errorf("%s: %s is %s without reads from br2", c.name, c.rule, got)
			}
		}
	}
}

func TestWorkloadWhoseWritesAllFailedIsUnknown(t *testing.T) {
	t.Parallel()
	s := tell(t)
	s.h.Workloads = []string{"W3b"}
	s.kv(kvIncr(hist.CounterNamespace, "k")).fail()
	s.endWithKey(hist.CounterNamespace, "k", kvHolds(0))
	if r := s.judge(); r.Verdict != Unknown || r.Rules[K4].Verdict != Unknown {
		t.Errorf("the run is %s and K4 is %s", r.Verdict, r.Rules[K4].Verdict)
	}
}
