package proxy

import (
	"sync"

	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// This file holds the scanners that scanners.go lists.

func measurePush(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	m := pushCounters.Get().(*pushCounter)
	m.ex, m.ask = ex, ask
	err := ex.parser.ScanPush(body, m.each)
	ask = m.ask
	ask.Pairs = m.pairs.list
	*m = pushCounter{each: m.each}
	pushCounters.Put(m)
	return ask, err
}

// pushCounter counts the messages of a push during its scan. Counters are pooled, because a closure per request would be a
// large part of the cost of a small push.
type pushCounter struct {
	ex    *exchange
	ask   quota.Ask
	pairs pairSet
	each  func(int, wire.PushItem) error // take, bound once
}

var pushCounters = sync.Pool{New: func() any {
	m := new(pushCounter)
	m.each = m.take
	return m
}}

func (m *pushCounter) take(i int, item wire.PushItem) error {
	if i == 0 {
		m.ex.routeByQueue(item.Queue)
	}
	m.ex.dedupUntil = m.ex.dedupUntil || item.DedupUntil != ""
	count(&m.ask, &m.pairs, i, &item)
	return nil
}

// count adds a pushed message to ask.
func count(ask *quota.Ask, pairs *pairSet, i int, item *wire.PushItem) {
	n := int64(item.Size())
	ask.Messages++
	ask.PayloadBytes += int64(item.StoredSize())
	if n > ask.LargestItem {
		ask.LargestItem, ask.LargestIndex = n, i
	}
	pairs.add(quota.Pair{Queue: item.Queue, Partition: item.Partition})
}

// pairSet collects distinct queue and partition pairs. Most pushes name only a few, in runs.
type pairSet struct {
	list []quota.Pair
	seen map[quota.Pair]struct{} // once list is long
}

const longPairList = 16

func (s *pairSet) add(p quota.Pair) {
	if n := len(s.list); n > 0 && s.list[n-1] == p {
		return
	}
	if s.seen == nil && len(s.list) < longPairList {
		for _, q := range s.list {
			if q == p {
				return
			}
		}
		s.list = append(s.list, p)
		return
	}
	if s.seen == nil {
		s.seen = make(map[quota.Pair]struct{}, 4*longPairList)
		for _, q := range s.list {
			s.seen[q] = struct{}{}
		}
	}
	if _, ok := s.seen[p]; !ok {
		s.seen[p] = struct{}{}
		s.list = append(s.list, p)
	}
}

// measureTransaction charges pushes as a push. A transaction that only acknowledges is charged as an ack.
func measureTransaction(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	tx, err := ex.parser.ScanTransaction(body)
	if err != nil {
		return ask, err
	}
	ex.acks = len(tx.Acks) > 0
	routeTransaction(ex, &tx)
	switch {
	case len(tx.Pushes) > 0:
		ask.Cost = wire.CostMessages
	case ex.acks:
		ask.Cost = wire.CostSettle
	default:
		ask.Cost = wire.CostRequest
	}
	countKV(ex, &ask, tx.KV)
	var pairs pairSet
	for i := range tx.Pushes {
		count(&ask, &pairs, i, &tx.Pushes[i].PushItem)
	}
	countTimers(ex, &ask, &pairs, tx.Timers)
	ask.Pairs = pairs.list
	return ask, nil
}

func measureAck(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	r, err := ex.parser.ScanAck(body, ex.route.Op == wire.OpAckBatch)
	if err == nil && len(r.Items) > 0 {
		ex.routeByAck(&r.Items[0])
	}
	return ask, err
}

// measureFetch charges the messages that a fetch reads like those that a pop delivers.
func measureFetch(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	r, err := ex.parser.ScanFetch(body)
	if err != nil {
		return ask, err
	}
	if len(r.Entries) > 0 {
		ex.routeByQueue(r.Entries[0].Queue)
	}
	if r.Waits() {
		ex.hold, ask.Wait, ask.Deadline = r.MaxWait, true, ex.start.Add(r.MaxWait)
		ex.withoutWait = fetchWithoutWait
	}
	ask.Cost = wire.CostDelivery
	return ask, nil
}

func measurePartitionsChanged(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	entries, err := ex.parser.ScanChanged(body)
	if err == nil && len(entries) > 0 {
		ex.routeByQueue(entries[0].Queue)
	}
	return ask, err
}

func measureConfigure(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	r, err := ex.parser.ScanConfigure(body)
	if err != nil {
		return ask, err
	}
	ex.routeByQueue(r.Queue)
	ask.Pairs, ask.Retention = []quota.Pair{{Queue: r.Queue}}, r.Retention()
	return ask, nil
}

func measureReplay(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	to, err := ex.parser.ScanReplay(body)
	return countReplay(ask, to), err
}

func measureRedrive(_ *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	r, err := wire.ScanRedrive(body)
	if err != nil || r.DryRun {
		ask.Cost = wire.CostRequest
		return ask, err
	}
	return countReplay(ask, r.Destination), nil
}

// countReplay charges one message, and its destination, which may have to be created. Only the brokers know its size;
// they report it with the next storage measurement.
func countReplay(ask quota.Ask, to wire.Destination) quota.Ask {
	ask.Messages = 1
	if to != (wire.Destination{}) {
		ask.Pairs = []quota.Pair{{Queue: to.Queue, Partition: to.Partition}}
	}
	return ask
}

func measureTimers(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	ops, err := ex.parser.ScanTimers(body)
	if len(ops) == 0 {
		return ask, err
	}
	ex.routeByQueue(ops[0].Queue)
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

// measureTrace charges a trace event as storage, but not as a message.
func measureTrace(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	t, err := ex.parser.ScanTrace(body)
	ask.Cost, ask.Trace, ask.PayloadBytes = wire.CostMessages, true, int64(t.StoredSize())
	return ask, err
}

func measureKV(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	ops, err := ex.parser.ScanKV(ex.route.Op, ex.params, body)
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

// measureCycle charges sink messages as a push, state as storage and state operations as KV writes. A cycle that stores
// nothing is otherwise charged as an ack.
func measureCycle(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	c, err := ex.parser.ScanCycle(body)
	if err != nil {
		return ask, err
	}
	source := wire.AckItem{PartitionID: c.PartitionID.String()}
	if ex.acks = c.Ack != nil; ex.acks {
		source.LeaseID = c.Ack.LeaseID
	}
	ex.routeByAck(&source)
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

func measureClaim(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	c, err := ex.parser.ScanStreamClaim(body)
	if len(c.PartitionIDs) > 0 {
		ex.routeByAck(&wire.AckItem{PartitionID: c.PartitionIDs[0].String()})
	}
	return ask, err
}

func measureEphemeralPush(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error) {
	push, err := ex.parser.ScanEphemeralPush(body)
	ask.Transient, ask.Messages = true, len(push.Payloads)
	for i, payload := range push.Payloads {
		if n := int64(len(payload)); n > ask.LargestItem {
			ask.LargestItem, ask.LargestIndex = n, i
		}
	}
	return ask, err
}
