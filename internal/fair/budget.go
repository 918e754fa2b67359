package fair

// Budget bounds queued work, in total and per owner. Use NewBudget. Not safe for concurrent use.
//
// An owner may hold as much as remains free: half of the limit when alone, and 1/(n+1) of it each when n owners compete. So
// an owner that fills its share is refused while the others are not, and shares shrink as owners arrive. Nothing is taken
// back from an owner above its share; it only gets no more. A new owner finds 1/(n+1) free, and may take all of that in one
// request or half of it in small ones. These are the dynamic thresholds of Choudhury and Hahne (1998), with a factor of one.
type Budget[K comparable] struct {
	limit   int64
	used    int64
	held    map[K]int64 // only owners that hold something
	refused uint64
}

// NewBudget returns a budget with the given total limit.
func NewBudget[K comparable](limit int64) *Budget[K] {
	return &Budget[K]{limit: limit, held: map[K]int64{}}
}

// Hold reserves cost for the owner until Release, and reports whether it could. An empty budget accepts any cost, so that an
// oversized item runs alone instead of never.
func (b *Budget[K]) Hold(k K, cost int64) bool {
	if own := b.held[k]; b.used > 0 && own+cost > b.limit-b.used {
		b.refused++
		return false
	}
	b.held[k] += cost
	b.used += cost
	return true
}

// Release returns a reservation made by Hold.
func (b *Budget[K]) Release(k K, cost int64) {
	b.used -= cost
	if left := b.held[k] - cost; left > 0 {
		b.held[k] = left
	} else {
		delete(b.held, k)
	}
}

// Used returns the total of all reservations.
func (b *Budget[K]) Used() int64 { return b.used }

// Owners returns the number of owners that hold something.
func (b *Budget[K]) Owners() int { return len(b.held) }

// Refused returns how often Hold has refused.
func (b *Budget[K]) Refused() uint64 { return b.refused }
