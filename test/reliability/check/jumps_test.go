package check

import (
	"slices"
	"testing"

	"github.com/queengate/queengate/test/reliability/hist"
)

const jump = 120 * second

// setClock moves the database's clock to an offset, or with 0 back to the correct time.
func (s *story) setClock(offset int64) {
	steps := either(offset == 0, []hist.Step{hist.FaultBegins, hist.FaultObserved}, []hist.Step{hist.FaultRepairs, hist.FaultEnds})
	for _, step := range steps {
		s.fault(1, step, hist.Fault{Name: "N27", ClockOffsetMs: offset / milli})
	}
	s.clockOffset = offset
}

func TestClockJumpsExcuseOnlyTheirOwnEffects(t *testing.T) {
	t.Parallel()
	leaseAcrossJump := func(s *story, broken bool) {
		s.push("q", 1)
		s.pop("q", "g", 1)
		s.setClock(either(broken, jump, -jump))
		s.ack(s.pop("q", "g", 1))
		s.setClock(0)
		s.end()
	}
	readAcrossJump := func(s *story, offset, wait, value int64) {
		put := kvPut(hist.ExpiryNamespace, 1)
		put.TTLSeconds = 1
		s.kv(put).returns(kvWrote(1))
		s.setClock(offset)
		s.now += wait
		s.kv(kvGet(hist.ExpiryNamespace, "k")).returns(kvHolds(value))
		s.setClock(0)
		s.end()
	}
	timerAcrossJumpBack := func(s *story, wait int64, times int) {
		s.setClock(jump)
		s.timerStory(wait, times, func(s *story) { s.setClock(0) })
	}
	for _, c := range []stateCase{
		{name: "only a forward jump ends a lease", rule: L1, queues: plain, tell: leaseAcrossJump},
		{name: "only a forward jump ends a job's lease", rule: J2, queues: jobQueue, tell: leaseAcrossJump},
		{name: "an unknown offset may end a lease", rule: L1, queues: plain, tell: func(s *story, broken bool) {
			s.push("q", 1)
			s.pop("q", "g", 1)
			for _, step := range []hist.Step{hist.FaultBegins, hist.FaultObserved, hist.FaultRepairs, hist.FaultEnds} {
				s.fault(1, step, hist.Fault{Name: "N27", Clock: !broken})
			}
			s.ack(s.pop("q", "g", 1))
			s.end()
		}},
		{name: "a lease holds while the clock is wrong", rule: L1, queues: plain, tell: func(s *story, broken bool) {
			s.push("q", 1)
			s.setClock(jump)
			s.pop("q", "g", 1)
			s.now += either(broken, 4*second, 0)
			s.ack(s.pop("q", "g", 1))
			s.setClock(0)
			s.end()
		}},
		{name: "only a forward jump ends a TTL", rule: K6, tell: func(s *story, broken bool) {
			readAcrossJump(s, either(broken, jump, -jump), 0, 0)
		}},
		{name: "a key outlives its TTL by no more than the jump", rule: K6, tell: func(s *story, broken bool) {
			readAcrossJump(s, -jump, either(broken, jump, jump+2*second), 1)
		}},
		{name: "a timer is late by no more than the jump", rule: M5, queues: plain, tell: func(s *story, broken bool) {
			timerAcrossJumpBack(s, jump+either(broken, second, 3*second), 1)
		}},
		{name: "a timer waits for the database's clock", rule: M3, queues: plain, tell: func(s *story, broken bool) {
			timerAcrossJumpBack(s, either(broken, jump+second, second), 1)
		}},
		{name: "a timer is not lost", rule: M4, queues: plain, tell: func(s *story, broken bool) {
			timerAcrossJumpBack(s, jump+second, either(broken, 1, 0))
		}},
	} {
		for _, broken := range []bool{false, true} {
			s := tell(t, c.queues...)
			c.tell(s, broken)
			if rules, texts := red(s.judge()); !slices.Equal(rules, either(broken, nil, []string{c.rule.String()})) {
				t.Errorf("%s (broken: %v): violations are %q", c.name, broken, texts)
			}
		}
	}
}
