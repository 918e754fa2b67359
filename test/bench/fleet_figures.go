package main

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	// Goals for a cluster with at least five requests a second and under half of each limit.
	maxWaitingPercent    = 2
	maxScriptsPerRequest = 0.15

	// maxDegraded is the share of requests that gateways may decide in degraded mode, where none waits for Redis.
	maxDegraded = 0.05
)

// fleetResult is what happened during one measurement. Its redisBytes count from before the first request.
type fleetResult struct {
	fleetCounters
	clusters float64
	took     time.Duration
	p50, p99 time.Duration // of pushes and acks
}

func (r *fleetResult) rate() float64 { return r.requests / r.took.Seconds() }

// decided is the number of requests as the gateways count them; 0 without Redis.
func (r *fleetResult) decided() float64 { return r.waited + r.leased + r.local }

// check returns an error if the figures do not describe the case.
func (r *fleetResult) check(c fleetCase) error {
	switch {
	case c.saturate && r.rate()/r.clusters > planPro.messages/2:
		return fmt.Errorf("%.0f pushes a second are over half of the clusters' message rate; raise saturationClusters", r.rate())
	case c.mode == "local":
		return nil
	case r.waited+r.leased == 0 || r.scripts == 0:
		return errors.New("no request was decided in Redis or from a lease, so Redis took no part")
	case r.local > maxDegraded*r.decided():
		return fmt.Errorf("a gateway was degraded: %.1f %% of the requests were decided without Redis; use an idle machine or -redis-budget",
			100*r.local/r.decided())
	}
	return nil
}

func mixedFigures(r *fleetResult) []figure {
	return slices.Concat(r.redisFigures(0, 0), []figure{r.memoryFigure()}, r.clientFigures())
}

func steadyFigures(r *fleetResult) []figure {
	return append(r.redisFigures(maxWaitingPercent, maxScriptsPerRequest), r.clientFigures()...)
}

func saturationFigures(r *fleetResult) []figure {
	if r.decided() == 0 {
		return r.clientFigures()
	}
	return mixedFigures(r)
}

// idleFigures begins with the two figures that are compared with another program.
func idleFigures(r *fleetResult) []figure {
	clusterMinutes := r.clusters * r.took.Minutes()
	return []figure{
		{name: "scripts per cluster and minute", unit: "calls", value: r.scripts / clusterMinutes},
		{name: "Redis CPU per cluster and minute", unit: "ms", value: 1e3 * r.redisSeconds / clusterMinutes},
		{name: "requests per cluster and minute", unit: "calls", value: r.requests / clusterMinutes},
		r.memoryFigure(),
	}
}

// redisFigures leaves degraded mode out of the share that waits, which would otherwise improve with every outage.
func (r *fleetResult) redisFigures(waitingGoal, scriptsGoal float64) []figure {
	return []figure{
		{"requests that wait for Redis", "%", 100 * r.waited / (r.waited + r.leased), waitingGoal, waitingGoal},
		{"scripts per request", "calls", r.scripts / r.requests, scriptsGoal, scriptsGoal},
		{name: "Redis CPU per request", unit: "µs", value: 1e6 * r.redisSeconds / r.requests},
		{name: "requests per Redis core", unit: "1,000/s", value: r.requests / r.redisSeconds / 1000},
		{name: "requests decided in degraded mode", unit: "%", value: 100 * r.local / r.decided()},
	}
}

func (r *fleetResult) memoryFigure() figure {
	return figure{name: "Redis memory per cluster", unit: "KB", value: r.redisBytes / r.clusters / 1000}
}

func (r *fleetResult) clientFigures() []figure {
	return []figure{
		{name: "requests", unit: "1,000/s", value: r.rate() / 1000},
		{name: "requests refused with 429, 503 or 504", unit: "%", value: 100 * r.refused / r.requests},
		{name: "p50 of pushes and acks", unit: "ms", value: ms(r.p50)},
		{name: "p99 of pushes and acks", unit: "ms", value: ms(r.p99)},
	}
}
