package kafka

import (
	"encoding/json"
	"hash/maphash"
	"math"
	"time"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
)

// sequences keeps the batches of idempotent producers in order across connections.
//
// A client can lose a batch with one connection and send the following batch on the next, before it notices. So a connection
// refuses the first batch that it sees for a partition, unless that is the producer's very first or a broker knows that it leaves
// no gap. Clients retry from their oldest unacknowledged batch, so the retry is safe to store. From there on, closing after a
// failure keeps the order.
type sequences struct {
	seed    maphash.Seed
	refused map[uint64]int32 // by producer and partition: the sequence number of the refused batch, or inOrder
}

const inOrder = -1

// trim bounds the memory. Forgetting a partition costs its producer one more retry. Call it between requests.
func (s *sequences) trim() {
	if s.refused == nil || len(s.refused) > maxPartitions {
		s.seed, s.refused = maphash.MakeSeed(), map[uint64]int32{}
	}
}

func (s *sequences) key(b *batch) uint64 {
	type stream struct {
		producer  int64
		epoch     int16
		topic     string
		partition int32
	}
	return maphash.Comparable(s.seed, stream{b.ProducerID, b.ProducerEpoch, b.topic, b.out.Partition})
}

// admit reports whether no earlier batch of b's producer can be missing from its partition.
func (s *sequences) admit(b *batch) bool {
	if b.ProducerID < 0 {
		return true
	}
	key := s.key(b)
	refused, seen := s.refused[key]
	retried := seen && (refused-b.FirstSequence)&math.MaxInt32 < 1<<30 // not after the refused batch; sequence numbers wrap
	if b.FirstSequence == 0 || refused == inOrder || retried {
		s.refused[key] = inOrder
		return true
	}
	if !seen {
		s.refused[key] = b.FirstSequence
	}
	return false
}

// checkSequences asks a broker about the batches that admit would refuse as the first of their partition. After any error they
// just need their retry.
func (c *conn) checkSequences(batches []*batch, deadline time.Time) {
	var keys []uint64
	var starts []kafkawire.BatchStart
	for _, b := range batches {
		if b.failed() || b.ProducerID < 0 || b.FirstSequence == 0 {
			continue
		}
		key := c.sequences.key(b)
		if _, seen := c.sequences.refused[key]; !seen && len(keys) < kafkawire.MaxPartitions {
			keys, starts = append(keys, key), append(starts, kafkawire.BatchStart{
				Queue: b.topic, Partition: kafkawire.PartitionName(b.out.Partition), Producer: b.ProducerID, Epoch: b.ProducerEpoch, Sequence: b.FirstSequence,
			})
		}
	}
	if keys == nil {
		return
	}
	body, _ := json.Marshal(starts) // plain structs
	resp, _ := c.session.Do(&Call{Route: kafkawire.CheckSequences, Target: starts[0].Queue, Body: body, MaxDelay: time.Until(deadline), Unbilled: true})
	var follows []bool
	if c.check(resp) != nil || decodeJSON(resp, &follows) != nil || len(follows) != len(keys) {
		return
	}
	for i, key := range keys {
		if follows[i] {
			c.sequences.refused[key] = inOrder
		}
	}
}
