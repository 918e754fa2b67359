//go:build system

package demand

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
)

func TestAPreviewOfASuggestionRefusesNothing(t *testing.T) {
	shared, r := newWorld(t), rand.New(rand.NewPCG(1, 2))
	now, suggestions := start.Add(Window), 0
	for range 8 {
		w := shared.newCluster(t)
		w.sendRandom(r)
		w.flush(now)
		for _, d := range definitions {
			if d.Burst == "" {
				continue
			}
			limits := values{d.Column: r.ExpFloat64() * 50, d.Burst: float64(int(1) << r.IntN(9)), "max_delay_ms": float64(r.IntN(2) * 3000)}
			if d.Name == plans.LimitMessages && r.IntN(2) == 0 {
				limits["max_delivery_per_sec"] = maxRate
			}
			refused := func(perSecond, burst float64) int64 {
				changed := maps.Clone(limits)
				changed[d.Column], changed[d.Burst] = perSecond, burst
				return w.preview(nil, changed, now).Refused
			}
			h := w.history(HistoryQuery{Cluster: w.cluster(limits), Limit: d.Name, Window: Window, Step: 5 * time.Minute}, now)
			if today := refused(*h.Allowed, *h.Burst); (today > 0) != (h.Suggested != nil) {
				t.Errorf("%s: got %s, although today's values refuse %d", d.Name, describeValues(h), today)
			}
			s := h.Suggested
			if s == nil {
				continue
			}
			suggestions++
			if refused(s.Rate, *s.Burst) > 0 || s.Rate < *h.Allowed || *s.Burst < *h.Burst {
				t.Errorf("%s: %s refuses requests or lowers a value", d.Name, describeValues(h))
			}
			lower := roundValues[max(0, slices.Index(roundValues, s.Rate)-1)]
			if lower < s.Rate && lower >= *h.Allowed && refused(lower*usableRate, max(2*lower, *h.Burst)) == 0 {
				t.Errorf("%s: got %s, but %v suffices", d.Name, describeValues(h), lower)
			}
		}
	}
	if suggestions < 10 {
		t.Errorf("only %d cases had a suggestion", suggestions)
	}
}
