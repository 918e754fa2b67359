package main

import (
	"math"
	"math/rand/v2"
	"slices"
)

const (
	fleetRate       = 1000 // requests a second over all clusters of a mixed case, unless -rate is given
	oncePerMinute   = 1.0 / 60
	requestsPerPush = 3 // the push, its pop and its ack
	nearHalf        = 0.45
)

// builtInPlan has the rates of a plan, per second. The set-up checks them against the database.
type builtInPlan struct {
	code               string
	requests, messages float64
}

var (
	planFree      = builtInPlan{"free", 60, 20}
	planDev       = builtInPlan{"dev", 120, 40}
	planPro       = builtInPlan{"pro", 600, 200}
	planDedicated = builtInPlan{"dedicated-s", 1800, 600}

	planMix = []builtInPlan{planFree, planFree, planFree, planFree, planFree, planDev, planDev, planDev, planPro, planDedicated}
)

// maxPushes is half of the message rate, because deliveries count too.
func (p builtInPlan) maxPushes() float64 { return p.messages / 2 }

// clusterDemand is what the clients of one cluster send.
type clusterDemand struct {
	plan      builtInPlan
	pushes    float64 // of one message, per second
	emptyPops float64 // that do not wait, per second
	worker    bool    // long-polls and acknowledges
}

func repeatDemand(n int, each clusterDemand) []clusterDemand {
	return slices.Repeat([]clusterDemand{each}, n)
}

func onMixedPlans(n int, each clusterDemand) []clusterDemand {
	all := repeatDemand(n, each)
	for i := range all {
		all[i].plan = planMix[i%len(planMix)]
	}
	return all
}

// drawDemand gives each of n clusters between one push a minute and its plan's limit, from a bounded Pareto distribution.
// Bisection finds the shape at which they send rate requests a second together.
func drawDemand(seed uint64, n int, rate float64) []clusterDemand {
	all := onMixedPlans(n, clusterDemand{worker: true})
	low, high := -4.0, 5.0 // no midpoint is 0, where the distribution is undefined
	for range 40 {
		shape := (low + high) / 2
		random := rand.New(rand.NewPCG(seed, 0))
		total := float64(n) / idlePollTimeout.Seconds() // empty polls
		for i := range all {
			all[i].pushes = boundedPareto(random.Float64(), shape, oncePerMinute, all[i].plan.maxPushes())
			total += requestsPerPush * all[i].pushes
		}
		if total > rate {
			low = shape
		} else {
			high = shape
		}
	}
	return all
}

// boundedPareto returns the quantile q of the distribution between low and high.
func boundedPareto(q, shape, low, high float64) float64 {
	return low * math.Pow(1-q*(1-math.Pow(low/high, shape)), -1/shape)
}

func fiveRequestsASecond() []clusterDemand {
	const pushes = 1.7 // slightly over 5/3, because some pops return two messages
	return onMixedPlans(100, clusterDemand{pushes: pushes, worker: true})
}

func nearHalfOfMessages() []clusterDemand {
	on := func(n int, p builtInPlan) []clusterDemand {
		return repeatDemand(n, clusterDemand{plan: p, pushes: nearHalf * p.maxPushes(), worker: true})
	}
	return slices.Concat(on(10, planFree), on(5, planDev), on(1, planPro), on(1, planDedicated))
}

// nearHalfOfRequests adds empty pops, because single messages reach the message rate long before the request rate.
// It has no dedicated cluster, which would send more than all the others together.
func nearHalfOfRequests() []clusterDemand {
	on := func(n int, p builtInPlan) []clusterDemand {
		pushes := p.maxPushes() / 4
		emptyPops := nearHalf*p.requests - requestsPerPush*pushes
		return repeatDemand(n, clusterDemand{plan: p, pushes: pushes, emptyPops: emptyPops, worker: true})
	}
	return slices.Concat(on(8, planFree), on(3, planDev), on(1, planPro))
}
