package edge

import (
	"hash/maphash"
	"net/netip"

	"github.com/queengate/queengate/internal/fair"
)

// RefusalBudgets holds a budget per client address, in 128 KiB. Addresses with the same hash share one, which can only delay
// their refusals. Safe for concurrent use.
type RefusalBudgets struct {
	seed    maphash.Seed
	budgets [1 << 14]fair.RefusalBudget
}

// NewRefusalBudgets returns full budgets.
func NewRefusalBudgets() *RefusalBudgets { return &RefusalBudgets{seed: maphash.MakeSeed()} }

// Of returns the budget of an address.
func (b *RefusalBudgets) Of(addr netip.Addr) *fair.RefusalBudget {
	return &b.budgets[maphash.Comparable(b.seed, limitKey(addr))%uint64(len(b.budgets))]
}
