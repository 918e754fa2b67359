package quota

import (
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// This file is the table of limits. A new limit needs a constant and a row, and a field of Ask if requests state an amount.

// limitID indexes specs. Limits are evaluated in the order of their IDs, and a request gets its first refusal.
type limitID uint8

// Rates. A key's rate precedes its cluster's, so that a key over its own rate does not delay the cluster's other keys.
const (
	limitKeyRequests limitID = iota
	limitRequests
	limitKeyMessages
	limitMessages
	limitDelivery
	limitKVReads
	limitKVWrites

	limitRates                       // the number of rates
	limitsInHead = limitRequests + 1 // the number of rates that are checked before the body is read
)

// waitlistKey names a cluster's waitlist stream in Redis. Its entries hold one amount per rate, so change it whenever
// the rates change: gateways of two releases must not decode each other's entries.
const waitlistKey = "w2"

// Other limits.
const (
	limitQueues = limitRates + iota
	limitPartitions
	limitBody // enforced while the body is read, so Admit sees it exceeded only in shadow mode
	limitPayload
	limitBatch
	limitRetention
	limitParked
	limitStorage
	limitMonth
	limitLifecycle // the cluster's lifecycle state; in no plan
	limitRefusals  // the budget of refusals, which counts those that it delays; in no plan

	limitCount
)

// Names of the limits that are in no plan.
const (
	nameBilling  = "billing"
	nameRefusals = "refusals"
)

// limitSpec is a row of the table of limits.
type limitSpec struct {
	name  string
	costs costSet // the routes that it applies to
	rule  rule    // all rates share rateRule

	// Rates only.
	amount       func(*Ask) int // tokens that a request needs; nil means one
	noun, plural string         // for errors
	redisKey     string         // last part of the bucket's key
	leasable     bool           // a gateway may take tokens from Redis in advance
	onDemand     bool           // most requests do not use it, so only calls that do carry it to Redis; excludes leasable

	plan plans.Definition // looked up by name; zero for a limit that is in no plan
}

// The table and its subsets. They are filled by init, because the rules refer back to the table.
var (
	specs                       [limitCount]limitSpec
	clusterRates, leasableRates []limitID
	countedNames                []string // the names in specs, then those of the limits that only brokers enforce
)

func init() {
	messages := func(a *Ask) int { return a.Messages }
	specs = [limitCount]limitSpec{
		limitKeyRequests: {
			name: plans.LimitKeyRequests, costs: all, redisKey: "req",
			noun: "request", plural: "requests",
		},
		limitRequests: {
			name: plans.LimitRequests, costs: all, redisKey: "req", leasable: true,
			noun: "request", plural: "requests",
		},
		limitKeyMessages: {
			name: plans.LimitKeyMessages, costs: pushes, redisKey: "msgs",
			noun: "message", plural: "messages", amount: messages,
		},
		limitMessages: {
			name: plans.LimitMessages, costs: pushes, redisKey: "msgs", leasable: true,
			noun: "message", plural: "messages", amount: messages,
		},
		limitDelivery: {
			name: plans.LimitDelivery, costs: pops, redisKey: "dlv",
			noun: "delivery", plural: "deliveries",
		},
		limitKVReads: {
			name: plans.LimitKVReads, costs: all, redisKey: "kvr", onDemand: true,
			noun: "KV read", plural: "KV reads", amount: func(a *Ask) int { return a.KVReads },
		},
		limitKVWrites: {
			name: plans.LimitKVWrites, costs: all, redisKey: "kvw", onDemand: true,
			noun: "KV write", plural: "KV writes", amount: func(a *Ask) int { return a.KVWrites },
		},

		limitQueues:     {name: plans.LimitQueues, costs: creates, rule: rule{checkQueues, refuseQueues, reportQueues}},
		limitPartitions: {name: plans.LimitPartitions, costs: stores, rule: rule{checkPartitions, refusePartitions, reportPartitions}},
		limitBody:       {name: plans.LimitBody, costs: all, rule: rule{checkBodySize, refuseBodySize, reportBodySize}},
		limitPayload:    {name: plans.LimitPayload, costs: pushes, rule: rule{checkPayload, refusePayload, reportPayload}},
		limitBatch:      {name: plans.LimitBatch, costs: pushes, rule: rule{checkBatch, refuseBatch, reportBatch}},
		limitRetention:  {name: plans.LimitRetention, costs: configures, rule: rule{checkRetention, refuseRetention, reportRetention}},
		limitParked:     {name: plans.LimitParked, costs: pops, rule: rule{checkParked, refuseParked, reportParked}},
		limitStorage:    {name: plans.LimitStorage, costs: stores, rule: rule{checkStorage, refuseStorage, reportStorage}},
		limitMonth:      {name: plans.LimitMonth, costs: stores, rule: rule{checkMonth, refuseMonth, reportMonth}},
		limitLifecycle:  {name: nameBilling, costs: stores, rule: rule{checkLifecycle, refuseLifecycle, reportLifecycle}},
		limitRefusals:   {name: nameRefusals}, // applies to no route in Admit; see DelayRefusal
	}
	for i := range limitCount {
		spec := &specs[i]
		spec.plan, _ = plans.Define(spec.name)
		countedNames = append(countedNames, spec.name)
		if i < limitRates {
			spec.rule = rateRule(i)
		}
		if i < limitRates && !i.perKey() {
			clusterRates = append(clusterRates, i)
		}
		if spec.leasable {
			leasableRates = append(leasableRates, i)
		}
	}
	for _, d := range plans.Definitions() {
		if d.AtBroker() || d.Name == plans.LimitSchedules { // checked after admission
			countedNames = append(countedNames, d.Name)
		}
	}
}

// perKey reports whether each API key has its own bucket for the rate.
func (l limitID) perKey() bool { return l == limitKeyRequests || l == limitKeyMessages }

// countsRequests reports whether the rate counts requests.
func (l limitID) countsRequests() bool { return l == limitKeyRequests || l == limitRequests }

// Pair names a partition that a request may create. Partition "" means only the queue (configure).
type Pair struct{ Queue, Partition string }

// Ask is everything a request costs, known after its body was read. The gate keeps nothing of it.
type Ask struct {
	Cost         wire.Cost
	Key          *plans.Key // whose limits count too; may be nil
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

	// Overdraft is for Kafka producers, which size their batches in bytes. The limit on batch items does not apply, and a
	// batch above half the burst passes once the bucket holds that half. It may leave a debt of up to a minute of the rate.
	// What a batch has beyond that delays only the next batch of such a size.
	Overdraft bool
	// Continues marks a waiting request that continues a long poll which has been charged. It takes nothing from the request
	// rates. Without Wait it has no effect.
	Continues bool
	// SkipRequestRates is for a request that the operator sends. It takes nothing from the request rates, and passes them even
	// if they are 0. All other limits apply.
	SkipRequestRates bool

	// Fingerprint is the same for a request and its retries, and should differ between requests. With it, a retry has
	// priority over newer requests. Zero keeps the request out of the waitlist: no priority, no delay, and its refusal does
	// not open the producers' share.
	Fingerprint uint64
	DelayUntil  time.Time // until when the request may wait for a rate; see Report.Delay
	Delay       *Delay    // from the last Report, when a delayed request asks again

	repays limitID // if not zero, the request only moves Messages from this rate's excess to its level; see Gate.repay
}

// durable reports whether the request stores messages that count against storage and the month.
func (a *Ask) durable() bool { return a.Messages > 0 && !a.Transient }

// retains reports whether the request adds to storage, as stream state does without any message.
func (a *Ask) retains() bool { return a.durable() || a.PayloadBytes > 0 && !a.Transient }

// amount returns how many tokens a request needs of a rate that applies to it.
func (a *Ask) amount(i limitID) int {
	if a.repays != 0 && a.repays != i {
		return 0
	}
	if amount := specs[i].amount; amount != nil {
		return amount(a)
	}
	if (a.SkipRequestRates || a.Continues && a.Wait) && i.countsRequests() {
		return 0
	}
	return 1
}

// costSet is a set of routes, by wire.Cost.
type costSet [wire.CostConfigure + 1]bool

// The sets that rules use.
var (
	all = costs(wire.CostRequest, wire.CostMessages, wire.CostDelivery, wire.CostSettle, wire.CostMixed, wire.CostReplay,
		wire.CostConfigure)
	pushes     = costs(wire.CostMessages)
	stores     = costs(wire.CostMessages, wire.CostReplay)
	pops       = costs(wire.CostDelivery)
	configures = costs(wire.CostConfigure)
	creates    = costs(wire.CostMessages, wire.CostReplay, wire.CostConfigure)
)

func costs(cs ...wire.Cost) (set costSet) {
	for _, c := range cs {
		set[c] = true
	}
	return set
}
