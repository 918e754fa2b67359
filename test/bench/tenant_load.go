package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/wire"
)

const (
	pushesInFlight = 64 // over all tenants
	setUpWorkers   = 8
	dedupWindow    = 15 * time.Minute
)

// tenantLoad is the load of a hosted cell: many tenants, each with one queue, one producer and one long-polling consumer.
type tenantLoad struct {
	w         *world
	retention time.Duration // of completed messages
	unordered bool          // the queues are job queues
	tenants   []*soakTenant
	loadOptions

	pushed, verified, redelivered, rejectedAcks, retries atomic.Int64

	mu                sync.Mutex
	toDelivery, toAck []time.Duration // since the last takeLatencies
}

// loadOptions may change between two calls of whileConsuming.
type loadOptions struct {
	askNext      bool          // acks ask for the next batch
	onePartition bool          // a pop leases one partition instead of all
	changing     bool          // a further tenant creates a partition and configures a queue every second
	rampUp       time.Duration // over which the consumers start
	pollTimeout  time.Duration // 0: five seconds
}

func newTenantLoad(w *world, retention time.Duration) *tenantLoad {
	return &tenantLoad{w: w, retention: max(retention, time.Second)}
}

// plan names the tenants' plan and starts their slugs, so that one system can hold a load of each kind.
func (r *tenantLoad) plan() string {
	if r.unordered {
		return "jobs"
	}
	return "soak"
}

// createTenants gives each tenant a key and a queue with retention, on a plan without limits.
func (r *tenantLoad) createTenants(ctx context.Context, n int) error {
	if err := files(uint64(n) + 7*soakTenants); err != nil {
		return err
	}
	if _, err := r.w.db.Exec(ctx, "SELECT queengate.create_plan($1, 'Soak')", r.plan()); err != nil {
		return err
	}
	r.tenants = make([]*soakTenant, n)
	err := workers(setUpWorkers, func(worker int) (err error) {
		operator := retryingConn{target: r.withKey(r.w.up.Credentials.OperatorKey), retries: &r.retries}
		defer operator.close()
		for i := worker; i < n && err == nil; i += setUpWorkers {
			r.tenants[i], err = r.createTenant(ctx, &operator, i)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("create tenant: %w", err)
	}
	options := fmt.Sprintf(`{"leaseTime":30,"dedupWindowSeconds":%.0f,"retentionEnabled":true,"completedRetentionSeconds":%.0f,"unordered":%t}`,
		dedupWindow.Seconds(), r.retention.Seconds(), r.unordered)
	return r.eachTenant(func(t *soakTenant) error { return t.producer.target.configure(soakQueue, options) })
}

func (r *tenantLoad) createTenant(ctx context.Context, operator *retryingConn, i int) (*soakTenant, error) {
	body, err := operator.do(ctx, operator.target.post(wire.AdminPrefix+"/bootstrap",
		fmt.Appendf(nil, `{"tenant_slug":"%s-%d","plan":%[1]q,"cell":"local"}`, r.plan(), i)))
	if err != nil {
		return nil, err
	}
	var created wire.Bootstrapped
	if err := json.Unmarshal(body, &created); err != nil {
		return nil, err
	}
	conn := retryingConn{target: r.withKey(*created.APIKey), retries: &r.retries}
	ledger := soakLedger{tenant: int64(i)}
	if r.unordered {
		ledger.early = map[int64]bool{}
	}
	return &soakTenant{producer: conn, consumer: conn, request: conn.target.pushRequest(soakQueue, 1), ledger: ledger}, nil
}

func (r *tenantLoad) eachTenant(f func(*soakTenant) error) error {
	var g errgroup.Group
	g.SetLimit(setUpWorkers)
	for _, t := range r.tenants {
		g.Go(func() error { return f(t) })
	}
	return g.Wait()
}

func (r *tenantLoad) withKey(key string) *target {
	t := *r.w.gatewayTLS
	t.head = "Host: " + t.addr + "\r\nAuthorization: Bearer " + key + "\r\n"
	return &t
}

// whileConsuming calls measure while every tenant's consumer runs.
func (r *tenantLoad) whileConsuming(ctx context.Context, measure func(context.Context) (sample, error)) (s sample, err error) {
	g, ctx := errgroup.WithContext(ctx)
	consuming, stopConsumers := context.WithCancel(ctx)
	defer stopConsumers()
	untilMeasured := func(run func() error) {
		g.Go(func() error {
			if err := run(); !errors.Is(err, context.Canceled) {
				return err
			}
			return nil
		})
	}
	for i, t := range r.tenants {
		defer t.producer.close()
		untilMeasured(func() error {
			if err := settle(consuming, r.rampUp*time.Duration(i)/time.Duration(len(r.tenants))); err != nil {
				return err
			}
			return t.consume(consuming, r)
		})
	}
	if r.changing {
		untilMeasured(func() error { return r.keepChanging(consuming) })
	}
	g.Go(func() (err error) {
		defer stopConsumers()
		s, err = measure(ctx)
		return err
	})
	err = g.Wait()
	return s, err
}

// keepChanging creates a partition and configures a queue of the demo cluster every second, until ctx ends.
func (r *tenantLoad) keepChanging(ctx context.Context) error {
	gateway, queue := r.w.gatewayTLS, fresh("changing")
	c := retryingConn{target: gateway, retries: &r.retries}
	defer c.close()
	for n, due := 0, time.Now(); ; n++ {
		_, pushed := c.do(ctx, gateway.post("/api/v1/push", fmt.Appendf(nil, `{"items":[{"queue":%q,"partition":"p%d","payload":{}}]}`, queue, n)))
		_, configured := c.do(ctx, gateway.post("/api/v1/configure", fmt.Appendf(nil, `{"queue":%q,"options":{"leaseTime":%d}}`, queue, 30+n%2)))
		due = due.Add(time.Second)
		if err := errors.Join(pushed, configured, sleepUntil(ctx, due)); err != nil {
			return err
		}
	}
}

// measure returns a case that pushes perSecond messages over all tenants (0: unpaced). The first run creates the tenants.
func (r *tenantLoad) measure(perSecond int, options loadOptions) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, d time.Duration) (sample, error) {
		if r.tenants == nil {
			if err := r.createTenants(ctx, soakTenants); err != nil {
				return sample{}, err
			}
		}
		r.loadOptions = options
		return r.whileConsuming(ctx, func(ctx context.Context) (sample, error) {
			if err := r.warmUp(ctx); err != nil {
				return sample{}, err
			}
			return r.measureWarm(ctx, d, perSecond)
		})
	}
}

// warmUp opens the connections and creates the partitions.
func (r *tenantLoad) warmUp(ctx context.Context) (err error) {
	cold := func(t *soakTenant) bool { return t.producer.conn == nil || t.pushed < soakPartitions }
	for err == nil && slices.ContainsFunc(r.tenants, cold) {
		err = r.produce(ctx, time.Now(), warmUp, 0)
	}
	r.takeLatencies()
	return err
}

func (r *tenantLoad) measureWarm(ctx context.Context, d time.Duration, perSecond int) (sample, error) {
	var period time.Duration
	if perSecond > 0 {
		period = time.Duration(len(r.tenants)) * time.Second / time.Duration(perSecond)
	}
	commits, err := r.w.writingCommits(ctx)
	if err != nil {
		return sample{}, err
	}
	window, finishProfile := r.w.open(), r.w.profile(r.w.up.Credentials.OpsURL, d)
	if err := errors.Join(r.produce(ctx, window.began, d, period), finishProfile()); err != nil {
		return sample{}, err
	}
	toDelivery, _ := r.takeLatencies()
	s := window.close(int64(len(toDelivery)))
	if period > 0 { // an unpaced message has no due time to count from
		s.p50, s.p99 = percentiles(toDelivery)
		s.delivery50 = s.p50
	}
	after, err := r.w.writingCommits(ctx)
	s.commits = float64(after-commits) / float64(max(1, len(toDelivery)))
	return s, err
}

// produce pushes one message per tenant and period (0: unpaced) for d, then waits until all are verified.
// A paced message's latency counts from when it was due.
func (r *tenantLoad) produce(ctx context.Context, start time.Time, d, period time.Duration) error {
	end, slots := start.Add(d), make(chan struct{}, pushesInFlight)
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

// record counts verified messages that were acknowledged just now.
func (r *tenantLoad) record(due []time.Time, delivered time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, at := range due {
		r.toDelivery, r.toAck = append(r.toDelivery, delivered.Sub(at)), append(r.toAck, time.Since(at))
	}
	r.verified.Add(int64(len(due)))
}

func (r *tenantLoad) takeLatencies() (toDelivery, toAck []time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	toDelivery, toAck = r.toDelivery, r.toAck
	r.toDelivery, r.toAck = nil, nil
	return toDelivery, toAck
}
