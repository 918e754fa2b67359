package lease

import (
	"slices"
	"sync"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
)

// maxServedPartitions bounds ServedPops, in which each pop counts as one more partition than it has leased.
const maxServedPartitions = 32768

// ServedPops remembers which partitions this broker's latest pops have leased, so that their release need not read a whole queue.
// It is safe for concurrent use.
type ServedPops struct {
	mu         sync.Mutex                             // guards partitions
	partitions *fair.Map[uuid.UUID, lostPop, []int64] // nil before the first Add
}

// Add records a pop, and adds to the partitions that it has leased.
func (s *ServedPops) Add(tenant uuid.UUID, tag Tag, partitions []int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.partitions == nil {
		s.partitions = fair.NewMap[uuid.UUID, lostPop, []int64](maxServedPartitions, 0)
	}
	pop := lostPop{tenant, tag}
	if earlier := s.partitions.Get(pop); earlier != nil {
		partitions = append(*earlier, partitions...)
	}
	s.partitions.Put(tenant, pop, partitions, int64(1+len(partitions)))
}

// Forget removes a pop that may continue on another broker.
func (s *ServedPops) Forget(tenant uuid.UUID, tag Tag) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.partitions != nil {
		s.partitions.Remove(lostPop{tenant, tag})
	}
}

// Leased returns the partitions that some pops have leased, each once. It returns nil and false unless it knows all the pops.
func (s *ServedPops) Leased(tenant uuid.UUID, tags []Tag) (partitions []int64, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.partitions == nil {
		return nil, false
	}
	for _, tag := range tags {
		leased := s.partitions.Get(lostPop{tenant, tag})
		if leased == nil {
			return nil, false
		}
		partitions = append(partitions, *leased...)
	}
	slices.Sort(partitions)
	return slices.Compact(partitions), true
}
