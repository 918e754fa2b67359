package quota

import (
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// limitID indexes the tables of limits. Rates come first, in the order of evaluation.
type limitID uint8

const (
	limitKeyRequests limitID = iota
	limitRequests
	limitKeyMessages
	limitMessages
	limitDelivery
	limitKVReads
	limitKVWrites
	limitQueues
	limitPartitions
	limitBody
	limitPayload
	limitBatch
	limitRetention
	limitParked
	limitStorage
	limitMonth
	limitLife     // the cluster's lifecycle state; in no plan
	limitRefusals // the budget for refusals after a body was read; in no plan
	limitCount

	limitRates = limitQueues // the number of rates
)

// Names of the limits that are in no plan.
const (
	nameBilling  = "billing"
	nameRefusals = "refusals"
)

var limitNames = [limitCount]string{
	plans.LimitKeyRequests, plans.LimitRequests, plans.LimitKeyMessages, plans.LimitMessages, plans.LimitDelivery,
	plans.LimitKVReads, plans.LimitKVWrites,
	plans.LimitQueues, plans.LimitPartitions, plans.LimitBody, plans.LimitPayload,
	plans.LimitBatch, plans.LimitRetention, plans.LimitParked, plans.LimitStorage, plans.LimitMonth,
	nameBilling, nameRefusals,
}

// rateSpec describes a limit that is a token bucket.
type rateSpec struct {
	costs        costSet // the routes that it applies to
	noun, plural string  // for errors
	redisKey     string  // last part of the bucket's key
	leasable     bool    // a gateway may take tokens from Redis in advance
	onDemand     bool    // most requests do not use it, so only calls that do carry it to Redis; excludes leasable
}

var rateSpecs = [limitRates]rateSpec{
	limitKeyRequests: {costs: all, noun: "request", plural: "requests", redisKey: "req"},
	limitRequests:    {costs: all, noun: "request", plural: "requests", redisKey: "req", leasable: true},
	limitKeyMessages: {costs: pushes, noun: "message", plural: "messages", redisKey: "msgs"},
	limitMessages:    {costs: pushes, noun: "message", plural: "messages", redisKey: "msgs", leasable: true},
	limitDelivery:    {costs: pops, noun: "delivery", plural: "deliveries", redisKey: "dlv"},
	limitKVReads:     {costs: all, noun: "KV read", plural: "KV reads", redisKey: "kvr", onDemand: true},
	limitKVWrites:    {costs: all, noun: "KV write", plural: "KV writes", redisKey: "kvw", onDemand: true},
}

// Ask is everything a request costs, known after its body was read. The gate keeps nothing of it.
type Ask struct {
	Cost         wire.Cost
	Key          *plans.Key // whose limits count too; nil: nobody's
	Messages     int        // items of a push; 1 for what returns stored messages
	BodyBytes    int64      // of the body as it was sent
	PayloadBytes int64      // sum of raw payloads
	LargestItem  int64      // bytes of the largest payload
	LargestIndex int
	Pairs        []Pair    // distinct pairs of a push, the queue of a configure, the destination of a replay
	Retention    int64     // the larger of retentionSeconds and completedRetentionSeconds of a configure; 0: none stated
	Wait         bool      // takes a parked slot
	Deadline     time.Time // when a waiting pop ends by itself

	KVReads, KVWrites int  // taken from the KV rates, whatever the Cost
	Transient         bool // the messages stay in memory: they count against rates and sizes, not storage or the month
	Trace             bool // PayloadBytes are of a trace event, which states that block pushes let through

	// Fingerprint is the same for a request and its retries, and should differ between requests. With it, a retry has
	// priority over newer requests. Zero keeps the request out of the waitlist: no priority, no delay.
	Fingerprint uint64
	DelayUntil  time.Time // until when the request may wait for a rate; see Report.Delay
	Delay       *Delay    // from the last Report, when a delayed request asks again
}

// durable reports whether the request stores messages that count against storage and the month.
func (a *Ask) durable() bool { return a.Messages > 0 && !a.Transient }

// retains reports whether the request adds to storage, as stream state does without any message.
func (a *Ask) retains() bool { return a.durable() || a.PayloadBytes > 0 && !a.Transient }

// amount returns how many tokens a request needs of a rate that applies to it.
func (a *Ask) amount(i limitID) int {
	switch i {
	case limitKeyMessages, limitMessages:
		return a.Messages
	case limitKVReads:
		return a.KVReads
	case limitKVWrites:
		return a.KVWrites
	}
	return 1
}

// redisBits identifies, in calls of decide.lua, the limits that Redis decides. A new rate takes any free bit.
var redisBits = [limitCount]uint16{
	limitRequests: 1, limitMessages: 2, limitQueues: 4, limitPartitions: 8, limitParked: 16,
	limitDelivery: 32, limitKeyRequests: 64, limitKeyMessages: 128, limitStorage: 256, limitMonth: 512,
	limitKVReads: 1024, limitKVWrites: 2048,
}

// definitions holds each limit's row of the table in package plans; the zero value for a limit that is in no plan.
var definitions = func() (of [limitCount]plans.Definition) {
	for i, name := range limitNames {
		of[i], _ = plans.Define(name)
	}
	return of
}()

// clusterRates and leasableRates are the subsets of rates that loops need.
var clusterRates, leasableRates = func() (cluster, leasable []limitID) {
	for i := range limitRates {
		if !i.ofKey() {
			cluster = append(cluster, i)
		}
		if i.leasable() {
			leasable = append(leasable, i)
		}
	}
	return cluster, leasable
}()

// ofKey reports whether each API key has its own bucket for the rate.
func (l limitID) ofKey() bool { return l == limitKeyRequests || l == limitKeyMessages }

// ofRequests reports whether the rate counts requests.
func (l limitID) ofRequests() bool { return l == limitKeyRequests || l == limitRequests }

func (l limitID) leasable() bool { return rateSpecs[l].leasable }
