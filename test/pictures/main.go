// Command pictures fills a cluster's demand for the README's picture, which would otherwise take an hour. It runs a producer and
// a consumer through the limiter on a simulated clock, and records them as a gateway does.
package main

import (
	"context"
	"flag"
	"log"
	"log/slog"
	"math"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/demand"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

const batch = 5 // messages per push

func main() {
	dsn := flag.String("dsn", "", "the control database")
	slug := flag.String("cluster", "", "the cluster's slug")
	limit := flag.Float64("limit", 0, "its message rate")
	rate := flag.Float64("rate", 0, "the messages pushed per second at the end")
	until := flag.Int64("until", 0, "the end, in Unix milliseconds")
	flag.Parse()
	if err := fill(context.Background(), *dsn, *slug, *limit, *rate, time.UnixMilli(*until)); err != nil {
		log.Fatal(err)
	}
}

func fill(ctx context.Context, dsn, slug string, limit, rate float64, end time.Time) error {
	pool, err := pgxpool.New(ctx, dsn)
	if err != nil {
		return err
	}
	defer pool.Close()
	cluster := &plans.Cluster{Limits: plans.Merge(plans.Limits{}, plans.Overrides{"max_msgs_per_sec": &limit}, nil)}
	if err := pool.QueryRow(ctx, "SELECT id FROM queengate.clusters WHERE slug = $1", slug).Scan(&cluster.ID); err != nil {
		return err
	}
	recorder := demand.NewRecorder(pool)
	tracker := recorder.Track(cluster.ID)
	limiter := quota.NewLimiter(slog.New(slog.DiscardHandler))
	send := func(req quota.Request, delivered int, now time.Time) bool {
		admission, _, refusal := limiter.Admit(cluster, &req, now)
		if refusal != nil {
			tracker.Refused(&req, refusal.Limit, now)
			return false
		}
		limiter.Settle(admission, quota.Outcome{Delivered: delivered}, now)
		tracker.Request(&req, "", now)
		return true
	}

	random := rand.New(rand.NewPCG(1, 2))
	for now := end.Add(-time.Hour); now.Before(end); {
		if send(quota.Request{Cost: wire.CostMessages, Messages: batch}, 0, now) {
			send(quota.Request{Cost: wire.CostDelivery}, batch, now)
			tracker.Polled("workers", now)
			tracker.Delivered(batch, now)
			send(quota.Request{Cost: wire.CostSettle}, 0, now)
		}
		pause := batch / (rate * load(end.Sub(now).Minutes())) * (0.7 + 0.6*random.Float64())
		now = now.Add(time.Duration(pause * float64(time.Second)))
	}
	return recorder.Flush(ctx, end)
}

// load returns the fraction of the final rate at some minutes before the end: a steady load, and then a rise.
func load(minutesLeft float64) float64 {
	rise := 1 / (1 + math.Exp((minutesLeft-17)/3))
	waves := 0.04*math.Sin(minutesLeft/2.3) + 0.02*math.Sin(minutesLeft*1.7)
	return 0.38 + 0.62*rise + waves
}
