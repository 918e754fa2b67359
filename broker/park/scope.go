package park

import (
	"slices"

	"github.com/google/uuid"
)

// A scope stands for several queues of a tenant, and receives all their notifications. Pops join it like a queue, under a
// name that is not a valid queue name. A partition may be ready in its queue and in several scopes at once; the claim
// decides who gets it.

// Cover replaces the queues of a scope.
func (reg *Registry) Cover(tenant uuid.UUID, scope string, queues []string) {
	s := queueKey{tenant, scope}
	want := make(map[queueKey]struct{}, len(queues))
	for _, q := range queues {
		want[queueKey{tenant, q}] = struct{}{}
	}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	for q, scopes := range reg.scopesOf {
		if _, stays := want[q]; q.tenant != tenant || stays || !slices.Contains(scopes, s) {
			continue
		}
		rest := slices.DeleteFunc(slices.Clone(scopes), func(k queueKey) bool { return k == s })
		if len(rest) == 0 {
			delete(reg.scopesOf, q)
		} else {
			reg.scopesOf[q] = rest
		}
	}
	for q := range want {
		if scopes := reg.scopesOf[q]; !slices.Contains(scopes, s) {
			reg.scopesOf[q] = append(slices.Clone(scopes), s)
		}
	}
}

// withQueueAndScopes calls f for a queue and for each of its scopes, with that one's mutex held.
func (reg *Registry) withQueueAndScopes(k queueKey, f func(*queueState)) {
	reg.mu.RLock()
	own, scopes := reg.queues[k], reg.scopesOf[k]
	var more []*queueState
	for _, s := range scopes {
		if b := reg.queues[s]; b != nil {
			more = append(more, b)
		}
	}
	reg.mu.RUnlock()
	if own != nil {
		own.mu.Lock()
		f(own)
		own.mu.Unlock()
	}
	for _, b := range more {
		b.mu.Lock()
		f(b)
		b.mu.Unlock()
	}
}

// Grow loads the queues that have joined a scope, once per generation. It calls scan without the queue's mutex; scan
// registers the group on those queues and returns their pending partitions. Call Cover first, so that notifications
// during the scan are kept. Grow does nothing if the ready set needs a Prepare.
func (r *ReadySet) Grow(generation int64, scan func() ([]Pending, error)) error {
	if r.grown.Load() == generation {
		return nil
	}
	r.prepare.Lock()
	defer r.prepare.Unlock()
	if r.grown.Load() == generation || r.epoch.Load() == 0 {
		return nil
	}
	pending, err := scan()
	if err != nil {
		return err
	}
	r.Seed(pending...)
	r.grown.Store(generation)
	return nil
}

// Grown records which generation of the scope has been loaded. Call it from the scan of Prepare.
func (r *ReadySet) Grown(generation int64) { r.grown.Store(generation) }

// ReadySets returns the ready sets of a queue or scope, by group.
func (reg *Registry) ReadySets(tenant uuid.UUID, name string) map[string]*ReadySet {
	b := reg.find(queueKey{tenant, name})
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	readySets := make(map[string]*ReadySet, b.readySets.Len())
	for group, r := range b.readySets.All() {
		readySets[group] = r
	}
	return readySets
}
