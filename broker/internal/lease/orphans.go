package lease

import (
	"context"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/wait"
)

const (
	// maxOrphans bounds the lookups that a broker keeps. Beyond it, leases of the tenant with the most expire.
	maxOrphans = 8192
	// orphanSearches is how often a lease is looked up, once a second while the database responds. Once would not do, because its
	// claim may still be running, and its release may fail.
	orphanSearches = 10
)

// Orphans releases the leases of claims that failed with an unknown outcome. No client has received such a lease, so its messages
// would wait until it expires. It is safe for concurrent use.
type Orphans struct {
	Find    func(context.Context, []Lookup) ([]*Held, error)
	Release func(h *Held, unordered bool) // called concurrently, so that releases can share a commit

	mu      sync.Mutex                              // guards pending
	pending *fair.Map[uuid.UUID, *orphan, struct{}] // nil before the first Add
}

type orphan struct {
	Lookup
	searches int
}

// Add records a lease that may exist. The caller must never deliver it, or claim with its id again.
func (o *Orphans) Add(l Lookup) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.pending == nil {
		o.pending = fair.NewMap[uuid.UUID, *orphan, struct{}](maxOrphans, 0)
	}
	o.pending.Add(l.Tenant, &orphan{Lookup: l}, struct{}{})
}

// Run releases the recorded leases until ctx ends. Without any, it sends no statement.
func (o *Orphans) Run(ctx context.Context) error {
	for range wait.Every(ctx, time.Second) {
		searched, lookups := o.lookups()
		if len(lookups) == 0 {
			continue
		}
		found, err := o.Find(ctx, lookups)
		if err != nil {
			continue // an outage extends the leases, so it uses up no search
		}
		var releases sync.WaitGroup
		for i, h := range found {
			if h != nil {
				releases.Go(func() { o.Release(h, lookups[i].Cursor == Cursor{}) })
			}
		}
		releases.Wait()
		o.countSearch(searched)
	}
	return nil
}

func (o *Orphans) lookups() (orphans []*orphan, all []Lookup) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.pending == nil {
		return nil, nil
	}
	for p := range o.pending.OldestFirst {
		p.Arrived = time.Now()
		orphans, all = append(orphans, p), append(all, p.Lookup)
	}
	return orphans, all
}

// countSearch counts a search for each lease, and forgets those that have had their last.
func (o *Orphans) countSearch(searched []*orphan) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range searched {
		if p.searches++; p.searches == orphanSearches {
			o.pending.Remove(p)
		}
	}
}
