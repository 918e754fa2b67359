package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/controlplane/demand"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

const previewClusters = 1000

// preview measures a plan preview on a system of its own. Every cluster pushes, pops and acks in every second of a day.
func (w *world) preview() group {
	with := func(ctx context.Context, f func(launch.Credentials) error) error {
		up, err := launch.Up(ctx, w.bin, filepath.Join(filepath.Dir(w.data), "preview"), nil)
		if err != nil {
			return err
		}
		defer up.Kill()
		return errors.Join(f(up.Credentials), up.Stop(ctx))
	}
	filled := false
	measure := func(ctx context.Context, _ time.Duration) (out sample, _ error) {
		if !filled {
			if err := with(ctx, func(c launch.Credentials) error { return fillDemand(ctx, c.PostgresDSN) }); err != nil {
				return out, err
			}
			filled = true
		}
		err := with(ctx, func(c launch.Credentials) error {
			cold, err := timePreview(ctx, c)
			if err != nil {
				return err
			}
			took, err := timePreview(ctx, c)
			out.figures = []figure{
				{"preview of two rates, a size and a count", "ms", ms(took), 5000, 5000},
				{"the same, right after PostgreSQL starts", "ms", ms(cold), 0, 0},
			}
			return err
		})
		return out, err
	}
	return group{
		name: "preview", alone: true,
		cases: []kase{
			{"plan-preview", fmt.Sprintf("%d clusters, active in every second of 24 hours, all affected", previewClusters), measure},
			{"limit-history", fmt.Sprintf("one such cluster; the noise is %d constant readers of its history", historyReaders), w.limitHistory},
		},
	}
}

func timePreview(ctx context.Context, c launch.Credentials) (time.Duration, error) {
	api, err := control.New(control.Options{URL: c.GatewayURL, Key: c.OperatorKey})
	if err != nil {
		return 0, err
	}
	start := time.Now()
	p, err := api.PreviewPlan(ctx, "pro", wire.PlanPatch{Limits: wire.Limits{
		"max_req_per_sec": new(20.0), "req_burst": new(20.0), "max_msgs_per_sec": new(60.0), "msgs_burst": new(100.0),
		"max_batch_items": new(8.0), "max_queues": new(10.0),
	}})
	if err == nil && (len(p.Items) != 3*previewClusters || len(p.Warnings) > 0) {
		err = fmt.Errorf("got %d items and warnings %q, want three items per cluster", len(p.Items), p.Warnings)
	}
	return time.Since(start), err
}

// fillDemand records a day of one cluster, and copies it to the others.
func fillDemand(ctx context.Context, dsn string) error {
	db, err := pgxpool.New(ctx, dsn)
	if err != nil {
		return err
	}
	defer db.Close()
	var model uuid.UUID
	if err := db.QueryRow(ctx, "SELECT id FROM queengate.clusters").Scan(&model); err != nil {
		return err
	}
	if err := recordDay(ctx, demand.NewRecorder(db), model); err != nil {
		return err
	}
	_, err = db.Exec(ctx, fmt.Sprintf(`SELECT queengate.assign_plan(id, 'free') FROM queengate.clusters;
		SELECT queengate.bootstrap_tenant('t' || n, NULL, 't' || n, 'pro', 'local', 't' || n || '@example.com') FROM generate_series(1, %d) n;
		INSERT INTO queengate.demand (cluster_id, hour, req, msgs, delivery, sizes)
		SELECT c.id, hour, req, msgs, delivery, sizes FROM queengate.demand d, queengate.clusters c WHERE c.plan_code = 'pro' ORDER BY hour, d.id`, previewClusters))
	if err == nil {
		_, err = db.Exec(ctx, "VACUUM ANALYZE")
	}
	return err
}

// recordDay spreads random traffic over three gateways. As in production, the last three minutes are not yet compacted.
func recordDay(ctx context.Context, r *demand.Recorder, cluster uuid.UUID) (err error) {
	gateways := []*demand.Tracker{r.Track(cluster), r.Track(cluster), r.Track(cluster)}
	random, now := rand.New(rand.NewPCG(1, 2)), time.Now().Truncate(time.Second)
	const uncompacted = 3 * time.Minute
	for ago := demand.Window; ago >= 0 && err == nil; ago -= time.Second {
		for range 1 + random.IntN(10) {
			g, at := gateways[random.IntN(3)], now.Add(time.Duration(random.IntN(1e9))-ago)
			n, size := 1+random.IntN(9), 100+random.Int64N(900)
			g.Request(&quota.Request{Cost: wire.CostMessages, Messages: n, LargestItem: size, BodyBytes: size * int64(n)}, "", at)
			g.Request(&quota.Request{Cost: wire.CostDelivery}, "", at)
			g.Polled("workers", at)
			g.Delivered(n, at)
			g.Request(&quota.Request{Cost: wire.CostSettle}, "", at)
		}
		if ago <= uncompacted && ago%demand.FlushInterval == 0 {
			err = r.Flush(ctx, now)
		}
		if ago == uncompacted && err == nil {
			err = r.Compact(ctx, now)
		}
	}
	return err
}
