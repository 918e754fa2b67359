package proxy

import (
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

func init() {
	for _, op := range []wire.Op{wire.OpKV, wire.OpKVGet, wire.OpKVPut, wire.OpKVDelete, wire.OpKVList, wire.OpLocks} {
		measurers[op] = measureKV
	}
}

func measureKV(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	ops, err := wire.ScanKV(ex.route.Op, ex.params, body)
	countKV(ex, &ask, ops)
	return ask, err
}

// countKV charges each operation to the read or the write rate, and notes the role that it needs.
func countKV(ex *exchange, ask *quota.Ask, ops []wire.KVOp) {
	for i := range ops {
		switch flow := ops[i].Kind.Flow(); flow {
		case wire.FlowWrite:
			ask.KVWrites++
			ex.require(wire.FeatureKV, flow, wire.ClassProduce)
		case wire.FlowRemove:
			ask.KVWrites++
			ex.require(wire.FeatureKV, flow, wire.ClassProduceOrAdmin)
		default:
			ask.KVReads++
		}
	}
}

// seesKVValues reports a KV request by a producer. Producers may not read messages, but compare-and-set needs values.
func (ex *exchange) seesKVValues(snap *plans.Snapshot) bool {
	return ex.route.Feature() == wire.FeatureKV && auth.Allow(snap, &ex.principal, ex.cluster, wire.ClassProduce) == nil
}
