package check

import (
	"slices"

	"github.com/queengate/queengate/test/reliability/hist"
)

// checkCounter checks that each value seen includes the increments that completed before, and none that began later.
func (j *judge) checkCounter(rule Rule, key string, ops []*keyOp) {
	if slices.ContainsFunc(ops, func(o *keyOp) bool { return o.outcome == hist.OK && o.mayWrite() }) {
		j.rules[rule].checked += int64(len(ops)) // reads of a counter that never moved prove nothing
	}
	for _, seen := range ops {
		if seen.result == nil {
			continue
		}
		var low, high int64
		for _, o := range ops {
			switch {
			case !o.mayWrite() || o.inv > seen.ret:
			case o == seen || o.ret < seen.inv:
				low, high = low+o.Delta, high+o.Delta
			default:
				low, high = low+min(o.Delta, 0), high+max(o.Delta, 0)
			}
		}
		switch value := seen.result.Value; {
		case value < low || value > high:
			j.bad(rule, []int64{seen.op}, "%s is %d, but its increments add up to between %d and %d", key, value, low, high)
		case !seen.allows(value):
			j.bad(rule, []int64{seen.op}, "%s is %d, beyond its min or max", key, value)
		case seen.Op == "incr" && !seen.result.Applied && seen.allows(value+seen.Delta):
			j.bad(rule, []int64{seen.op}, "%s is %d and refused an increment of %d that fits", key, value, seen.Delta)
		}
	}
}

func (o *keyOp) allows(value int64) bool {
	return (o.Min == nil || value >= *o.Min) && (o.Max == nil || value <= *o.Max)
}

// checkSerializable looks for a dependency cycle among multi-key batches (K2), given the operations of each key.
// A batch without a response leaves a gap in a key's values, which checkCounter bounds.
func (j *judge) checkSerializable(keys [][]*keyOp) {
	var nodes []node
	byOp := map[int64]int{}
	for key, ops := range keys {
		writers := map[int64]int64{} // by value
		for _, o := range ops {
			if o.result == nil {
				continue
			}
			if o.mayWrite() {
				if other, ok := writers[o.result.Value]; ok {
					j.bad(K2, []int64{other, o.op}, "lost update: two increments of %s returned %d", o.Key, o.result.Value)
					return
				}
				writers[o.result.Value] = o.op
			}
			if _, ok := byOp[o.op]; !ok {
				byOp[o.op] = len(nodes)
				nodes = append(nodes, node{op: o.op, inv: o.inv, ret: o.ret})
			}
			n := &nodes[byOp[o.op]]
			n.accesses = append(n.accesses, access{int32(key), o.mayWrite(), o.result.Value})
		}
	}
	j.checkAcyclic(K2, nodes)
}
