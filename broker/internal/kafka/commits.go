package kafka

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/batch"
	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/internal/kafka/coordinator"
	"github.com/queengate/queengate/internal/fair"
)

const (
	maxCommitsPerBatch = 128
	// maxSharedOffsets is the size up to which a commit shares a transaction. A larger one would gain little, and delay the others.
	maxSharedOffsets = 32
)

// Commits lets concurrent OffsetCommit requests share a transaction, as acks do. A result of false means that the commit must
// run on its own.
type Commits = batch.Combiner[*coordinator.Commit, bool, cursor]

type cursor struct {
	partition uuid.UUID
	group     string
}

// NewCommits returns a combiner that runs its batches with advance, which calls Store.AdvanceKafkaOffsets.
func NewCommits(
	advance func([]*coordinator.Commit, dbwork.LockWait) ([]bool, error), waits *batch.WaitSlots,
	observe func(int, time.Duration), weigh func(uuid.UUID) fair.Weight,
) *Commits {
	return batch.NewCombiner(batch.Config[*coordinator.Commit, bool, cursor]{
		Name: "offset commit", Run: advance, Waits: waits, Max: maxCommitsPerBatch, Observe: observe,
		Keys: func(c *coordinator.Commit, each func(cursor)) {
			for _, p := range c.Partitions {
				each(cursor{p, c.Group})
			}
		},
		Cost:     func(c *coordinator.Commit) int64 { return int64(len(c.Offsets)) },
		Items:    func(c *coordinator.Commit) int { return len(c.Offsets) },
		Messages: func(c *coordinator.Commit, _ bool) int { return len(c.Offsets) },
	}, weigh)
}

// shareable reports whether a commit is small enough for Commits.
func shareable(c *coordinator.Commit) bool {
	size := 0
	for _, metadata := range c.Metadata {
		size += len(metadata)
	}
	return len(c.Offsets) <= maxSharedOffsets && size <= maxCommitMetadata
}
