package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func kvRates(l *plans.Limits) { l.KVReadsPerSecond, l.KVWritesPerSecond = new(10.0), new(5.0) }

func TestKVRates(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(limits(kvRates, requestRate(100, 100)))
		_ = refused(t, g, c, &Request{KVWrites: 11}, start, wire.BatchExceedsBurst, plans.LimitKVWrites)
		g.Refund(admit(t, g, c, &Request{KVReads: 20, KVWrites: 10}, start), start)
		admit(t, g, c, &Request{KVWrites: 10}, start)
		err := refused(t, g, c, &Request{KVReads: 20, KVWrites: 5}, start, wire.RateLimited, plans.LimitKVWrites)
		if err.RetryAfter != time.Second {
			t.Errorf("wait %v, want 1s", err.RetryAfter)
		}
		// A transaction that acknowledges may go into debt for its request, but not for its writes.
		_ = refused(t, g, c, &Request{Cost: wire.CostSettle, KVWrites: 1}, start, wire.RateLimited, plans.LimitKVWrites)
		admit(t, g, c, &Request{KVReads: 20}, start) // the refusal took no reads
		_ = refused(t, g, c, &Request{KVReads: 1}, start, wire.RateLimited, plans.LimitKVReads)
		admit(t, g, c, push(1), start)
		admit(t, g, edited(c, limits(kvRates, modes(plans.Shadow, plans.LimitKVReads))), &Request{KVReads: 1}, start)
		admit(t, g, c, &Request{KVWrites: 5}, start.Add(time.Second))

		readOnly := clusterWith(func(l *plans.Limits) { l.KVWritesPerSecond = new(0.0) })
		_ = refused(t, g, readOnly, &Request{KVWrites: 1}, start, wire.QuotaExceeded, plans.LimitKVWrites)
		admit(t, g, readOnly, &Request{KVReads: 1000}, start)
	})
}

func TestGatewaysShareKVRates(t *testing.T) {
	t.Parallel()
	a, b, _ := pairOfLimiters(t)
	c := clusterWith(kvRates)
	first := admit(t, a, c, &Request{KVWrites: 6}, start)
	if level := b.Status(t.Context(), c, start).Limits[limitKVWrites].Bucket.Level; level != 4 {
		t.Errorf("the other gateway sees %v tokens, want 4", level)
	}
	admit(t, b, c, &Request{KVWrites: 4}, start)
	_ = refused(t, a, c, &Request{KVWrites: 1}, start, wire.RateLimited, plans.LimitKVWrites)
	a.Refund(first, start)
	heard(a)
	admit(t, b, c, &Request{KVWrites: 6}, start)
}

func TestTransientMessagesUseOnlyTheRate(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(limits(messageRate(1, 11), retained(10), func(l *plans.Limits) { l.MonthlyMessages = new(int64(1)) }))
		transient := push(10)
		transient.Transient = true
		g.Settle(admit(t, g, c, transient, start), Outcome{Stored: true, StoredBytes: transient.PayloadBytes}, start)
		refused(t, g, c, transient, start, wire.RateLimited, plans.LimitMessages)
		admit(t, g, c, push(1), start)
	})
}

func TestStateWithoutMessagesCountsAgainstStorage(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c, state := clusterWith(retained(10)), &Request{Cost: wire.CostMessages, PayloadBytes: 10}
		g.Settle(admit(t, g, c, state, start), Outcome{Stored: true, StoredBytes: 10}, start)
		refused(t, g, c, state, start, wire.StorageQuotaExceeded, plans.LimitStorage)
	})
}
