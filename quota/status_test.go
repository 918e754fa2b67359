package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func TestStatusCoversTheFleet(t *testing.T) {
	t.Parallel()
	a, b, _ := pairOfLimiters(t)
	local := testLimiter(WithNameLister(new(fakeLister)))
	for serving, asked := range map[*Limiter]*Limiter{a: b, local: local} {
		c := clusterWith(limits(messageRate(1, 10), counted(5, 5), modes(plans.Shadow, plans.LimitBatch), func(l *plans.Limits) {
			l.MaxBatchItems, l.MaxParkedPops = new(int64(5)), new(int64(5))
		}))
		loaded(t, serving, loaded(t, asked, c))
		serving.Settle(admit(t, serving, c, push(7, Pair{"q", "1"}, Pair{"q", "2"}), start), stored, start)
		admit(t, serving, c, waitingPop(start.Add(time.Minute)), start)
		later := start.Add(time.Second)
		for _, at := range []time.Time{start, later} {
			serving.CountRefusal(c, refused(t, serving, c, push(5), at, wire.RateLimited, plans.LimitMessages), at)
		}
		_ = refused(t, serving, c, push(5), later, wire.RateLimited, plans.LimitMessages) // its caller does not send this one
		if serving.fleet() != nil {
			serving.fleet().flushRefusals()
			heard(serving)
		}
		for _, g := range []*Limiter{asked, serving, asked} { // reading changes nothing
			status := g.Status(t.Context(), c, later)
			of := status.Limits
			if m := of[limitMessages]; status.Partial || m.Bucket.Level != 4 || m.Refused.Count != 2 || !m.Refused.Last.Equal(later) {
				t.Errorf("messages: %+v with %+v, partial %v", m, m.Bucket, status.Partial)
			}
			if batch := of[limitBatch]; batch.Shadowed.Count != 1 || batch.Refused != (Refusals{}) {
				t.Errorf("batch: %+v", batch)
			}
			if got := [...]int64{*of[limitQueues].Used, *of[limitPartitions].Used, *of[limitParked].Used}; got != [...]int64{1, 2, 1} {
				t.Errorf("queues, partitions and polls: %v", got)
			}
		}
	}
}
