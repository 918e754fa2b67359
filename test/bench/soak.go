package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/wire"
)

const (
	soakTenants   = 1000
	soakInFlight  = 64  // pushes, over all tenants
	soakLoad      = 0.7 // of the peak rate
	soakIntervals = 180 // at most; none is shorter than a second
)

// soak runs a steady load through the TLS gateway of a new system, with a snapshot held for the middle third.
func (w *world) soak() group {
	var summary string
	measure := func(ctx context.Context, d time.Duration) (sample, error) {
		if d < 3*time.Second {
			return sample{}, errors.New("-time must be at least 3s")
		}
		data := filepath.Join(filepath.Dir(w.data), fresh("soak"))
		up, err := launch.Up(ctx, w.bin, data, nil)
		if err != nil {
			return sample{}, err
		}
		defer up.Kill()
		system, err := newWorld(ctx, up, w.bin, data)
		if err != nil {
			return sample{}, err
		}
		system.profileTo = w.profileTo
		r := &soakRun{w: system, length: d, offered: w.soakRate}
		s, err := r.run(ctx)
		system.close()
		if err == nil {
			summary = r.summary()
			fmt.Fprintln(os.Stderr, summary)
		}
		if w.plotTo != "" && len(r.points) > 0 { // the plot of a failed run helps to explain it
			err = errors.Join(err, os.WriteFile(w.plotTo, soakPlot(r.points, d), 0o644))
		}
		return s, errors.Join(err, up.Stop(ctx))
	}
	return group{
		name: "soak", alone: true, optional: true, about: func() string { return summary },
		cases: []kase{{"soak", fmt.Sprintf("push 1, pop and ack over TLS, %d tenants", soakTenants), measure}},
	}
}

type soakRun struct {
	w       *world
	length  time.Duration
	tenants []*soakTenant
	askNext bool // acks ask for the next batch

	peak    float64 // messages per second
	offered float64 // messages per second
	points  []soakPoint
	removed int64 // messages, by retention

	pushed, verified, redelivered, rejectedAcks, retries atomic.Int64

	mu        sync.Mutex
	latencies []time.Duration // of the current interval
}

func (r *soakRun) run(ctx context.Context) (s sample, err error) {
	if err := r.createTenants(ctx, soakTenants); err != nil {
		return s, err
	}
	return r.whileConsuming(ctx, func(ctx context.Context) (sample, error) {
		if err := r.measurePeak(ctx); err != nil {
			return sample{}, err
		}
		r.offered = cmp.Or(r.offered, soakLoad*r.peak)
		return r.sustain(ctx)
	})
}

// whileConsuming calls measure while every tenant's consumer runs.
func (r *soakRun) whileConsuming(ctx context.Context, measure func(context.Context) (sample, error)) (s sample, err error) {
	g, ctx := errgroup.WithContext(ctx)
	consuming, stopConsumers := context.WithCancel(ctx)
	defer stopConsumers()
	for _, t := range r.tenants {
		defer t.producer.close()
		g.Go(func() error {
			if err := t.consume(consuming, r); !errors.Is(err, context.Canceled) {
				return err
			}
			return nil
		})
	}
	g.Go(func() (err error) {
		defer stopConsumers()
		s, err = measure(ctx)
		return err
	})
	err = g.Wait()
	return s, err
}

// createTenants gives each tenant a key and a queue with retention, on a plan without limits.
func (r *soakRun) createTenants(ctx context.Context, n int64) error {
	if err := files(8 * soakTenants); err != nil {
		return err
	}
	if _, err := r.w.db.Exec(ctx, "SELECT queengate.create_plan('soak', 'Soak')"); err != nil {
		return err
	}
	c := r.w.up.Credentials
	operator := retryingConn{target: r.withKey(c.OperatorKey), retries: &r.retries}
	defer operator.close()
	options := fmt.Sprintf(`{"leaseTime":30,"dedupWindowSeconds":900,"retentionEnabled":true,"completedRetentionSeconds":%.0f}`,
		max(1, r.length.Seconds()/30))
	for i := range n {
		body, err := operator.do(ctx, operator.target.post(wire.AdminPrefix+"/bootstrap",
			fmt.Appendf(nil, `{"tenant_slug":"soak-%d","plan":"soak","cell":"local"}`, i)))
		if err != nil {
			return fmt.Errorf("create tenant: %w", err)
		}
		var created wire.Bootstrapped
		if err := json.Unmarshal(body, &created); err != nil {
			return err
		}
		conn := retryingConn{target: r.withKey(*created.APIKey), retries: &r.retries}
		r.tenants = append(r.tenants, &soakTenant{
			producer: conn, consumer: conn, request: conn.target.pushRequest(soakQueue, 1), ledger: soakLedger{tenant: i},
		})
	}
	for _, t := range r.tenants {
		if err := t.producer.target.configure(soakQueue, options); err != nil {
			return err
		}
	}
	return nil
}

func (r *soakRun) withKey(key string) *target {
	t := *r.w.gatewayTLS
	t.head = "Host: " + t.addr + "\r\nAuthorization: Bearer " + key + "\r\n"
	return &t
}

// measurePeak runs the load unpaced, twice: the first run opens connections, creates partitions and lasts until
// retention begins. The second is long enough to include the work that is done once a minute.
func (r *soakRun) measurePeak(ctx context.Context) error {
	for range 2 {
		before, window := r.verified.Load(), r.w.open()
		if err := r.produce(ctx, window.began, min(r.length/3, time.Minute), 0); err != nil {
			return err
		}
		r.peak = window.close(r.verified.Load() - before).rate
	}
	fmt.Fprintf(os.Stderr, "soak: peak %.0f messages/s\n", r.peak)
	return nil
}

func (r *soakRun) sustain(ctx context.Context) (sample, error) {
	r.takeLatencies()
	before, window := r.verified.Load(), r.w.open()
	period := time.Duration(soakTenants / r.offered * float64(time.Second))
	g, running := errgroup.WithContext(ctx)
	g.Go(func() error { return r.produce(running, window.began, r.length, period) })
	g.Go(r.w.profile(r.w.up.Credentials.OpsURL, min(r.length, 20*time.Second)))
	g.Go(func() error { return r.holdSnapshot(running, window.began) })
	g.Go(func() error { return r.observe(running, window.began) })
	if err := g.Wait(); err != nil {
		return sample{}, err
	}
	s := window.close(r.verified.Load() - before)
	return s, r.w.db.QueryRow(ctx, "SELECT sum(log_start)::bigint FROM queen.log_partitions").Scan(&r.removed)
}

// produce pushes one message per tenant and period (0: unpaced) for d, then waits until all are verified.
// A paced message's latency counts from when it was due.
func (r *soakRun) produce(ctx context.Context, start time.Time, d, period time.Duration) error {
	end, slots := start.Add(d), make(chan struct{}, soakInFlight)
	g, pushing := errgroup.WithContext(ctx)
	for i, t := range r.tenants {
		g.Go(func() error {
			for due := start.Add(period * time.Duration(i) / time.Duration(len(r.tenants))); due.Before(end) && time.Now().Before(end); due = due.Add(period) {
				if err := sleepUntil(pushing, due); err != nil {
					return err
				}
				slots <- struct{}{}
				err := t.push(pushing, due)
				<-slots
				if err != nil {
					return fmt.Errorf("push: %w", err)
				}
				r.pushed.Add(1)
			}
			return nil
		})
	}
	err := g.Wait()
	for deadline := time.Now().Add(patience); err == nil && r.verified.Load() != r.pushed.Load(); {
		if time.Now().After(deadline) {
			return fmt.Errorf("%d of %d messages arrived", r.verified.Load(), r.pushed.Load())
		}
		err = sleepUntil(ctx, time.Now().Add(10*time.Millisecond))
	}
	return err
}

// holdSnapshot blocks vacuum for the middle third of the run, as pg_dump would.
func (r *soakRun) holdSnapshot(ctx context.Context, start time.Time) error {
	if err := sleepUntil(ctx, start.Add(r.length/3)); err != nil {
		return err
	}
	db, err := r.openSnapshot(ctx)
	if err != nil {
		return err
	}
	defer db.Close(ctx)
	if err := sleepUntil(ctx, start.Add(2*r.length/3)); err != nil {
		return err
	}
	_, err = db.Exec(ctx, "COMMIT") // fails if the session, and so the snapshot, ended early
	return err
}

// openSnapshot returns a session that holds a snapshot until it ends.
func (r *soakRun) openSnapshot(ctx context.Context) (*pgx.Conn, error) {
	db, err := pgx.Connect(ctx, r.w.up.Credentials.PostgresDSN)
	if err != nil {
		return nil, err
	}
	if _, err := db.Exec(ctx, `BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
		SET LOCAL idle_in_transaction_session_timeout = 0; SELECT count(*) FROM queen.log_partitions`); err != nil {
		return nil, errors.Join(err, db.Close(ctx))
	}
	return db, nil
}

// observe records one point per interval.
func (r *soakRun) observe(ctx context.Context, start time.Time) error {
	n, window := min(soakIntervals, r.length/time.Second/3*3), r.w.open()
	lastTicks, err := readCPUTicks()
	if err != nil {
		return err
	}
	for i := range n {
		p := soakPoint{at: r.length * (i + 1) / n}
		if err := sleepUntil(ctx, start.Add(p.at)); err != nil {
			return err
		}
		latencies := r.takeLatencies()
		s := window.close(int64(len(latencies)))
		window = r.w.open()
		_, p99 := percentiles(latencies)
		resident, err := residentBytes(r.w.up.PID())
		if err != nil {
			return err
		}
		var size float64
		if err := r.w.db.QueryRow(ctx, "SELECT pg_database_size(current_database())::float8").Scan(&size); err != nil {
			return err
		}
		ticks, err := readCPUTicks()
		if err != nil {
			return err
		}
		p.values = [...]float64{
			s.rate, ms(p99), resident / 1e6, size / 1e6,
			float64(s.ours.Microseconds()), float64(s.postgres.Microseconds()), 100 * ticks.stolenSince(lastTicks),
		}
		r.points, lastTicks = append(r.points, p), ticks
		fmt.Fprintln(os.Stderr, "soak:", p)
	}
	return nil
}

// record counts messages that were verified and acknowledged just now.
func (r *soakRun) record(due []time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, at := range due {
		r.latencies = append(r.latencies, time.Since(at))
	}
	r.verified.Add(int64(len(due)))
}

func (r *soakRun) takeLatencies() (taken []time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	taken, r.latencies = r.latencies, nil
	return taken
}
