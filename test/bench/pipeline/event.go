package main

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"
)

// event has about 150 bytes as JSON.
type event struct {
	Partition int     `json:"partition"`
	Seq       int64   `json:"seq"` // counts the partition's events from 0
	Stage     int     `json:"stage"`
	Type      string  `json:"type"`
	Customer  string  `json:"customer"`
	Amount    float64 `json:"amount"`
	Currency  string  `json:"currency"`
	CreatedMs int64   `json:"createdMs"`
}

func newBatch(partition int, firstSeq int64) []event {
	events := make([]event, batchSize)
	for i := range events {
		events[i] = event{
			Partition: partition,
			Seq:       firstSeq + int64(i),
			Type:      "order.created",
			Customer:  "cus_" + strconv.FormatUint(rand.Uint64(), 36),
			Amount:    float64(rand.IntN(100_000)) / 100,
			Currency:  "EUR",
			CreatedMs: time.Now().UnixMilli(),
		}
	}
	return events
}

func (e *event) id() string { return strconv.Itoa(e.Partition) + "-" + strconv.FormatInt(e.Seq, 10) }

// ledger checks the order in which one stage receives each partition's events.
type ledger struct {
	mu        sync.Mutex
	received  [partitions]int64
	committed [partitions]int64
}

// receive checks consecutive events of one partition. They may come again only while no commit of them has succeeded.
func (l *ledger) receive(stage int, events []event) error {
	partition, first := events[0].Partition, events[0].Seq
	for i, e := range events {
		if e.Stage != stage || e.Partition != partition || e.Seq != first+int64(i) {
			return fmt.Errorf("stage %d: event %d of a batch that starts at %s is %+v", stage, i, events[0].id(), e)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if first > l.received[partition] {
		return fmt.Errorf("stage %d: partition %d skips from %d to %d", stage, partition, l.received[partition], first)
	}
	if first < l.committed[partition] {
		return fmt.Errorf("stage %d: partition %d repeats %d after a commit up to %d", stage, partition, first, l.committed[partition])
	}
	l.received[partition] = max(l.received[partition], first+int64(len(events)))
	return nil
}

func (l *ledger) commit(last *event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.committed[last.Partition] = max(l.committed[last.Partition], last.Seq+1)
}
