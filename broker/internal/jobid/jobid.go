// Package jobid holds what the broker and its store share about pushes with dedupUntil: docs/design/deduplication.md.
package jobid

import (
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/wire"
)

// Rules describes the pushes of a transaction in which some push, delayed or not, has dedupUntil.
type Rules struct {
	Batches []Batch // one for each segment of the transaction
	SkipAll bool    // duplicates without dedupUntil are skipped too, instead of causing a rollback

	LaggingGroup *string // set by the store, for the pushes without a delay; see WarnLagging
}

// ErrNoWindow returns the refusal of dedupUntil on a queue that remembers no ids.
func ErrNoWindow(queue string) error {
	return wire.Errorf(wire.InvalidRequest,
		"dedupUntil cannot work on queue %q, whose dedupWindowSeconds is 0; set that option above 0, or leave out dedupUntil", queue)
}

// Batch is the content of one segment, so that the store can encode it again without its duplicates.
type Batch struct {
	Queue, Partition string
	Frames           []segment.Frame         // encrypted if the partition is
	Until            map[int]wire.DedupUntil // by frame
}
