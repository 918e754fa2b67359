//go:build long

package quota

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/plans"
)

// Renewals, recalls and requests race on the real clock. Clients stop at their first refusal, and each limit must then be used up.
func TestConcurrentClientsGetExactlyThePlanThroughLeases(t *testing.T) {
	t.Parallel()
	const amount = 3000
	options := FleetOptions{Redis: redistest.Options(t), Leases: true, Budget: testBudget, Prefix: "test:" + uuid.NewString()}
	months := WithMonthStore(newFakeMonthStore())
	gateways := []*Limiter{runningLimiter(t, WithFleet(options), months), runningLimiter(t, WithFleet(options), months)}
	awaitTerms(t, longLeases, gateways...)
	for name, test := range map[string]struct {
		plan func(*plans.Limits)
		req  *Request
	}{
		"rate":    {messageRate(0.001, amount), push(1)},
		"key":     {messageRate(0.001, 2*amount), by(keyWith(keyMessages(0.001, amount)), push(1))},
		"slots":   {pollLimit(amount), waitingPop(time.Now().Add(time.Hour))},
		"storage": {retained(amount), bytesOf(1)},
		"month":   {allowance(amount), push(1)},
	} {
		c := clusterWith(test.plan)
		gateways[0].Measured(c, Usage{ComputedAt: time.Now()})
		testkit.Eventually(t, time.Minute, "the usage is loaded", func() bool {
			return !gateways[0].Status(t.Context(), c, time.Now()).Partial && gateways[1].EnsureLoaded(t.Context(), c) == nil
		})
		var admitted, leased atomic.Int64
		var clients sync.WaitGroup
		for i := range 16 {
			clients.Go(func() {
				for g := gateways[i%2]; ; {
					a, _, err := g.Admit(c, test.req, time.Now())
					if err != nil {
						return
					}
					admitted.Add(1)
					leased.Add(flag(a.leased))
					if !test.req.Wait {
						g.Settle(a, Outcome{Stored: true, StoredBytes: test.req.PayloadBytes}, time.Now())
					}
				}
			})
		}
		clients.Wait()
		if admitted.Load() != amount || leased.Load() == 0 {
			t.Errorf("%s: %d requests were admitted, %d of them from leases; want %d", name, admitted.Load(), leased.Load(), amount)
		}
	}
}
