package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func overdraft(messages int) *Ask {
	ask := push(messages)
	ask.Overdraft = true
	return ask
}

func TestOverdraft(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeSeeder) {
		c := clusterWith(limits(messageRate(10, 20), func(l *plans.Limits) { l.MaxBatchItems = new(int64(5)) }))
		_ = refused(t, g, c, overdraft(611), start, wire.BatchExceedsBurst, plans.LimitMessages)
		admit(t, g, c, overdraft(11), start)
		_ = refused(t, g, c, overdraft(610), start, wire.RateLimited, plans.LimitMessages) // less than half the burst is left
		later := start.Add(100 * time.Millisecond)
		admit(t, g, c, overdraft(610), later)
		_ = refused(t, g, c, push(1), later.Add(time.Minute), wire.RateLimited, plans.LimitMessages)
		admit(t, g, c, push(1), later.Add(time.Minute+100*time.Millisecond))
	})
}

func TestGatewaysShareAnOverdraft(t *testing.T) {
	t.Parallel()
	a, b, _ := pairOfGates(t)
	c := clusterWith(messageRate(10, 20))
	admit(t, a, c, overdraft(320), start)
	if err := refused(t, b, c, overdraft(10), start, wire.RateLimited, plans.LimitMessages); err.RetryAfter != 31*time.Second {
		t.Errorf("the other gateway asks for a wait of %v, want 31s", err.RetryAfter)
	}
}

func TestFirstPartNeedsRoomForItsWholeBatch(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeSeeder) {
		c := clusterWith(limits(func(l *plans.Limits) { l.MonthlyMessages, l.MaxRetainedBytes = new(int64(100)), new(int64(1000)) }))
		if err := g.EnsureSeeded(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		first := func(laterMessages int, laterBytes int64) *Ask {
			ask := overdraft(10) // of 30 bytes
			ask.LaterMessages, ask.LaterBytes = laterMessages, laterBytes
			return ask
		}
		_ = refused(t, g, c, first(91, 970), start, wire.QuotaExceeded, plans.LimitMonth)
		_ = refused(t, g, c, first(90, 971), start, wire.StorageQuotaExceeded, plans.LimitStorage)
		admit(t, g, c, first(90, 970), start)
		admit(t, g, c, overdraft(90), start)
	})
}

func TestPrepaidMessagesCountForTheMonthButNotForTheRate(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeSeeder) {
		c := clusterWith(limits(messageRate(10, 20), func(l *plans.Limits) { l.MonthlyMessages = new(int64(1000)) }))
		if err := g.EnsureSeeded(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		ask := overdraft(1000)
		ask.Prepaid = 389
		_ = refused(t, g, c, ask, start, wire.BatchExceedsBurst, plans.LimitMessages)
		ask.Prepaid = 390
		admit(t, g, c, ask, start)
		_ = refused(t, g, c, push(1), start.Add(time.Minute), wire.QuotaExceeded, plans.LimitMonth)
	})
}
