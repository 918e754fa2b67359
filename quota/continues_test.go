package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func continuedPoll(key *plans.Key) *Request {
	req := waitingPop(start.Add(time.Minute))
	req.Continues, req.Key = true, key
	return req
}

func TestAContinuedPollTakesASlotButNoRequest(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(limits(requestRate(0.001, 1), func(l *plans.Limits) { l.MaxParkedPops = new(int64(2)) }))
		key := keyWith(keyRequests(0.001, 1))
		admit(t, g, c, continuedPoll(key), start)
		admit(t, g, c, &Request{Key: key}, start) // the only token of both rates
		admit(t, g, c, continuedPoll(key), start)
		if _, _, err := g.Admit(c, continuedPoll(key), start); err == nil || limitOf(err) != plans.LimitParked {
			t.Errorf("a third poll: %v, want a refusal by %s", err, plans.LimitParked)
		}
		_ = refused(t, g, c, &Request{Cost: wire.CostDelivery, Continues: true}, start, wire.RateLimited, plans.LimitRequests) // it does not wait
	})
}

func TestARefundedContinuedPollReturnsNoRequest(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(requestRate(0.001, 1))
		admit(t, g, c, pop(), start)
		g.Refund(admit(t, g, c, continuedPoll(nil), start), start)
		_ = refused(t, g, c, pop(), start, wire.RateLimited, plans.LimitRequests)
	})
}
