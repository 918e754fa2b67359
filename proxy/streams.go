package proxy

import (
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

func init() {
	measurers[wire.OpStreamCycle] = measureCycle
	measurers[wire.OpStreamClaim] = measureClaim
	measurers[wire.OpRegisterStream] = validateWith(wire.ScanStreamRegistration)
	measurers[wire.OpStreamState] = validateWith(wire.ScanStateRequest)
	measurers[wire.OpStreamPartitions] = validateWith(wire.ScanStatePartitions)
}

// validateWith returns a measurer for a body that costs nothing beyond its request.
func validateWith[T any](scan func([]byte) (T, error)) func(*exchange, quota.Ask, []byte) (quota.Ask, error) {
	return func(_ *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
		_, err := scan(body)
		return ask, err
	}
}

func measureClaim(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	c, err := wire.ScanStreamClaim(body)
	if len(c.PartitionIDs) > 0 {
		ex.aimAtAck(&wire.AckItem{PartitionID: c.PartitionIDs[0].String()})
	}
	return ask, err
}

// withinBurst returns what n operations take from a rate: at most its burst, and nothing from a rate of zero. A cycle
// cannot be split, so one that could never be admitted would block its partition for good.
func withinBurst(n int, rate, burst *float64) int {
	switch {
	case rate == nil:
		return n
	case *rate <= 0:
		return 0
	}
	return int(min(float64(n), *burst))
}

// measureCycle charges sink messages as a push, state as storage and state operations as KV writes. A cycle that stores
// nothing is otherwise charged as an ack.
func measureCycle(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	c, err := wire.ScanCycle(body)
	if err != nil {
		return ask, err
	}
	source := wire.AckItem{PartitionID: c.PartitionID.String()}
	if ex.acks = c.Ack != nil; ex.acks {
		source.LeaseID = c.Ack.LeaseID
	}
	ex.aimAtAck(&source)
	var pairs pairSet
	for i := range c.Pushes {
		count(&ask, &pairs, i, &c.Pushes[i].PushItem)
	}
	if ask.Pairs = pairs.list; len(c.Pushes) > 0 {
		ex.require(wire.FeatureStreams, wire.FlowMixed, wire.ClassProduce)
	}
	for _, op := range c.State {
		if op.Type == wire.StateUpsert {
			ask.PayloadBytes += int64(len(op.Key) + len(op.Value))
		}
	}
	limits := &ex.cluster.Limits
	ask.KVWrites = withinBurst(len(c.State), limits.KVWritesPerSecond, limits.KVWritesBurst)
	if ask.Cost = wire.CostSettle; ask.PayloadBytes > 0 {
		ask.Cost = wire.CostMessages
	}
	return ask, nil
}
