package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// backgroundPaths are the work that the servers do by themselves.
func (w *world) backgroundPaths() []pathRow {
	return []pathRow{
		{
			name: "move", feature: "Moving a cluster", via: "Admin API",
			input: "%d MB in 1,000 partitions", yardstick: "pg_dump piped to pg_restore",
			small: sizeRange{20, 40}, large: sizeRange{200, 300}, run: w.moveAgainstDump,
		},
		{
			name: "schedule-ticks", feature: "Schedules that fire at once", via: "Gateway",
			input: "%d schedules", yardstick: "As many single pushes of 16 producers",
			small: sizeRange{500, 1000}, large: sizeRange{5000, 10_000}, run: w.fireSchedules,
		},
	}
}

func (w *world) moveAgainstDump(ctx context.Context, megabytes int) (costs pathCosts, err error) {
	m := &moving{world: w, name: strings.ToLower(fresh("move")), partitions: 1000}
	defer func() { err = errors.Join(err, m.close(context.WithoutCancel(ctx))) }()
	if err := m.open(ctx, megabytes*1e6/payloadBytes); err != nil {
		return costs, err
	}
	dump, err := m.dumpAndRestore(ctx)
	if err != nil {
		return costs, err
	}
	moved, _, _, err := m.move(ctx, "target")
	return pathCosts{moved.Seconds(), dump.Seconds(), "s"}, err
}

func (w *world) fireSchedules(ctx context.Context, count int) (costs pathCosts, err error) {
	slug := fresh("cron")
	tenant, err := w.addScheduleTenant(ctx, slug, count)
	defer func() { err = errors.Join(err, w.deleteSchedules(ctx, slug)) }()
	if err != nil {
		return costs, err
	}
	pushes, err := tenant.gateway.push("ticks", production{producers: 16, batch: 1, lanes: 100})(ctx, time.Second)
	if err != nil {
		return costs, err
	}
	if err := w.makeSchedulesDue(ctx, slug); err != nil {
		return costs, err
	}
	measured, err := w.serverCPU(count, func() error {
		for deadline := time.Now().Add(5 * time.Minute); time.Now().Before(deadline); time.Sleep(200 * time.Millisecond) {
			if pushed, err := w.pushedTicks(ctx, slug); err != nil || pushed == count {
				return err
			}
		}
		return fmt.Errorf("%d schedules did not fire in five minutes", count)
	})
	return cpuCosts(measured, pushes.ours+pushes.postgres, "message"), err
}
