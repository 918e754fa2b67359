package check

import (
	"fmt"
	"maps"
	"slices"

	"github.com/queengate/queengate/test/reliability/hist"
)

// timerLateness is how late a timer may fire while nothing is broken.
const timerLateness = second

// timerOp is an operation on a timer with its result, which is zero without a response.
type timerOp struct {
	request
	*hist.TimerOp
	hist.TimerResult
	pending string // the schedule that a peek found
	lane    *lane  // the destination of a schedule
}

// earliest is the first moment at which a schedule can be due.
func (o *timerOp) earliest() int64 { return o.inv + o.DelayMs*milli - clockMargin }

func (j *judge) timerCompleted(o *operation, e *hist.Event, a *hist.TimerOp) error {
	op := &timerOp{request: newRequest(o, e), TimerOp: a}
	switch v, _ := e.V.(*hist.TimerAnswer); {
	case e.Kind != hist.OK:
	case v != nil && a.Op == "peek":
		op.pending = v.Pending
	case v != nil && len(v.Results) == 1:
		op.TimerResult = v.Results[0]
	default:
		return fmt.Errorf("timer request %d succeeded without a result", e.Op)
	}
	j.addTimerOp(o, e, op)
	return nil
}

func (j *judge) addTimerOp(o *operation, e *hist.Event, op *timerOp) {
	if op.Op == "schedule" {
		// To the rules for logs, a timer is a push that may be stored at any later time.
		op.lane = j.lane(e.Tenant, op.Queue, op.Partition)
		message := hist.PushItem{Queue: op.Queue, Partition: op.Partition, TransactionID: op.TransactionID, Payload: op.Payload}
		j.attempt(o, e, &message, 0, item{offset: -1, label: hist.ItemUnknown, timer: true})
	}
	key := op.Queue + "/" + op.Key
	j.timers[key] = append(j.timers[key], op)
}

// checkTimers checks M1 to M5.
func (j *judge) checkTimers() {
	for _, key := range slices.Sorted(maps.Keys(j.timers)) {
		ops := j.timers[key]
		for i, o := range slices.Backward(ops) { // a schedule needs the resolved outcomes of later operations
			if o.resolve(); o.Op == "schedule" {
				j.checkSchedule(o, ops[i+1:])
			}
		}
	}
}

// checkSchedule checks what became of one schedule, given the later operations on its key.
func (j *judge) checkSchedule(s *timerOp, later []*timerOp) {
	fired := s.lane.of(j.tx(s.TransactionID))
	if len(fired) > 0 {
		j.rules[M1].checked++
		if len(fired) > 1 {
			j.bad(M1, []int64{s.op}, "timer %s fired %d times", s.Key, len(fired))
		}
		j.checkFiringTime(s, &s.lane.records[fired[0]])
	}
	mustNotFire := func(why string, ops ...int64) {
		j.rules[M2].checked++
		if len(fired) > 0 {
			j.bad(M2, ops, "timer %s fired although it was %s", s.Key, why)
		}
	}
	if s.outcome == hist.Fail {
		mustNotFire("never committed", s.op)
	}
	if s.outcome != hist.OK {
		return
	}
	switch next := j.nextChange(s, later); {
	case next != nil && next.Status == "": // its response was lost
	case next != nil && (next.Status == "cancelled" || next.Status == "rescheduled"):
		mustNotFire(next.Status, next.op, s.op)
	case !s.lane.whole:
		j.unknown(M4, "%s was not read to the end", s.lane.key)
	default:
		j.rules[M4].checked++
		if len(fired) == 0 {
			j.bad(M4, []int64{s.op}, "timer %s was neither cancelled nor replaced, and never fired", s.Key)
		}
	}
}

// nextChange returns the first later schedule or cancel that did not fail, or nil. It also checks that the operations up
// to that one found the timer, unless it may have been due.
func (j *judge) nextChange(s *timerOp, later []*timerOp) *timerOp {
	for _, o := range later {
		if o.outcome == hist.Fail {
			continue
		}
		missing := o.Status == "absent" || o.Status == "scheduled" || o.Op == "peek" && o.pending != s.TransactionID
		if missing && o.ret < j.faults.earliestExpiry(s.inv, s.ret, s.earliest()) {
			j.bad(M4, []int64{o.op, s.op}, "timer %s was missing before it was due", s.Key)
		}
		if o.Op != "peek" {
			return o
		}
	}
	return nil
}

// checkFiringTime checks M3 and M5. Lateness is measured on the database's clock, so a slow consumer adds none.
func (j *judge) checkFiringTime(s *timerOp, r *record) {
	ops := []int64{s.op, r.op}
	var lateness int64
	if !s.DeliverAt.IsZero() {
		lateness = r.created - s.DeliverAt.UnixNano()
	}
	j.rules[M3].checked++
	// The clock may jump back between finding a timer due and storing its message.
	low, high := j.faults.clockOffsets(s.earliest(), s.earliest()+timerLateness)
	if r.read < j.faults.earliestExpiry(s.inv, s.ret, s.earliest()) || lateness < low-high-clockMargin {
		j.bad(M3, ops, "timer %s fired before its delay of %d ms had passed", s.Key, s.DelayMs)
	}
	if s.DeliverAt.IsZero() {
		return
	}
	low, high = j.faults.clockOffsets(s.inv, s.ret)
	deadline := s.ret + max(high, 0) + s.DelayMs*milli + timerLateness
	for _, f := range j.faults.all {
		if f.began > deadline {
			break
		}
		if f.ended == never {
			return
		}
		deadline = max(deadline, f.ended+int64(f.deadline()))
	}
	j.rules[M5].checked++
	if firedAt := s.earliest() + low + lateness; firedAt > j.faults.highestClock(deadline) {
		j.late(M5, s.earliest(), firedAt, ops, "timer %s fired %s late", s.Key, clockTime(lateness))
	}
}
