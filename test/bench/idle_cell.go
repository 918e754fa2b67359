package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/queengate/queengate/internal/testkit/launch"
)

const (
	idleTenants     = 10_000
	idlePollTimeout = 30 * time.Second
	idleCellSettle  = 4 * time.Minute  // for the polls to start, and the set-up's statistics and usage to be saved
	idleCellWindow  = 30 * time.Minute // at least; the time between saves of idle tenants' demand
)

// idleCell measures what tenants cost who have consumed their only message and keep one poll parked.
func (w *world) idleCell() group {
	measure := func(ctx context.Context, d time.Duration) (sample, error) {
		return w.withIdleTenants(ctx, upWithDefaults, idleTenants, func(ctx context.Context, r *tenantLoad) (sample, error) {
			return r.measureIdle(ctx, max(d, idleCellWindow))
		})
	}
	return group{
		name: "idle-cell", alone: true, once: []string{"idle-tenants"},
		cases: []kase{{"idle-tenants", "10,000 tenants with one parked poll of 30 seconds each, through TLS", measure}},
	}
}

// withIdleTenants calls measure on a new system with n tenants, each of which gets one message and keeps polling.
func (w *world) withIdleTenants(
	ctx context.Context, start func(ctx context.Context, bin, data string) (*launch.Process, error), n int,
	measure func(context.Context, *tenantLoad) (sample, error),
) (s sample, err error) {
	system, err := w.startSystem(ctx, w.bin, start)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, system.stop()) }()
	r := newTenantLoad(system, 24*time.Hour)
	r.rampUp, r.pollTimeout = idlePollTimeout, idlePollTimeout
	if err := r.createTenants(ctx, n); err != nil {
		return s, err
	}
	if err := r.eachTenant(func(t *soakTenant) error {
		defer t.producer.close()
		return t.push(ctx, time.Now())
	}); err != nil {
		return s, err
	}
	return r.whileConsuming(ctx, func(ctx context.Context) (sample, error) { return measure(ctx, r) })
}

// measureIdle begins with a checkpoint, so that the WAL includes the full-page writes that follow one.
func (r *tenantLoad) measureIdle(ctx context.Context, d time.Duration) (s sample, err error) {
	if err := settle(ctx, idleCellSettle); err != nil {
		return s, err
	}
	if n := r.verified.Load(); n != idleTenants {
		return s, fmt.Errorf("%d of %d messages arrived", n, idleTenants)
	}
	var position string
	_, err = r.w.db.Exec(ctx, "SET LOCAL statement_timeout = 0; CHECKPOINT")
	if err := errors.Join(err, r.w.db.QueryRow(ctx, "SELECT pg_current_wal_insert_lsn()::text").Scan(&position)); err != nil {
		return s, err
	}
	retries, window := r.retries.Load(), r.w.open()
	finishProfile := r.w.profile(r.w.up.Credentials.OpsURL, time.Minute)
	if err := errors.Join(settle(ctx, d), finishProfile()); err != nil {
		return s, err
	}
	used := window.close(1)
	if failed := r.retries.Load() - retries; failed > 0 {
		return s, fmt.Errorf("%d polls failed", failed)
	}
	var wal float64
	resident, err := residentBytes(r.w.up.PID())
	err = errors.Join(err, r.w.db.QueryRow(ctx, "SELECT (pg_current_wal_insert_lsn() - $1::pg_lsn)::float8", position).Scan(&wal))
	return sample{figures: []figure{
		{name: "CPU of gateway and broker", unit: "cores", value: used.ours.Seconds() / d.Seconds()},
		{name: "CPU of PostgreSQL", unit: "cores", value: used.postgres.Seconds() / d.Seconds()},
		{name: "CPU of the load generator", unit: "cores", value: used.loader.Seconds() / d.Seconds()},
		{name: "WAL", unit: "GB a day", value: wal / 1e9 * 24 / d.Hours()},
		{name: "RSS of gateway and broker", unit: "MB", value: resident / 1e6},
	}}, err
}
