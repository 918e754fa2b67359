package quota

import "github.com/queengate/queengate/wire"

// rule checks one limit. Rules take nothing; commit does, after all have passed.
type rule struct {
	limit limitID
	costs costSet // the routes that it applies to

	// check returns the result and the share of the limit that would be left, which selects the limit for the headers.
	check func(d *decision) (checkResult, float64)

	// refuse builds the error for a request that is over. A rate also adds the request to its backlog.
	refuse func(d *decision) *wire.Error

	// report describes the limit as it is now, for headers.
	report func(d *decision) Report
}

// checkResult is the result of checking one limit.
type checkResult uint8

const (
	untouched checkResult = iota // the request does not use it
	fits
	over
)

// order is the order in which limits are evaluated. A request gets its first refusal. The body limit is enforced while
// the body is read, so here it can be exceeded only in shadow mode.
var order = append(rateRules(), []rule{
	{limitQueues, creates, checkQueues, refuseQueues, reportQueues},
	{limitPartitions, stores, checkPartitions, refusePartitions, reportPartitions},
	{limitBody, all, checkBodySize, refuseBodySize, reportBodySize},
	{limitPayload, pushes, checkPayload, refusePayload, reportPayload},
	{limitBatch, pushes, checkBatch, refuseBatch, reportBatch},
	{limitRetention, configures, checkRetention, refuseRetention, reportRetention},
	{limitParked, pops, checkParked, refuseParked, reportParked},
	{limitStorage, stores, checkStorage, refuseStorage, reportStorage},
	{limitMonth, stores, checkMonth, refuseMonth, reportMonth},
	{limitLife, stores, checkLife, refuseLife, reportLife},
}...)

// headRules is the number of rules checked before the body is read.
const headRules = 2

func rateRules() (rules []rule) {
	for i := range limitRates {
		rules = append(rules, rule{i, rateSpecs[i].costs, checkRate(i), refuseRate(i), reportRate(i)})
	}
	return rules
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

// readsBody reports whether a refusal of the route may come after its body was read.
func readsBody(c wire.Cost) bool { return creates[c] || c == wire.CostMixed }
