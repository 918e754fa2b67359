package edge

import (
	"hash/maphash"
	"net/netip"

	"github.com/queengate/queengate/internal/fair"
)

// RefusalBudgets holds a budget per client address and RequestKind, in 128 KiB. Addresses can share one by their hashes, which
// can only delay their refusals. Safe for concurrent use.
type RefusalBudgets struct {
	seed    maphash.Seed
	budgets [1 << 14]fair.RefusalBudget
}

// NewRefusalBudgets returns full budgets.
func NewRefusalBudgets() *RefusalBudgets { return &RefusalBudgets{seed: maphash.MakeSeed()} }

// RequestKind separates the clients that share an address, so that a program's errors do not delay a browser's logins.
type RequestKind struct {
	Mount         bool // it is for logins, the console or the admin API, and not for the queue API
	Authorization bool // it has that header
}

// Of returns the budget of an address for one kind of request.
func (b *RefusalBudgets) Of(addr netip.Addr, kind RequestKind) *fair.RefusalBudget {
	at := maphash.Comparable(b.seed, limitKey(addr))
	if kind.Mount {
		at++
	}
	if kind.Authorization {
		at += 2
	}
	return &b.budgets[at%uint64(len(b.budgets))]
}
