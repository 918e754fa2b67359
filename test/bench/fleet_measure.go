package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
)

// fleetCounters are read at both ends of a measurement.
type fleetCounters struct {
	requests, refused     float64 // as the clients count them
	waited, leased, local float64 // requests, by where the gateways decided them
	scripts               float64
	redisSeconds          float64 // of CPU time
	redisBytes            float64 // without the buffers of connections
}

var (
	decidedInRedis   = regexp.MustCompile(`(?m)^queengate_quota_decided_total\{by="redis"\} (\S+)`)
	decidedFromLease = regexp.MustCompile(`(?m)^queengate_quota_decided_total\{by="lease"\} (\S+)`)
	decidedLocally   = regexp.MustCompile(`(?m)^queengate_quota_decided_total\{by="local"\} (\S+)`)
	scriptCalls      = regexp.MustCompile(`(?m)^cmdstat_eval\w*:calls=(\d+)`)
	redisMemory      = regexp.MustCompile(`(?m)^used_memory:(\d+)`)
	redisBuffers     = regexp.MustCompile(`(?m)^mem_clients_normal:(\d+)`)
)

// sumOf adds the numbers that a pattern captures in a text.
func sumOf(pattern *regexp.Regexp, text string) (sum float64) {
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		n, _ := strconv.ParseFloat(match[1], 64) // Prometheus and Redis write valid numbers
		sum += n
	}
	return sum
}

func (f *fleetSystem) readCounters(ctx context.Context, l *fleetLoad) (fleetCounters, error) {
	c := fleetCounters{requests: float64(l.sent.Load()), refused: float64(l.refused.Load())}
	if f.redis == nil {
		return c, nil
	}
	c.redisSeconds = runTime(f.redisPID).Seconds()
	info, err := f.redis.Info(ctx, "all").Result()
	if err != nil {
		return c, err
	}
	c.scripts = sumOf(scriptCalls, info)
	c.redisBytes = sumOf(redisMemory, info) - sumOf(redisBuffers, info)
	for _, g := range f.gateways {
		metrics, err := g.get("/metrics")
		if err != nil {
			return c, err
		}
		c.waited += sumOf(decidedInRedis, metrics)
		c.leased += sumOf(decidedFromLease, metrics)
		c.local += sumOf(decidedLocally, metrics)
	}
	return c, nil
}

func (c fleetCounters) minus(o fleetCounters) fleetCounters {
	return fleetCounters{
		requests: c.requests - o.requests, refused: c.refused - o.refused,
		waited: c.waited - o.waited, leased: c.leased - o.leased, local: c.local - o.local,
		scripts: c.scripts - o.scripts, redisSeconds: c.redisSeconds - o.redisSeconds, redisBytes: c.redisBytes - o.redisBytes,
	}
}

// measure runs the load through the warm-up and for d more.
func (f *fleetSystem) measure(ctx context.Context, d time.Duration) (*fleetResult, error) {
	ctx, stopLoad := context.WithCancel(ctx)
	defer stopLoad()
	g, ctx := errgroup.WithContext(ctx)
	l := newFleetLoad(f)
	empty, err := f.readCounters(ctx, l)
	if err != nil {
		return nil, err
	}
	if err := l.createQueues(ctx); err != nil {
		return nil, fmt.Errorf("create queues: %w", err)
	}
	if f.saturate {
		l.saturate(ctx, g)
	} else {
		l.offerDemand(ctx, g, min(f.warmUp/2, idlePollTimeout))
	}
	var r *fleetResult
	measured := errors.New("the measurement is complete") // as the group's first error, it ends the clients
	g.Go(func() (err error) {
		if r, err = f.observe(ctx, l, empty, d); err != nil {
			return err
		}
		return measured
	})
	if err := g.Wait(); !errors.Is(err, measured) {
		return nil, fmt.Errorf("load: %w", err)
	}
	return r, nil
}

// observe waits for the warm-up, and counts what happens in d. empty are the counters before the first request.
func (f *fleetSystem) observe(ctx context.Context, l *fleetLoad, empty fleetCounters, d time.Duration) (*fleetResult, error) {
	if err := settle(ctx, f.warmUp); err != nil {
		return nil, err
	}
	l.takeLatencies()
	began := time.Now()
	before, err := f.readCounters(ctx, l)
	if err != nil {
		return nil, err
	}
	finishProfile := f.w.profile("http://"+f.gateways[0].ops, d)
	if err := settle(ctx, d); err != nil {
		return nil, err
	}
	r := &fleetResult{clusters: float64(len(f.clusters)), took: time.Since(began)}
	after, err := f.readCounters(ctx, l)
	r.fleetCounters = after.minus(before)
	r.redisBytes = after.minus(empty).redisBytes
	r.p50, r.p99 = percentiles(l.takeLatencies())
	return r, errors.Join(err, finishProfile())
}
