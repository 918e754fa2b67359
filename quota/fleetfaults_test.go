package quota

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/redispipe"
	"github.com/queengate/queengate/wire"
)

// value reads a counter or gauge.
func value(t *testing.T, m prometheus.Metric) float64 {
	t.Helper()
	var out dto.Metric
	if err := m.Write(&out); err != nil {
		t.Fatal(err)
	}
	return out.GetCounter().GetValue() + out.GetGauge().GetValue()
}

// A legal batch above the gateway's part of the burst is saved up for: it waits for no longer than the part takes to grow,
// and whoever comes next waits for the part's next tokens.
func TestBatchAboveTheDegradedShareAccumulatesTokens(t *testing.T) {
	t.Parallel()
	w := newFleetWorld(t, redistest.Options(t), false)
	w.size = 4
	g := w.limiter(nil)
	g.fleet().pipe.Fail(redispipe.ErrUnavailable)
	c := clusterWith(messageRate(40, 80)) // a part is 10 a second, 20 at once
	refused(t, g, c, push(81), start, wire.BatchExceedsBurst, plans.LimitMessages)
	now := start
	for _, batch := range []int{50, 80, 80} {
		err := refused(t, g, c, push(batch), now, wire.RateLimited, plans.LimitMessages)
		want := time.Duration(batch) * time.Second / 10
		if now.Equal(start) {
			want -= 2 * time.Second // the part was full
		}
		if err.RetryAfter != want {
			t.Fatalf("a batch of %d is told to wait %v, want %v", batch, err.RetryAfter, want)
		}
		if used, most := err.Limit.Used, err.Limit.Limit; used < 0 || used > most {
			t.Errorf("%v of %v are used", used, most)
		}
		refused(t, g, c, push(batch), now.Add(want-time.Microsecond), wire.RateLimited, plans.LimitMessages)
		now = now.Add(want)
		admit(t, g, c, push(batch), now)
	}
	err := refused(t, g, c, push(1), now, wire.RateLimited, plans.LimitMessages)
	if err.RetryAfter != 100*time.Millisecond {
		t.Errorf("the next one is told to wait %v, want 100ms", err.RetryAfter)
	}
}

// What was saved up for a batch ends with the absence.
func TestSavedUpTokensEndWithTheOutage(t *testing.T) {
	t.Parallel()
	w := newFleetWorld(t, redistest.Options(t), false)
	w.size = 4
	g := w.limiter(nil)
	g.fleet().pipe.Fail(redispipe.ErrUnavailable)
	c := clusterWith(messageRate(40, 80))
	limit := func(n int, now time.Time) float64 {
		t.Helper()
		a, report, err := g.Admit(c, push(n), now)
		if err != nil {
			t.Fatal(err)
		}
		g.Refund(a, now)
		return report.Limit
	}
	refused(t, g, c, push(50), start, wire.RateLimited, plans.LimitMessages)
	now := start.Add(time.Minute)
	if got := limit(50, now); got != 50 {
		t.Fatalf("the part holds %v, want 50", got)
	}
	g.fleet().beat(now)
	if got := limit(1, now); got != 80 {
		t.Fatalf("the bucket holds %v, want 80", got)
	}
	heard(g)
	g.fleet().pipe.Fail(redispipe.ErrUnavailable)
	now = now.Add(time.Minute)
	if got := limit(1, now); got != 20 {
		t.Fatalf("the next absence begins with a part of %v, want 20", got)
	}
	err := refused(t, g, c, push(50), now, wire.RateLimited, plans.LimitMessages)
	if want := 3 * time.Second; err.RetryAfter != want {
		t.Errorf("a batch of 50 is told to wait %v, want %v", err.RetryAfter, want)
	}
}

// From the beginning of an absence gateways that decide alone admit together what the bucket held and what the rate
// yields, also of batches that are more than their parts: none passes because its gateway does not know of the others.
func TestBatchesAboveTheDegradedShareStayWithinThePlan(t *testing.T) {
	eachFleet(t, true, func(t *testing.T, r *fleetRun) {
		const rate, burst = 40, 80
		r.cluster = clusterWith(messageRate(rate, burst))
		for _, g := range r.limiters {
			g.Refund(admit(t, g, r.cluster, push(1), start), start)
			heard(g)
		}
		r.server.Kill()
		admitted, turns := 0, make([]time.Time, len(r.limiters))
		for now := start; now.Before(start.Add(time.Minute)); now = now.Add(stepOfRun) {
			for i, g := range r.limiters {
				if now.Before(turns[i]) {
					continue
				}
				n := burst / 2
				if i%2 == 0 {
					n = burst
				}
				_, _, err := g.Admit(r.cluster, push(n), now)
				switch {
				case err == nil:
					admitted += n
				case err.Code != wire.RateLimited:
					t.Fatal(err)
				default:
					turns[i] = now.Add(err.RetryAfter)
				}
				if most := burst + now.Sub(start).Seconds()*rate; float64(admitted) > most {
					t.Fatalf("after %v %d messages were admitted, want %.1f at most", now.Sub(start), admitted, most)
				}
			}
		}
		if all := float64(burst + 60*rate); float64(admitted) < 0.7*all {
			t.Errorf("%d messages were admitted, want 70 %% of %.0f", admitted, all)
		}
	})
}
