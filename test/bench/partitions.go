package main

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/wire"
)

const (
	// pollFor outlasts the reuse of a response, so that some poll finds it due.
	pollFor = 75 * time.Second
	// costFor spans several such reuses, so that the average depends little on one computed response.
	costFor = 3 * time.Minute
	// quietFor includes the garbage collection that the runtime forces every two minutes.
	quietFor = 2 * time.Minute
)

// polledRoutes are what a dashboard keeps asking for.
var polledRoutes = []struct{ name, path string }{
	{"overview", "/api/v1/resources/overview"},
	{"queue list", "/api/v1/resources/queues"},
	{"group list", "/api/v1/consumer-groups"},
}

// partitions measures what the partitions of one queue cost while nobody writes to them, and to list their messages.
func (w *world) partitions() group {
	idleCPU := func(s sample) float64 { return s.figures[len(s.figures)-1].value }
	return group{
		name: "partitions", alone: true,
		once: []string{"partitions-10k", "partitions-1m", "polling-100k", "list-messages-10k", "list-messages-100k"},
		cases: []kase{
			{"partitions-10k", "one queue with 10,000 partitions, each with a pending message", w.onNewSystem(10_000, (*world).largeQueue)},
			{"partitions-1m", "the same with 1,000,000 partitions", w.onNewSystem(1_000_000, (*world).largeQueue)},
			{"polling-100k", "100,000 such partitions, with one route polled at a time", w.onNewSystem(100_000, (*world).pollingCost)},
			{"list-messages-10k", "pages of 50 messages from 10,000 partitions with 10 segments each and a group", w.listMessages(10_000, 10)},
			{"list-messages-100k", "the same from 100,000 partitions with one segment each", w.listMessages(100_000, 1)},
		},
		comparisons: []comparison{{
			"idle CPU with 1,000,000 partitions / with 10,000",
			[]string{"partitions-1m", "partitions-10k"},
			func(s []sample) float64 { return idleCPU(s[0]) / idleCPU(s[1]) }, 0, 2,
		}},
	}
}

// onNewSystem runs measure on a system with default settings, whose memory and CPU time no other case has used. The system has
// a queue with that many partitions, and a group that is subscribed to its backlog.
func (w *world) onNewSystem(
	partitions int, measure func(*world, context.Context) ([]figure, error),
) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, _ time.Duration) (s sample, err error) {
		data := filepath.Join(filepath.Dir(w.data), fresh("partitions"))
		up, err := launch.Up(ctx, w.bin, data, nil)
		if err != nil {
			return s, err
		}
		defer up.Kill()
		system, err := newWorld(ctx, up, w.bin, data)
		if err != nil {
			return s, err
		}
		if err = system.fillLargeQueue(ctx, partitions); err == nil {
			s.figures, err = measure(system, ctx)
		}
		system.close()
		return s, errors.Join(err, up.Stop(ctx))
	}
}

func (w *world) fillLargeQueue(ctx context.Context, partitions int) error {
	const queue = "large"
	if err := w.gateway.fill(queue, partitions, partitions); err != nil {
		return err
	}
	return w.subscribe(ctx, queue, "readers", "all")
}

// pollingCost returns the CPU time of the whole system while each route in turn is polled, and while none is.
func (w *world) pollingCost(ctx context.Context) (figures []figure, _ error) {
	if err := errors.Join(w.awaitUpkeep(ctx), settle(ctx, reported)); err != nil {
		return nil, err
	}
	add := func(name string, target float64, work func() error) error {
		began := time.Now()
		cpu, err := w.serverCPU(1, work)
		figures = append(figures, figure{name, "cores", cpu.Seconds() / time.Since(began).Seconds(), 0, target})
		return err
	}
	// It comes first, so that any remaining upkeep is not counted as a route's cost.
	if err := add("no polling", 0, func() error { return settle(ctx, pollFor) }); err != nil {
		return nil, err
	}
	for _, r := range polledRoutes {
		err := add("polling the "+r.name, 0.05, func() error {
			_, _, err := w.gateway.pollEverySecond(ctx, r.path, costFor)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return figures, nil
}

// largeQueue polls the statistics, and then leaves the system alone.
func (w *world) largeQueue(ctx context.Context) ([]figure, error) {
	figures := make([]figure, 2*len(polledRoutes))
	err := workers(len(polledRoutes), func(i int) error {
		r := polledRoutes[i]
		first, slowest, err := w.gateway.pollEverySecond(ctx, r.path, pollFor)
		figures[2*i] = figure{r.name + ", first response", "s", first.Seconds(), 0, 0}
		figures[2*i+1] = figure{r.name + ", slowest later response", "s", slowest.Seconds(), 0, 1}
		return err
	})
	if err = errors.Join(err, w.awaitUpkeep(ctx), settle(ctx, reported)); err != nil {
		return nil, err
	}
	at := w.open()
	if err := settle(ctx, quietFor); err != nil {
		return nil, err
	}
	idle := at.close(int64(quietFor / time.Second))
	peak, err := peakResidentBytes(w.up.PID())
	return slices.Concat(figures, []figure{
		{"peak RSS of broker and gateway", "MB", peak / 1e6, 0, 600},
		{"idle CPU of broker, gateway and PostgreSQL", "ms/s", ms(idle.ours + idle.postgres), 0, 0},
	}), err
}

// awaitUpkeep waits for the work that a load leaves behind: its last backlog sample, and autovacuum.
func (w *world) awaitUpkeep(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for {
		var done bool
		err := w.db.QueryRow(ctx, `SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'autovacuum worker')
			AND coalesce((SELECT max(bucket) FROM queen.backlog_history)
				> (SELECT max(bucket) FROM queen.queue_metrics WHERE push_messages + pop_messages > 0), false)`).Scan(&done)
		if err != nil || done {
			return err
		}
		if err := settle(ctx, time.Second); err != nil {
			return err
		}
	}
}

// pollEverySecond returns how long the first response took, and the slowest of those in the period after it.
func (t *target) pollEverySecond(ctx context.Context, path string, period time.Duration) (first, slowest time.Duration, err error) {
	c, err := t.dial()
	if err != nil {
		return 0, 0, err
	}
	defer c.Close()
	poll := func() (time.Duration, error) {
		began := time.Now()
		err := errors.Join(c.SetDeadline(began.Add(patience)), c.expect(200, path, t.get(path)))
		return time.Since(began), err
	}
	// The broker may refuse the first read as too slow; the time of the repeats then counts too.
	began := time.Now()
	for _, err = poll(); err != nil && strings.Contains(err.Error(), string(wire.BrokerOverloaded)) && time.Since(began) < patience; {
		_, err = poll()
	}
	first = time.Since(began)
	for end := time.Now().Add(period); err == nil && time.Now().Before(end); {
		var took time.Duration
		if err = settle(ctx, time.Second); err == nil {
			took, err = poll()
		}
		slowest = max(slowest, took)
	}
	return first, slowest, err
}
