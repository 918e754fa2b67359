package quota

import (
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
	asked := func(i limitID) bool { return acc.live[i] && rulesOf[i].costs[d.ask.Cost] }
	for i := range limitRates {
		if !asked(i) {
			continue
		}
		b, n, _ := d.asks(i)
		q.rates[i], q.amounts[i] = b != nil && !b.Blocked(), n
	}
	q.slot = asked(limitParked) && d.ask.Wait && (*acc.limits.MaxParkedPops > 0 || acc.modes[limitParked] != plans.Enforce)
	q.storage = asked(limitStorage) && d.ask.retains()
	q.month = asked(limitMonth) && d.ask.durable()
	if asked(limitQueues) || asked(limitPartitions) {
		q.pairs = limit.Unknown(&acc.names, d.ask.Pairs, acc.live[limitPartitions])
	}
	return q
}

// rulesOf finds a rule by its limit.
var rulesOf = func() (of [limitCount]*rule) {
	for i := range order {
		of[order[i].limit] = &order[i]
	}
	return of
}()

// refusedBesides reports whether a limit outside q refuses the request.
func (d *decision) refusedBesides(q *redisChecks) bool {
	asked := [limitCount]bool{
		limitParked: q.slot, limitQueues: len(q.pairs) > 0, limitPartitions: len(q.pairs) > 0,
		limitStorage: q.storage, limitMonth: q.month,
	}
	copy(asked[:], q.rates[:])
	for i := range order {
		r := &order[i]
		if !r.costs[d.ask.Cost] || !d.acc.live[r.limit] || d.acc.modes[r.limit] != plans.Enforce || asked[r.limit] {
			continue
		}
		if s, _ := r.check(d); s == over {
			return true
		}
	}
	return false
}
