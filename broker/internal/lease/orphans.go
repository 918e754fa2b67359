package lease

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/queengate/queengate/internal/wait"
)

const (
	// maxOrphans bounds the lookups that a broker keeps. Further leases expire.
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

	mu      sync.Mutex // guards pending
	pending []orphan   // oldest first
}

type orphan struct {
	Lookup
	searches int
}

// Add records a lease that may exist. The caller must never deliver it, or claim with its id again.
func (o *Orphans) Add(l Lookup) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.pending) < maxOrphans {
		o.pending = append(o.pending, orphan{Lookup: l})
	}
}

// Run releases the recorded leases until ctx ends. Without any, it sends no statement.
func (o *Orphans) Run(ctx context.Context) error {
	for range wait.Every(ctx, time.Second) {
		lookups := o.lookups()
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
		o.countSearch(len(lookups))
	}
	return nil
}

func (o *Orphans) lookups() (all []Lookup) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range o.pending {
		p.Arrived = time.Now()
		all = append(all, p.Lookup)
	}
	return all
}

// countSearch counts a search for the oldest n leases, and forgets those that have had their last.
func (o *Orphans) countSearch(n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range n {
		o.pending[i].searches++
	}
	o.pending = slices.DeleteFunc(o.pending, func(p orphan) bool { return p.searches == orphanSearches })
}
