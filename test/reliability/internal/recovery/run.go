// Package recovery measures how SDK workers and a small fleet return to normal service after a fault.
package recovery

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/queengate/queengate/deploy/rel/hist"
	"github.com/queengate/queengate/deploy/rel/lab"
)

const (
	sampleInterval = time.Second
	// stableTime is how long the service must have no symptom to count as normal.
	stableTime = 10 * time.Second
	// patience bounds each wait, including that for normal service.
	patience = 2 * time.Minute
)

// run is one fault on a lab of its own.
type run struct {
	ledger
	lab        *lab.Lab
	drivers    Drivers
	url, key   string
	http       http.Client
	log        *log.Logger
	abort      context.CancelCauseFunc
	killWorker map[string]func() // by SDK
	load       sync.WaitGroup    // producers and monitors
	stopped    chan struct{}     // closed to stop the load
}

// Run measures one fault on a new system, whose data and logs it keeps in dir.
func Run(ctx context.Context, f Fault, binary, dir string, drivers Drivers) (_ Result, err error) {
	if err := os.MkdirAll(filepath.Join(dir, "log"), 0o755); err != nil {
		return Result{}, err
	}
	timeline, err := os.Create(filepath.Join(dir, "log", "timeline.log"))
	if err != nil {
		return Result{}, err
	}
	defer timeline.Close()
	rec, err := hist.Create(filepath.Join(dir, "history.jsonl.gz"), hist.Header{Run: f.Name})
	if err != nil {
		return Result{}, err
	}
	cfg := f.config
	cfg.Dir, cfg.Binary, cfg.Brokers, cfg.Gateways = dir, binary, 2, 2
	cfg.Mesh, cfg.Spool, cfg.Balancer = true, true, true
	cfg.Settings = map[string]string{
		"QUEENGATE_GATEWAY_DRAIN_DELAY": "0s",
		"QUEENGATE_REDIS_BUDGET":        "1s", // the start of another fault's system must not look like a Redis outage
	}
	l, ctx, err := lab.Up(ctx, rec, cfg)
	defer func() { err = errors.Join(err, l.Down(), l.Broken(), rec.Close()) }()
	if err != nil {
		return Result{}, err
	}
	if l.Redis == nil {
		return Result{}, errors.New("redis-server is not installed")
	}
	tenant, err := l.NewTenant(ctx, "recovery", &hist.Limits{RequestRate: 5000, RequestBurst: 5000}) // a rate keeps Redis in use
	if err != nil {
		return Result{}, err
	}
	ctx, abort := context.WithCancelCause(ctx)
	r := &run{
		ledger: ledger{symptoms: map[string]time.Time{}},
		lab:    l, drivers: drivers, url: "http://" + l.Balancer.Addr, key: tenant.Key,
		http:  http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 64, IdleConnTimeout: 10 * time.Second}},
		log:   log.New(timeline, "", log.Ltime|log.Lmicroseconds|log.LUTC),
		abort: abort, killWorker: map[string]func(){}, stopped: make(chan struct{}),
	}
	defer func() {
		abort(nil)
		for _, kill := range r.killWorker {
			kill()
		}
		r.http.CloseIdleConnections()
	}()
	result, err := r.measure(ctx, f)
	close(r.stopped)
	r.load.Wait()
	if err == nil {
		err = r.countJobs(ctx, &result)
	}
	return result, err
}

// startLoad returns when every SDK's worker runs jobs.
func (r *run) startLoad(ctx context.Context, consume object) error {
	for sdk := range r.drivers {
		queue := object{"queue": sdk, "options": object{"unordered": true, "maxDeliveries": 5, "deadLetterQueue": true}}
		var err error // gateways may not know the key yet
		if !until(ctx, func() bool { err = r.call(ctx, "/configure", queue, new(any)); return err == nil }) {
			return err
		}
		if err := r.startWorker(ctx, sdk, consume); err != nil {
			return err
		}
		r.produce(ctx, sdk, 4, time.Second)
	}
	r.monitor(ctx)
	if began := time.Now(); !until(ctx, func() bool { return r.stableSince(began, 2*maxDelay) }) {
		symptom, _ := r.lastSymptom(began)
		return errors.Join(fmt.Errorf("no normal service before the fault: %s", symptom), context.Cause(ctx))
	}
	return nil
}

func (r *run) stableSince(since time.Time, length time.Duration) bool {
	_, at := r.lastSymptom(since)
	return time.Since(at) >= length
}

// measure injects the fault under load, and waits for normal service while the load continues.
func (r *run) measure(ctx context.Context, f Fault) (Result, error) {
	if err := r.startLoad(ctx, f.consume); err != nil {
		return Result{}, err
	}
	if !f.noLongJobs {
		for sdk := range r.drivers {
			r.push(ctx, sdk, 5, 15*time.Second)
			r.push(ctx, sdk, 5, 45*time.Second)
		}
		sleep(ctx, 8*time.Second) // their leases are nearly due for renewal, which is the worst moment for a fault
	}
	began := time.Now()
	r.log.Print("the fault begins")
	if err := f.inject(r, ctx); err != nil {
		return Result{}, errors.Join(err, context.Cause(ctx))
	}
	ended := time.Now()
	r.log.Print("the fault has ended")
	var result Result
	result.Recovered = until(ctx, func() bool {
		return r.stableSince(ended, stableTime) && r.count(func(j job) bool { return j.unfinished() && j.pushed.Before(ended) }) == 0
	})
	symptom, at := r.lastSymptom(ended)
	result.LastSymptom, result.Time = symptom, at.Sub(ended)
	result.LateBuffering = r.seenSince(bufferedPushes, ended.Add(bufferingLimit))
	if ctx.Err() == nil && !r.seenSince(f.symptom, began) {
		return result, fmt.Errorf("the fault had no effect: expected %s", f.symptom)
	}
	return result, context.Cause(ctx)
}

// countJobs waits until the queues are empty, because a job whose ack was lost is repeated only when its lease expires.
func (r *run) countJobs(ctx context.Context, result *Result) error {
	var err error
	until(ctx, func() bool {
		err = r.countStored(ctx, result)
		return err == nil && result.Waiting == 0
	})
	result.Accepted = r.count(func(j job) bool { return j.accepted })
	result.Repeated = r.count(job.repeated)
	result.Lost = max(r.count(job.unfinished)-result.Waiting-result.DeadLetters, 0)
	return errors.Join(err, context.Cause(ctx))
}

// countStored counts the jobs that the server still holds. It reads in the order in which jobs move, so that it misses none.
func (r *run) countStored(ctx context.Context, result *Result) error {
	result.Waiting, result.DeadLetters = 0, 0
	for _, b := range r.lab.Brokers {
		spooled, err := brokerMetric(ctx, b, "queengate_spool_messages")
		if err != nil {
			return err
		}
		result.Waiting += spooled
	}
	for queue := range r.drivers {
		var depth struct{ Pending int }
		var dead struct{ Messages []struct{} }
		if err := errors.Join(r.call(ctx, "/resources/queues/"+queue+"/depth", nil, &depth), r.call(ctx, "/dlq?limit=1000&queue="+queue, nil, &dead)); err != nil {
			return err
		}
		result.Waiting += depth.Pending
		result.DeadLetters += len(dead.Messages)
	}
	return nil
}

// until reports whether a condition becomes true within patience.
func until(ctx context.Context, condition func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for !condition() {
		if sleep(ctx, sampleInterval/2); ctx.Err() != nil {
			return false
		}
	}
	return true
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
