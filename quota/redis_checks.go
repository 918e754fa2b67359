package quota

import (
	"slices"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/decide"
	"github.com/queengate/queengate/quota/internal/limit"
)

// sharedLimits are the limits that Redis counts as amounts, and that a gateway can lease.
var sharedLimits = func() (ids []limitID) {
	for i := range limitRates {
		ids = append(ids, i)
	}
	return append(ids, limitParked, limitStorage, limitMonth)
}()

// redisChecks lists the limits of a request that Redis must check.
type redisChecks struct {
	shared  [limitCount]bool  // those of sharedLimits
	amounts [limitCount]int64 // that the request takes of them; for rates, in millionths
	pairs   []Pair            // that may be new
}

func (checks *redisChecks) empty() bool {
	return checks.shared == [limitCount]bool{} && len(checks.pairs) == 0
}

// checksFor selects the limits that are set and not zero, and the names that are not known to exist.
func checksFor(d *decision) (checks redisChecks) {
	acc := d.acc
	for i := range limitRates {
		if !d.applies(i) {
			continue
		}
		b, n, _ := d.demand(i)
		checks.shared[i], checks.amounts[i] = b != nil && !b.Blocked(), n
	}
	if d.applies(limitParked) && d.req.Wait && (*acc.limits.MaxParkedPops > 0 || acc.modes[limitParked] != plans.Enforce) {
		checks.shared[limitParked], checks.amounts[limitParked] = true, 1
	}
	if d.applies(limitStorage) && d.req.retains() {
		checks.shared[limitStorage], checks.amounts[limitStorage] = true, max(0, d.req.PayloadBytes)
	}
	if d.applies(limitMonth) && d.req.durable() {
		acc.month.Roll(d.now, acc.limits.Zone)
		checks.shared[limitMonth], checks.amounts[limitMonth] = true, int64(d.req.Messages)
	}
	countsNames := d.applies(limitQueues) || d.applies(limitPartitions)
	if countsNames && len(d.countChange().Reservations) > 0 {
		checks.pairs = limit.Unknown(&acc.names, d.req.Pairs, acc.active[limitPartitions])
	}
	return checks
}

// refusedBesides reports whether a limit outside checks refuses the request.
func (d *decision) refusedBesides(checks *redisChecks) bool {
	asked := checks.shared
	asked[limitQueues], asked[limitPartitions] = len(checks.pairs) > 0, len(checks.pairs) > 0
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

// redisVerdict is Redis's decision on a request. It overrides the account, whose mirror may be outdated and which knows only this
// gateway's names.
type redisVerdict struct {
	results [limitCount]checkResult // notUsed for the limits that Redis has not decided
	names   decide.NamesReply
}

// set records the result of a limit that the request uses.
func (v *redisVerdict) set(l limitID, mode decide.Mode, isOver bool) {
	if isOver {
		v.results[l] = over
	} else if mode != decide.Skip {
		v.results[l] = fits
	}
}

// decided reports whether Redis has decided the limit. Like the methods below, it accepts a nil verdict.
func (v *redisVerdict) decided(l limitID) bool { return v != nil && v.results[l] != notUsed }

// anyOver reports whether the request is over some limit, even one in shadow mode.
func (v *redisVerdict) anyOver() bool { return v != nil && slices.Contains(v.results[:], over) }

// correct replaces a local result with Redis's, if they disagree on whether the request is over the limit.
func (v *redisVerdict) correct(l limitID, local checkResult) checkResult {
	if v.decided(l) && (local == over || v.results[l] == over) {
		return v.results[l]
	}
	return local
}

// count replaces this gateway's name counts with the fleet's.
func (v *redisVerdict) count(c *limit.CountChange) {
	if v.decided(limitQueues) {
		c.Queues, c.NewQueues = int(v.names.Queues), int(v.names.NewQueues)
	}
	if v.decided(limitPartitions) {
		c.Partitions = max(c.Partitions, int(v.names.Partitions))
		c.GrowsTo = int(v.names.GrowsTo)
	}
}
