// Package kafka is the reliability workload for Kafka clients: unmodified franz-go producers and group members, and the
// checks of what they saw.
package kafka

import (
	"fmt"
	"sync"
)

// id identifies a record: the seq-th that a producer sent.
type id struct{ producer, seq int }

// place is where a record is stored.
type place struct {
	partition int32
	offset    int64
}

// ledger holds what the clients saw. Safe for concurrent use.
type ledger struct {
	mu         sync.Mutex
	acked      map[id]place
	consumed   map[place]id
	committed  map[int32]int64 // the highest offset that was acknowledged or read back
	commits    int
	rebalances int
	violations []string
}

func newLedger() *ledger {
	return &ledger{acked: map[id]place{}, consumed: map[place]id{}, committed: map[int32]int64{}}
}

// maxViolations keeps a report readable.
const maxViolations = 20

// with runs f under the lock.
func (l *ledger) with(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// violate records a broken guarantee. The caller holds the lock, as for the methods below.
func (l *ledger) violate(format string, args ...any) {
	if len(l.violations) < maxViolations {
		l.violations = append(l.violations, fmt.Sprintf(format, args...))
	}
}

func (l *ledger) consume(at place, record id) {
	if earlier, again := l.consumed[at]; again && earlier != record {
		l.violate("%+v was delivered as both %+v and %+v", at, earlier, record)
	}
	l.consumed[at] = record
}

// observe checks committed offsets that were read back against floor, the value of l.committed before the request.
func (l *ledger) observe(floor, read map[int32]int64) {
	for partition, least := range floor {
		if read[partition] < least {
			l.violate("the committed offset of partition %d went back from %d to %d", partition, least, read[partition])
		}
	}
	for partition, offset := range read {
		l.committed[partition] = max(l.committed[partition], offset)
	}
}

// check compares the ledger with the final log of each partition, indexed by offset.
func (l *ledger) check(logs [][]id) {
	stored := map[id]place{}
	for partition, log := range logs {
		last := map[int]int{}
		for offset, record := range log {
			at := place{int32(partition), int64(offset)}
			if first, again := stored[record]; again {
				l.violate("%+v is stored at both %+v and %+v", record, first, at)
			} else if record.seq < last[record.producer] {
				l.violate("%+v is stored at %+v, behind the producer's record %d", record, at, last[record.producer])
			}
			if stored[record], last[record.producer] = at, record.seq; l.consumed[at] != record {
				l.violate("%+v holds %+v, but the group got %+v", at, record, l.consumed[at])
			}
		}
	}
	for record, reported := range l.acked {
		if at, ok := stored[record]; !ok || at != reported {
			l.violate("%+v was acknowledged at %+v, but is not stored there", record, reported)
		}
	}
}
