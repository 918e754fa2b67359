package check

import (
	"slices"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

// meshPop is a waiting pop of W11b, which runs with the change feed off.
type meshPop struct {
	wake
	delivered bool
}

// timesWakes reports whether V2 is judged by W11's latencies, and not by W11b.
func timesWakes(h *hist.Header) bool {
	return h.Topology.Mesh && !slices.ContainsFunc(h.Queues, func(q hist.Queue) bool { return q.Workload == "W11b" })
}

func (v *liveness) poppedWithoutFeed(j *judge, o *operation, e *hist.Event, q *hist.Queue) {
	answer, _ := e.V.(*hist.PopAnswer)
	if e.Kind != hist.OK {
		j.unknown(V2, "a pop of W11b on %s ended in %d %s", e.Node, e.Status, e.Err)
		return
	}
	v.meshPops = append(v.meshPops, meshPop{
		wake:      wake{lane: j.lane(o.event.Tenant, q.Name, q.Partitions[0]), inv: o.inv, ret: int64(e.T), op: e.Op, node: j.node(e.Node)},
		delivered: answer != nil && len(answer.Messages) > 0,
	})
}

// judgeMeshPops requires a message for every pop during which another broker stored one.
func (v *liveness) judgeMeshPops(j *judge) {
	for _, pop := range v.meshPops {
		i := slices.IndexFunc(pop.lane.items, func(it item) bool {
			return it.label == hist.ItemQueued && it.node != pop.node && pop.inv < it.inv && it.inv < pop.ret
		})
		if i < 0 {
			if !pop.delivered {
				j.unknown(V2, "no push was confirmed while a pop of W11b waited")
			}
			continue
		}
		j.rules[V2].checked++
		if push := &pop.lane.items[i]; !pop.delivered {
			// A machine that stalls around the push can break a mesh connection, which may lose the hint.
			j.late(V2, push.inv, push.ret, []int64{push.op, pop.op}, "with the change feed off, a pop ended empty %s after a push on another broker",
				time.Duration(pop.ret-push.ret).Round(time.Millisecond))
		}
	}
}
