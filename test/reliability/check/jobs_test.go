package check

import (
	"testing"

	"github.com/queengate/queengate/test/reliability/hist"
)

var jobQueue = one(queue("W12"), func(q *hist.Queue) { q.Unordered = true })

// failJob completes the first job of a batch, and fails the second with a delay of a second.
func (s *story) failJob(g *given) {
	a := g.acks("", "failed")
	a.Items[1].DelayMs = 1000
	s.begin(hist.Ack, a).ok(done(2))
}

var badJobs = []bad{
	{"a crashed worker's job never returns", J1, jobQueue, func(s *story) {
		s.push("q", 1, 2)
		s.popAt("q", "g", 0, 1)
		s.ack(s.popAt("q", "g", 1, 1))
		s.end()
	}, "offset 0 was never completed"},
	{"the rest of a batch is lost after a failure", J1, jobQueue, func(s *story) {
		s.push("q", 1, 2, 3)
		s.failJob(s.popAt("q", "g", 0, 3))
		s.now += 2 * second
		s.ack(s.popAt("q", "g", 1, 1))
		s.end()
	}, "offset 2 was never completed"},
	{"a job is delivered during its extended lease", J2, jobQueue, func(s *story) {
		s.push("q", 1, 2)
		held := s.popAt("q", "g", 0, 2)
		s.begin(hist.Extend, &hist.ExtendArgs{LeaseID: held.v.LeaseID, Seconds: 10}).ok(&hist.ExtendAnswer{Success: true, Renewed: 1})
		s.now += 4 * second
		s.ack(s.popAt("q", "g", 1, 1))
		s.now += 10 * second
		s.ack(s.popAt("q", "g", 0, 1))
		s.end()
	}, "offset 1 was leased to lease1"},
	{"a poll that was already waiting gets a completed job", J3, jobQueue, func(s *story) {
		s.push("q", 1)
		first := s.popAt("q", "g", 0, 1)
		waiting := s.begin(hist.Pop, &hist.PopArgs{Queue: "q", Group: "g"})
		s.ack(first)
		waiting.ok(s.answer("q", "g", 0, 1, true).v)
		s.end()
	}, "offset 0 is delivered again"},
	{"a failed job returns early", A4, jobQueue, func(s *story) {
		s.push("q", 1, 2)
		s.failJob(s.popAt("q", "g", 0, 2))
		s.ack(s.popAt("q", "g", 1, 1))
		s.end()
	}, "before its delay ends"},
	{"a job's attempts start again", A6, jobQueue, func(s *story) {
		s.push("q", 1)
		s.popAt("q", "g", 0, 1)
		s.now += 4 * second
		clear(s.tries)
		s.ack(s.popAt("q", "g", 0, 1))
		s.end()
	}, "attempt 1 after attempt 1"},
	{"a job's expired lease is extended after its next delivery", L2, jobQueue, func(s *story) {
		s.push("q", 1)
		late := s.popAt("q", "g", 0, 1)
		s.now += 4 * second
		s.ack(s.popAt("q", "g", 0, 1))
		s.begin(hist.Extend, &hist.ExtendArgs{LeaseID: late.v.LeaseID, Seconds: 10}).ok(&hist.ExtendAnswer{Success: true, Renewed: 1})
		s.end()
	}, "an extension renewed"},
}

// This history would break L1, L2, A1, A2 and LIN on an ordered queue.
func TestJobsMayRunAndFinishOutOfOrder(t *testing.T) {
	t.Parallel()
	s := tell(t, jobQueue...)
	s.push("q", 1, 2, 3, 4, 5, 6)
	slow, crashed := s.popAt("q", "g", 0, 1), s.popAt("q", "g", 1, 1)
	s.failJob(s.popAt("q", "g", 2, 3))
	s.ack(s.popAt("q", "g", 4, 1))
	s.begin(hist.Ack, s.popAt("q", "g", 5, 1).acks("")).info() // it took effect
	s.begin(hist.Extend, &hist.ExtendArgs{LeaseID: slow.v.LeaseID, Seconds: 10}).ok(&hist.ExtendAnswer{Success: true, Renewed: 1})
	s.now += 4 * second
	s.ack(s.popAt("q", "g", 3, 1))
	s.ack(s.popAt("q", "g", 1, 1))
	s.begin(hist.Ack, crashed.acks("")).ok(&hist.AckAnswer{{Error: "invalid or expired lease"}})
	s.ack(slow)
	s.end()
	if r := s.judge(); r.Verdict != Pass {
		t.Errorf("the run is %s: %q", r.Verdict, r.Reasons)
	}
}
