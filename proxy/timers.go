package proxy

import (
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

func init() { measurers[wire.OpTimers] = measureTimers }

func measureTimers(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	ops, err := wire.ScanTimers(body)
	if len(ops) == 0 {
		return ask, err
	}
	ex.aimAtQueue(ops[0].Queue)
	var pairs pairSet
	countTimers(ex, &ask, &pairs, ops)
	ask.Pairs = pairs.list
	return ask, nil
}

// countTimers charges every schedule as a pushed message, because firing does not pass a gateway. Cancels are free.
func countTimers(ex *exchange, ask *quota.Ask, pairs *pairSet, ops []wire.TimerOp) {
	for i := range ops {
		if !ops[i].Cancel {
			ex.require(wire.FeatureTimers, wire.FlowPush, wire.ClassProduce)
			ask.Cost = wire.CostMessages
			ex.timerDelay = max(ex.timerDelay, ops[i].Delay)
			count(ask, pairs, i, &ops[i].PushItem)
		}
	}
}
