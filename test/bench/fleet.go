package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	fleetWarmUp = 10 * time.Second
	// The storage of a cluster is measured often for two minutes after a write, and the set-up writes to every cluster.
	quietWarmUp = 130 * time.Second

	redisDistance      = 2 * time.Millisecond
	idleClusters       = 1000
	saturationClusters = 500
)

// fleetCase is a load on two gateways.
type fleetCase struct {
	clusters  []clusterDemand
	mode      string // of the quotas; "": the default, "local": no Redis
	far       bool   // Redis is redisDistance away
	keyLimits bool   // each API key has the rates of its plan
	saturate  bool   // pushes as fast as they are answered, by a stub instead of the broker
	warmUp    time.Duration
	minTime   time.Duration
	figures   func(*fleetResult) []figure
}

// fleet measures how much of Redis the requests of many small clusters need.
func (w *world) fleet() group {
	g := group{name: "fleet", alone: true, optional: true, about: w.aboutFleet}
	add := func(name, what string, c fleetCase) {
		g.cases = append(g.cases, kase{name, what, w.runFleet(c)})
	}
	w.addMixedCases(&g, add)
	for _, x := range []struct {
		name, what string
		demand     []clusterDemand
	}{
		{"steady-five", "100 clusters with five requests a second each", fiveRequestsASecond()},
		{"steady-messages", "17 clusters at 45 % of their message rate, deliveries included", nearHalfOfMessages()},
		{"steady-requests", "12 clusters at 45 % of their request rate", nearHalfOfRequests()},
	} {
		c := fleetCase{clusters: x.demand, warmUp: fleetWarmUp, figures: steadyFigures}
		add(x.name, x.what, c)
		c.keyLimits = true
		add(x.name+"-keys", "the same with limits on their API keys", c)
	}
	addSaturationCases(&g, add)
	w.addIdleCases(&g, add)
	return g
}

func (w *world) aboutFleet() string {
	text := fmt.Sprintf("Two gateways and one Redis. The seed of the demand is %d.", w.seed)
	if w.redisBudget > 0 {
		text += fmt.Sprintf(" `redis.budget` is %v instead of its default.", w.redisBudget)
	}
	return text
}

type addFleetCase func(name, what string, c fleetCase)

func (w *world) addMixedCases(g *group, add addFleetCase) {
	for _, x := range []struct {
		clusters int
		warmUp   time.Duration
	}{{100, fleetWarmUp}, {5000, quietWarmUp}} {
		name := fmt.Sprint("mixed-", x.clusters)
		c := fleetCase{warmUp: x.warmUp, figures: mixedFigures}
		c.clusters = drawDemand(w.seed, x.clusters, cmp.Or(w.soakRate, fleetRate))
		add(name, fmt.Sprintf("%d clusters with demand from the seed", x.clusters), c)
		c.far = true
		add(name+"-far", "the same with Redis 2 ms away", c)
		added := func(s []sample) float64 { return ms(s[0].p50 - s[1].p50) }
		g.comparisons = append(g.comparisons, comparison{name + ": p50 added by the 2 ms, ms", []string{name + "-far", name}, added, 0, 0})
	}
}

func addSaturationCases(g *group, add addFleetCase) {
	c := fleetCase{saturate: true, warmUp: fleetWarmUp, figures: saturationFigures}
	c.clusters = repeatDemand(saturationClusters, clusterDemand{plan: planPro})
	c.mode = "local"
	add("saturated-local", "pushes of 1 KB for 500 clusters on 64 connections to a stub broker, without Redis", c)
	c.mode = "leased"
	add("saturated-leased", "the same with leases from Redis", c)
	c.mode = "exact"
	add("saturated-exact", "the same with every decision in Redis", c)
	g.ratios = append(g.ratios,
		ratio{"requests a second at saturation, leased / without Redis", "saturated-leased", "saturated-local", 0.9, 0.9},
		ratio{"the same, exact / without Redis", "saturated-exact", "saturated-local", 0, 0})
}

func (w *world) addIdleCases(g *group, add addFleetCase) {
	for _, x := range []struct {
		name, what string
		each       clusterDemand
	}{
		{"idle-pushes", "1,000 clusters with one push a minute and no worker", clusterDemand{pushes: oncePerMinute}},
		{"idle-polls", "1,000 clusters with a worker whose polls of 30 seconds find nothing", clusterDemand{worker: true}},
		{"idle-workers", "1,000 clusters with one push a minute and a worker", clusterDemand{pushes: oncePerMinute, worker: true}},
	} {
		clusters := onMixedPlans(idleClusters, x.each)
		add(x.name, x.what, fleetCase{clusters: clusters, warmUp: quietWarmUp, minTime: time.Minute, figures: idleFigures})
		g.once = append(g.once, x.name)
		if w.against != "" {
			scripts := func(s sample) float64 { return s.figures[0].value }
			cpu := func(s sample) float64 { return s.figures[1].value }
			g.comparisons = append(g.comparisons,
				times(x.name+": scripts / the other program's", x.name, x.name+"-against", scripts, 0, 1),
				times(x.name+": Redis CPU / the other program's", x.name, x.name+"-against", cpu, 0, 1))
		}
	}
}

// runFleet measures a case on processes and a database of its own.
func (w *world) runFleet(c fleetCase) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, d time.Duration) (_ sample, err error) {
		f := &fleetSystem{w: w, fleetCase: c}
		defer func() { err = errors.Join(err, f.stop()) }()
		if err := f.start(ctx); err != nil {
			return sample{}, err
		}
		r, err := f.measure(ctx, max(d, c.minTime))
		if err != nil {
			return sample{}, err
		}
		s := sample{rate: r.rate(), p50: r.p50, p99: r.p99, figures: c.figures(r)}
		return s, r.check(c)
	}
}
