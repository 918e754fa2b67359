//go:build long && !race

package demand

import (
	"log/slog"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

func TestPredictionMatchesEnforcement(t *testing.T) {
	shared := newWorld(t)
	const delivered = 5 // by each pop
	pop, ack := quota.Request{Cost: wire.CostDelivery}, quota.Request{Cost: wire.CostSettle}
	sized := func(n int64) quota.Request {
		return quota.Request{Cost: wire.CostMessages, Messages: 1, LargestItem: n, BodyBytes: n}
	}
	// Each gives the seconds before request i. They average 30 to 50 requests per second.
	patterns := map[string]func(r *rand.Rand, i int) float64{
		"steady": func(*rand.Rand, int) float64 { return 0.02 },
		"random": func(r *rand.Rand, _ int) float64 { return r.ExpFloat64() / 50 },
		"bursts": func(r *rand.Rand, i int) float64 {
			if i%150 == 0 {
				return 1 + 8*r.Float64()
			}
			return 0.001
		},
	}
	for name, c := range map[string]struct {
		limits    values
		mix       []quota.Request
		tolerance float64
	}{
		"ample":             {values{"max_req_per_sec": 200}, []quota.Request{push(1)}, 0},
		"blocked":           {values{"max_req_per_sec": 0}, []quota.Request{push(1), ack}, 0},
		"requests":          {values{"max_req_per_sec": 20}, []quota.Request{push(1)}, .05},
		"fractional rate":   {values{"max_req_per_sec": .5, "req_burst": 3}, []quota.Request{push(1)}, .05},
		"acks overdraw":     {values{"max_req_per_sec": 20}, []quota.Request{push(1), ack}, .05},
		"messages":          {values{"max_msgs_per_sec": 200}, []quota.Request{push(10)}, .05},
		"shared deliveries": {values{"max_msgs_per_sec": 150}, []quota.Request{push(5), pop}, .05},
		"shared backlog":    {values{"max_msgs_per_sec": 100}, []quota.Request{push(5), pop, pop}, .05},
		"delivery rate":     {values{"max_delivery_per_sec": 100}, []quota.Request{pop}, .05},
		"mixed batches":     {values{"max_msgs_per_sec": 200}, []quota.Request{push(5), push(10), push(15)}, .3},
		"above the burst":   {values{"max_msgs_per_sec": 1e6, "msgs_burst": 100}, []quota.Request{push(1), push(1), push(101)}, 0},
		"KV reads":          {values{"kv_reads_per_sec": 40}, []quota.Request{{Cost: wire.CostRequest, KVReads: 2}}, .05},
		"KV writes":         {values{"kv_writes_per_sec": 40}, []quota.Request{{Cost: wire.CostRequest, KVWrites: 2}}, .05},
		"batch":             {values{"max_batch_items": 10}, []quota.Request{push(10), push(11)}, 0},
		"payload":           {values{"max_payload_bytes": 1 << 20}, []quota.Request{sized(1 << 20), sized(1<<20 + 1)}, 0},
		"body at the limit": {values{"max_body_bytes": 1000}, []quota.Request{sized(999), sized(1000)}, 0},
		"retention":         {values{"max_retention_seconds": 86400}, []quota.Request{{Cost: wire.CostConfigure, Retention: 86401}, ack}, 0},
	} {
		for pattern, gap := range patterns {
			t.Run(name+"/"+pattern, func(t *testing.T) {
				w, r, now := shared.newCluster(t), rand.New(rand.NewPCG(1, 2)), start
				limiter, cluster, refused := quota.NewLimiter(slog.New(slog.DiscardHandler)), w.cluster(c.limits), 0.0
				for i := range 7500 {
					now = now.Add(time.Duration(gap(r, i) * float64(time.Second)))
					ask, gateway := c.mix[r.IntN(len(c.mix))], w.gateways[r.IntN(3)]
					if strings.HasPrefix(name, "shared") && ask.Messages > 0 {
						ask.Fingerprint = r.Uint64() // only a request in the waitlist opens the producers' share
					}
					var outcome quota.Outcome
					if gateway.Request(&ask, "", now); ask.Cost == wire.CostDelivery {
						outcome.Delivered = delivered
						gateway.Delivered(delivered, now)
					}
					if admission, _, err := limiter.Admit(cluster, &ask, now); err != nil {
						refused++
					} else {
						limiter.Settle(admission, outcome, now)
					}
				}
				predicted := float64(w.preview(nil, c.limits, now).Refused)
				if t.Logf("predicted %v, refused %v", predicted, refused); math.Abs(predicted-refused) > c.tolerance*refused {
					t.Errorf("the difference is above %v %%", 100*c.tolerance)
				}
			})
		}
	}
}
