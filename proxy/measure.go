package proxy

import (
	"sync"

	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// This file holds the scanners that scanners.go lists.

func measurePush(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	m := pushCounters.Get().(*pushCounter)
	m.ex, m.quotaReq = ex, quotaReq
	err := ex.parser.ScanPush(body, m.each)
	quotaReq = m.quotaReq
	quotaReq.Pairs = m.pairs.list
	*m = pushCounter{each: m.each}
	pushCounters.Put(m)
	return quotaReq, err
}

// pushCounter counts the messages of a push during its scan. Counters are pooled, because a closure per request would be a
// large part of the cost of a small push.
type pushCounter struct {
	ex       *exchange
	quotaReq quota.Request
	pairs    pairSet
	each     func(int, wire.PushItem) error // take, bound once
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
	count(&m.quotaReq, &m.pairs, i, &item)
	return nil
}

// count adds a pushed message to quotaReq.
func count(quotaReq *quota.Request, pairs *pairSet, i int, item *wire.PushItem) {
	n, stored := int64(item.Size()), int64(item.StoredSize())
	quotaReq.Messages++
	quotaReq.PayloadBytes += stored
	quotaReq.IDBytes += stored - n
	if n > quotaReq.LargestItem {
		quotaReq.LargestItem, quotaReq.LargestIndex = n, i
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
func measureTransaction(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	tx, err := ex.parser.ScanTransaction(body)
	if err != nil {
		return quotaReq, err
	}
	ex.acks = len(tx.Acks) > 0
	routeTransaction(ex, &tx)
	switch {
	case len(tx.Pushes) > 0:
		quotaReq.Cost = wire.CostMessages
	case ex.acks:
		quotaReq.Cost = wire.CostSettle
	default:
		quotaReq.Cost = wire.CostRequest
	}
	countKV(ex, &quotaReq, tx.KV)
	var pairs pairSet
	for i := range tx.Pushes {
		count(&quotaReq, &pairs, i, &tx.Pushes[i].PushItem)
	}
	countTimers(ex, &quotaReq, &pairs, tx.Timers)
	quotaReq.Pairs = pairs.list
	return quotaReq, nil
}

func measureAck(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	r, err := ex.parser.ScanAck(body, ex.route.Op == wire.OpAckBatch)
	if err == nil && len(r.Items) > 0 {
		ex.routeByAck(&r.Items[0])
	}
	return quotaReq, err
}

// measureFetch charges the messages that a fetch reads like those that a pop delivers.
func measureFetch(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	r, err := ex.parser.ScanFetch(body)
	if err != nil {
		return quotaReq, err
	}
	if len(r.Entries) > 0 {
		ex.routeByQueue(r.Entries[0].Queue)
	}
	if r.Waits() {
		ex.hold, quotaReq.Wait, quotaReq.Deadline = r.MaxWait, true, ex.start.Add(r.MaxWait)
		ex.withoutWait = fetchWithoutWait
	}
	quotaReq.Cost = wire.CostDelivery
	return quotaReq, nil
}

func measurePartitionsChanged(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	entries, err := ex.parser.ScanChanged(body)
	if err == nil && len(entries) > 0 {
		ex.routeByQueue(entries[0].Queue)
	}
	return quotaReq, err
}

func measureConfigure(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	r, err := ex.parser.ScanConfigure(body)
	if err != nil {
		return quotaReq, err
	}
	ex.routeByQueue(r.Queue)
	quotaReq.Pairs, quotaReq.Retention = []quota.Pair{{Queue: r.Queue}}, r.Retention()
	return quotaReq, nil
}

func measureReplay(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	to, err := ex.parser.ScanReplay(body)
	return countReplay(quotaReq, to), err
}

func measureRedrive(_ *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	r, err := wire.ScanRedrive(body)
	if err != nil || r.DryRun {
		quotaReq.Cost = wire.CostRequest
		return quotaReq, err
	}
	return countReplay(quotaReq, r.Destination), nil
}

// countReplay charges one message, and its destination, which may have to be created. Only the brokers know its size;
// they report it with the next storage measurement.
func countReplay(quotaReq quota.Request, to wire.Destination) quota.Request {
	quotaReq.Messages = 1
	if to != (wire.Destination{}) {
		quotaReq.Pairs = []quota.Pair{{Queue: to.Queue, Partition: to.Partition}}
	}
	return quotaReq
}

func measureTimers(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	ops, err := ex.parser.ScanTimers(body)
	if len(ops) == 0 {
		return quotaReq, err
	}
	ex.routeByQueue(ops[0].Queue)
	var pairs pairSet
	countTimers(ex, &quotaReq, &pairs, ops)
	quotaReq.Pairs = pairs.list
	return quotaReq, nil
}

// countTimers charges every schedule as a pushed message, because firing does not pass a gateway. Cancels are free.
func countTimers(ex *exchange, quotaReq *quota.Request, pairs *pairSet, ops []wire.TimerOp) {
	for i := range ops {
		if !ops[i].Cancel {
			ex.require(wire.FeatureTimers, wire.FlowPush, wire.ClassProduce)
			quotaReq.Cost = wire.CostMessages
			ex.timerDelay = max(ex.timerDelay, ops[i].Delay)
			count(quotaReq, pairs, i, &ops[i].PushItem)
		}
	}
}

// measureTrace charges a trace event as storage and to the byte rate, but not as a message.
func measureTrace(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	t, err := ex.parser.ScanTrace(body)
	quotaReq.Cost, quotaReq.Trace, quotaReq.PayloadBytes = wire.CostMessages, true, int64(t.StoredSize())
	return quotaReq, err
}

func measureKV(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	ops, err := ex.parser.ScanKV(ex.route.Op, ex.params, body)
	countKV(ex, &quotaReq, ops)
	return quotaReq, err
}

// countKV charges each operation to the read or the write rate, and notes the role that it needs.
func countKV(ex *exchange, quotaReq *quota.Request, ops []wire.KVOp) {
	for i := range ops {
		switch flow := ops[i].Kind.Flow(); flow {
		case wire.FlowWrite:
			quotaReq.KVWrites++
			ex.require(wire.FeatureKV, flow, wire.ClassProduce)
		case wire.FlowRemove:
			quotaReq.KVWrites++
			ex.require(wire.FeatureKV, flow, wire.ClassProduceOrAdmin)
		default:
			quotaReq.KVReads++
		}
	}
}

// measureCycle charges sink messages as a push, state as storage and bytes, and state operations as KV writes. A cycle
// that stores nothing is otherwise charged as an ack.
func measureCycle(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	c, err := ex.parser.ScanCycle(body)
	if err != nil {
		return quotaReq, err
	}
	source := wire.AckItem{PartitionID: c.PartitionID.String()}
	if ex.acks = c.Ack != nil; ex.acks {
		source.LeaseID = c.Ack.LeaseID
	}
	ex.routeByAck(&source)
	var pairs pairSet
	for i := range c.Pushes {
		count(&quotaReq, &pairs, i, &c.Pushes[i].PushItem)
	}
	if quotaReq.Pairs = pairs.list; len(c.Pushes) > 0 {
		ex.require(wire.FeatureStreams, wire.FlowMixed, wire.ClassProduce)
	}
	for _, op := range c.State {
		if op.Type == wire.StateUpsert {
			quotaReq.PayloadBytes += int64(len(op.Key) + len(op.Value))
		}
	}
	quotaReq.Indivisible = true
	limits := &ex.cluster.Limits
	quotaReq.KVWrites = withinBurst(len(c.State), limits.KVWritesPerSecond, limits.KVWritesBurst)
	if quotaReq.Cost = wire.CostSettle; quotaReq.PayloadBytes > 0 {
		quotaReq.Cost = wire.CostMessages
	}
	return quotaReq, nil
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

func measureClaim(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	c, err := ex.parser.ScanStreamClaim(body)
	if len(c.PartitionIDs) > 0 {
		ex.routeByAck(&wire.AckItem{PartitionID: c.PartitionIDs[0].String()})
	}
	return quotaReq, err
}

func measureEphemeralPush(ex *exchange, quotaReq quota.Request, body []byte) (quota.Request, error) {
	push, err := ex.parser.ScanEphemeralPush(body)
	quotaReq.Transient, quotaReq.Messages = true, len(push.Payloads)
	for i, payload := range push.Payloads {
		n := int64(len(payload))
		quotaReq.PayloadBytes += n
		if n > quotaReq.LargestItem {
			quotaReq.LargestItem, quotaReq.LargestIndex = n, i
		}
	}
	return quotaReq, err
}
