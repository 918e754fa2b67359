package demand

import (
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// workload is a minute of 30 pushes a second. Each group pops and acknowledges every message that is stored.
type workload struct {
	groups  int
	backlog int // older messages that the first group receives with each pop
}

// run sends the workload through a real limiter, records it as three gateways would, and returns the refusals.
func (l workload) run(w *world, limits values) (refused int64) {
	limiter, cluster := quota.NewLimiter(slog.New(slog.DiscardHandler)), w.cluster(limits)
	random := rand.New(rand.NewPCG(1, 2))
	send := func(gateway *Tracker, req quota.Request, delivered int, now time.Time) bool {
		req.Fingerprint = random.Uint64()
		admission, _, err := limiter.Admit(cluster, &req, now)
		if err != nil {
			gateway.Refused(&req, err.Limit, now)
			refused++
			return false
		}
		limiter.Settle(admission, quota.Outcome{Delivered: delivered}, now)
		gateway.Request(&req, "", now)
		if delivered > 0 {
			gateway.Delivered(delivered, now)
		}
		return true
	}
	waiting := make([]int, l.groups)
	for i := range 30 * 60 {
		now := start.Add(time.Duration(i) * time.Second / 30)
		req := push(1)
		req.PayloadBytes = 100_000
		stored := send(w.gateways[0], req, 0, now)
		for group := range waiting {
			if stored {
				waiting[group]++
			}
			delivered := waiting[group]
			if group == 0 {
				delivered += l.backlog
			}
			gateway := w.gateways[1+group] // no gateway sees all groups
			if delivered == 0 || !send(gateway, quota.Request{Cost: wire.CostDelivery}, delivered, now) {
				continue
			}
			gateway.Polled(fmt.Sprint("group", group), now)
			send(gateway, quota.Request{Cost: wire.CostSettle}, 0, now)
			waiting[group] = 0
		}
	}
	return refused
}

func TestAPreviewCountsTheDeliveriesOfThePushesThatPass(t *testing.T) {
	shared, end := newWorld(t), start.Add(time.Minute)
	before := values{"max_msgs_per_sec": 20}
	for groups := range 3 {
		w, l := shared.newCluster(t), workload{groups: groups}
		l.run(w, before)
		w.flush(end)
		for _, changed := range []values{{"max_msgs_per_sec": 10}, {}, {"max_msgs_per_sec": 40}, {"max_msgs_per_sec": 100}} {
			after := maps.Clone(before)
			maps.Copy(after, changed)
			change := Change{Before: w.cluster(before), After: w.cluster(after), Replay: AllLimits}
			impacts, err := w.recorder.Preview(t.Context(), []Change{change}, end)
			w.check(err)
			predicted := float64(append(impacts.Worse, impacts.Remaining...)[0].Refused)
			if refused := float64(l.run(new(world), after)); math.Abs(predicted-refused) > 0.05*refused {
				t.Errorf("%d groups, %v: predicted %v, refused %v", groups, after, predicted, refused)
			}
		}
	}
}

// Raising one of the two rates lets the pushes that it refused reach the other.
func TestAPreviewPassesRefusedPushesBetweenTheMessageAndByteRates(t *testing.T) {
	shared, end := newWorld(t), start.Add(time.Minute)
	for binding, limits := range map[string][2]values{
		plans.LimitBytes:    {{"max_msgs_per_sec": 10, "max_bytes_per_sec": 2e6}, {"max_msgs_per_sec": 100, "max_bytes_per_sec": 2e6}},
		plans.LimitMessages: {{"max_msgs_per_sec": 20, "max_bytes_per_sec": 1e6}, {"max_msgs_per_sec": 20, "max_bytes_per_sec": 1e7}},
	} {
		w, l := shared.newCluster(t), workload{}
		l.run(w, limits[0])
		w.flush(end)
		change := Change{Before: w.cluster(limits[0]), After: w.cluster(limits[1]), Replay: AllLimits}
		impacts, err := w.recorder.Preview(t.Context(), []Change{change}, end)
		w.check(err)
		var predicted float64
		for _, impact := range append(impacts.Worse, impacts.Remaining...) {
			if impact.Limit == binding {
				predicted = float64(impact.Refused)
			}
		}
		if refused := float64(l.run(new(world), limits[1])); refused == 0 || math.Abs(predicted-refused) > 0.05*refused {
			t.Errorf("%s: predicted %v, refused %v", binding, predicted, refused)
		}
	}
}

func TestAPreviewCountsOnlyAQuotasOwnRefusals(t *testing.T) {
	w := newWorld(t)
	req := quota.Request{Cost: wire.CostMessages, Messages: 1, PayloadBytes: 100}
	w.send(157, req, start)
	for range 10 {
		w.gateways[0].Refused(&req, &wire.Limit{Name: plans.LimitStorage, Limit: 5000}, start)
	}
	w.flush(start)
	for _, c := range []struct {
		before, after float64
		want          [2]int64
	}{
		{5000, 5000, [2]int64{10, 10}},
		{5000, 5300, [2]int64{10, 7}},
		{5000, 9000, [2]int64{10, 0}},
		{5300, 9000, [2]int64{7, 0}}, // it has been raised since
		{5000, 4000, [2]int64{10, 167}},
	} {
		before, after := w.cluster(values{"max_retained_bytes": c.before}), w.cluster(values{"max_retained_bytes": c.after})
		change := Change{before, after, map[string]int64{plans.LimitStorage: 5000}, AllLimits}
		impacts, err := w.recorder.Preview(t.Context(), []Change{change}, start)
		w.check(err)
		if i := append(impacts.Worse, impacts.Remaining...)[0]; [2]int64{i.RefusedBefore, i.Refused} != c.want {
			t.Errorf("%v to %v: got %+v, want %v", c.before, c.after, i, c.want)
		}
	}
}
