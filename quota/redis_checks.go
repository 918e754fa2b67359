package quota

import (
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
)

// redisChecks lists the limits of a request that Redis must check.
type redisChecks struct {
	rates          [limitRates]bool
	slot           bool
	storage, month bool
	pairs          []Pair            // that may be new
	amounts        [limitRates]int64 // needed of each, in millionths
	reload         bool              // if Redis has lost storage or monthly usage, reload it before admitting
}

func (q *redisChecks) empty() bool {
	return q.rates == [limitRates]bool{} && !q.slot && !q.storage && !q.month && len(q.pairs) == 0
}

// checksFor selects the limits that are set and not zero, and the names that are not known to exist.
func (f *fleet) checksFor(d *decision) (q redisChecks) {
	acc := d.acc
	for i := range limitRates {
		if !d.applies(i) {
			continue
		}
		b, n, _ := d.demand(i)
		q.rates[i], q.amounts[i] = b != nil && !b.Blocked(), n
	}
	q.slot = d.applies(limitParked) && d.ask.Wait && (*acc.limits.MaxParkedPops > 0 || acc.modes[limitParked] != plans.Enforce)
	q.storage = d.applies(limitStorage) && d.ask.retains()
	q.month = d.applies(limitMonth) && d.ask.durable()
	if d.applies(limitQueues) || d.applies(limitPartitions) {
		q.pairs = limit.Unknown(&acc.names, d.ask.Pairs, acc.active[limitPartitions])
	}
	return q
}

// refusedBesides reports whether a limit outside q refuses the request.
func (d *decision) refusedBesides(q *redisChecks) bool {
	asked := [limitCount]bool{
		limitParked: q.slot, limitQueues: len(q.pairs) > 0, limitPartitions: len(q.pairs) > 0,
		limitStorage: q.storage, limitMonth: q.month,
	}
	copy(asked[:], q.rates[:])
	for i := range limitCount {
		if !d.applies(i) || d.acc.modes[i] != plans.Enforce || asked[i] {
			continue
		}
		if s, _ := specs[i].rule.check(d); s == over {
			return true
		}
	}
	return false
}

// redisVerdict is Redis's decision on a request. It overrides the account, which knows only this gateway's slots and
// names.
type redisVerdict struct {
	mask, over uint16 // limits checked and exceeded; see limitSpec.redisBit

	parked     int64 // slots taken in the fleet
	untilSlot  time.Duration
	queues     int // existing
	newQueues  int // and those the request adds
	partitions int // of the fullest queue it touches, with the new ones
	growsTo    int // of the fullest that grows; 0: none does
}

// asked reports whether Redis has decided the limit.
func (t *redisVerdict) asked(l limitID) bool { return t != nil && t.mask&specs[l].redisBit != 0 }

// correct replaces a local result with Redis's, if Redis checked the limit.
func (t *redisVerdict) correct(l limitID, s checkResult) checkResult {
	switch {
	case !t.asked(l):
		return s
	case t.over&specs[l].redisBit != 0:
		return over
	case s == over:
		return fits
	}
	return s
}

// count replaces this gateway's name counts with the fleet's.
func (t *redisVerdict) count(s *limit.CountChange) {
	if t.asked(limitQueues) {
		s.Queues, s.NewQueues = t.queues, t.newQueues
	}
	if t.asked(limitPartitions) {
		s.Partitions = max(s.Partitions, t.partitions)
		s.Grows, s.GrowsTo = t.growsTo > 0, t.growsTo
	}
}

// park counts the request's own slot.
func (t *redisVerdict) park() {
	if t.asked(limitParked) {
		t.parked++
	}
}
