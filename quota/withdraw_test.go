package quota

import (
	"testing"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// Each push needs all of the message rates, the storage and the month, so the next one passes only if those were returned.
func TestAWithdrawalReturnsEverythingButItsRequests(t *testing.T) {
	conform(t, func(t *testing.T, ledger ledgerUnderTest, _ *fakeLister) {
		g := ledger.(*Limiter)
		quotas := func(l *plans.Limits) { l.MaxRetainedBytes, l.MonthlyMessages = new(int64(9)), new(int64(3)) }
		roomy, tight := keyWith(keyRequests(1, 9), keyMessages(1, 3)), keyWith(keyRequests(1, 3), keyMessages(1, 3))
		for _, tc := range []struct {
			clusterBurst float64
			keys         []*plans.Key
			limit        string
		}{
			{3, []*plans.Key{roomy}, plans.LimitRequests},
			{9, []*plans.Key{tight}, plans.LimitKeyRequests},
			{9, []*plans.Key{roomy, tight}, plans.LimitKeyRequests},
		} {
			c := clusterWith(limits(requestRate(1, tc.clusterBurst), messageRate(1, 3), quotas))
			if err := g.EnsureLoaded(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			for range 3 {
				g.Withdraw(admit(t, g, c, byRules(push(3), tc.keys...), start), start)
				flushRefunds(g)
			}
			_ = refused(t, g, c, byRules(push(3), tc.keys...), start, wire.RateLimited, tc.limit)
		}
	})
}

func TestWithdrawnOverdueBatchesUseUpTheOverdraftOfRequests(t *testing.T) {
	conform(t, func(t *testing.T, ledger ledgerUnderTest, _ *fakeLister) {
		g, c := ledger.(*Limiter), clusterWith(requestRate(1, 1))
		admit(t, g, c, overdraft(1), start)
		for range overdraftSeconds + 1 {
			g.Withdraw(admit(t, g, c, overdue(1), start), start)
		}
		_ = refused(t, g, c, overdue(1), start, wire.RateLimited, plans.LimitRequests)
	})
}
