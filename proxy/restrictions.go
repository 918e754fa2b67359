package proxy

import (
	"net/url"
	"slices"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/internal/restrict"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// This file enforces restricted keys and issuer rules (docs/design/gateway.md). Other credentials never reach it.

// nameSource says where a route has its queue names or KV namespaces.
type nameSource struct {
	list restrict.List                                       // that must have the name in the URL
	url  func(*exchange) string                              // nil if the URL has none
	body func(ex *exchange, pairs []quota.Pair, body []byte) // calls ex.need; the route's scanner has accepted the body
}

// nameSources lists the routes that a restricted credential may use. A route belongs here only if its request names everything
// that it reads, changes or mentions in its response.
var nameSources = map[wire.Op]nameSource{
	wire.OpPush:              {body: pushNames},
	wire.OpTransaction:       {body: transactionNames},
	wire.OpPop:               {list: restrict.Consume, url: queueInPath},
	wire.OpPopPartition:      {list: restrict.Consume, url: queueInPath},
	wire.OpAck:               {body: ackNames},
	wire.OpAckBatch:          {body: ackNames},
	wire.OpExtend:            {list: restrict.Lease, url: func(*exchange) string { return "" }},
	wire.OpReleaseLostPops:   {body: lostPopNames},
	wire.OpFetch:             {body: fetchNames},
	wire.OpPartitionsChanged: {body: changedNames},
	wire.OpQueueDepth:        {list: restrict.Describe, url: queueInPath},

	wire.OpListJobs:             {list: restrict.Describe, url: queueInQuery},
	wire.OpListMessages:         {list: restrict.Describe, url: queueInQuery},
	wire.OpSearchMessages:       {list: restrict.Describe, url: queueInQuery},
	wire.OpListDeadLetters:      {list: restrict.Describe, url: queueInQuery},
	wire.OpDeadLetterSignatures: {list: restrict.Describe, url: queueInQuery},
	wire.OpBlockedPartitions:    {list: restrict.Describe, url: queueInQuery},

	wire.OpTimers:      {body: timerNames},
	wire.OpCancelTimer: {list: restrict.Produce, url: queueInPath},
	wire.OpListTimers:  {list: restrict.Describe, url: queueInPath},
	wire.OpGetTimer:    {list: restrict.Describe, url: queueInPath},

	wire.OpRetryJob:     {list: restrict.Consume, url: queueInPath},
	wire.OpRetryAllJobs: {list: restrict.Consume, url: queueInPath},
	wire.OpCancelJob:    {list: restrict.Consume, url: queueInPath},

	wire.OpKV:       {body: kvNames},
	wire.OpKVGet:    {body: kvNames},
	wire.OpKVPut:    {body: kvNames},
	wire.OpKVDelete: {body: kvNames},
	wire.OpKVList:   {body: kvNames},
	wire.OpLocks:    {body: kvNames},

	wire.OpEphemeralPush:  {body: ephemeralPushNames},
	wire.OpEphemeralPop:   {list: restrict.Consume, url: func(ex *exchange) string { return ex.ephemeral.Queue }},
	wire.OpEphemeralAck:   {body: ephemeralAckNames},
	wire.OpEphemeralDepth: {list: restrict.Describe, url: queueInPath},
}

func queueInPath(ex *exchange) string { return ex.route.Param(&ex.params, "queue") }

// queueInQuery returns the filter of a read, or "" if the read covers all queues, which only the pattern * allows. Only the
// exact key counts, because brokers of different releases may not agree on other spellings.
func queueInQuery(ex *exchange) string {
	query, err := url.ParseQuery(string(ex.query))
	if err != nil || len(query["queue"]) != 1 {
		return ""
	}
	return query.Get("queue")
}

func pushNames(ex *exchange, pairs []quota.Pair, _ []byte) {
	for _, p := range pairs {
		ex.need(wire.ClassProduce, restrict.Produce, p.Queue)
	}
}

func transactionNames(ex *exchange, _ []quota.Pair, body []byte) {
	tx, _ := wire.ScanTransaction(body)
	for i := range tx.Pushes {
		ex.need(wire.ClassProduce, restrict.Produce, tx.Pushes[i].Queue)
	}
	if len(tx.Acks) > 0 {
		ex.needAck(tx.Fenced()) // a broker then requires a lease for every ack
	}
	ex.needKV(tx.KV)
	ex.needTimers(tx.Timers)
}

func ackNames(ex *exchange, _ []quota.Pair, body []byte) {
	r, _ := wire.ScanAck(body, ex.route.Op == wire.OpAckBatch)
	ex.needAck(!slices.ContainsFunc(r.Items, func(it wire.AckItem) bool { return it.LeaseID == "" }))
}

func lostPopNames(ex *exchange, _ []quota.Pair, body []byte) {
	if lost, err := wire.ScanLostPops(body); err == nil && lost.Queue != "" {
		ex.need(wire.ClassConsume, restrict.Consume, lost.Queue)
	} else { // as for a discovery pop
		ex.need(wire.ClassConsume, restrict.Unrestricted, "")
	}
}

func fetchNames(ex *exchange, _ []quota.Pair, body []byte) {
	r, _ := wire.ScanFetch(body)
	for _, e := range r.Entries {
		ex.need(wire.ClassConsume, restrict.Consume, e.Queue)
	}
}

func changedNames(ex *exchange, _ []quota.Pair, body []byte) {
	entries, _ := wire.ScanChanged(body)
	for _, e := range entries {
		ex.need(wire.ClassConsume, restrict.Consume, e.Queue)
	}
}

func timerNames(ex *exchange, _ []quota.Pair, body []byte) {
	ops, _ := wire.ScanTimers(body)
	ex.needTimers(ops)
}

func kvNames(ex *exchange, _ []quota.Pair, body []byte) {
	ops, _ := wire.ScanKV(ex.route.Op, ex.params, body)
	ex.needKV(ops)
}

func ephemeralPushNames(ex *exchange, _ []quota.Pair, body []byte) {
	push, _ := wire.ScanEphemeralPush(body)
	ex.need(wire.ClassProduce, restrict.Produce, push.Queue)
}

func ephemeralAckNames(ex *exchange, _ []quota.Pair, body []byte) {
	acks, _ := wire.ScanEphemeralAcks(body)
	ex.need(wire.ClassConsume, restrict.Consume, acks.Queue)
}

// need records a permission that the body needs.
func (ex *exchange) need(class wire.Class, list restrict.List, name string) {
	n := restrict.Need{Class: class, List: list, Name: name}
	if len(ex.needs) == 0 || ex.needs[len(ex.needs)-1] != n {
		ex.needs = append(ex.needs, n)
	}
}

// needAck is for acks. One without a lease needs only a partition id, which a transaction reveals to a producer.
func (ex *exchange) needAck(leased bool) {
	if leased {
		ex.need(wire.ClassConsume, restrict.Lease, "")
	} else {
		ex.needs = append(ex.needs, ackWithoutLease)
	}
}

var ackWithoutLease = restrict.Need{Class: wire.ClassConsume, List: restrict.Unrestricted}

func (ex *exchange) needTimers(ops []wire.TimerOp) {
	for i := range ops {
		class := wire.ClassProduce
		if ops[i].Cancel {
			class = wire.ClassProduceOrAdmin
		}
		ex.need(class, restrict.Produce, ops[i].Queue)
	}
}

func (ex *exchange) needKV(ops []wire.KVOp) {
	for i := range ops {
		switch ops[i].Kind.Flow() {
		case wire.FlowWrite:
			ex.need(wire.ClassProduce, restrict.KV, ops[i].Namespace)
		case wire.FlowRemove:
			ex.need(wire.ClassProduceOrAdmin, restrict.KV, ops[i].Namespace)
		default:
			ex.need(wire.ClassAnyRole, restrict.KV, ops[i].Namespace)
		}
	}
}

// declaresNames reports whether the names of the request are checked, so that restricted rights count for it.
func (ex *exchange) declaresNames() bool {
	_, listed := nameSources[ex.route.Op]
	return listed || ex.needsKnown
}

// authorizeRestricted is authorize for a restricted principal. It checks the names that are known so far.
func (ex *exchange) authorizeRestricted(p *auth.Principal, cluster *plans.Cluster) *wire.Error {
	if e := checkCluster(cluster, ex.route); e != nil {
		return e
	}
	if c := p.Confinement(cluster, ex.route); c != nil {
		return ex.authorizeConfined(c)
	}
	need := restrict.Need{Class: ex.route.Class}
	if source := nameSources[ex.route.Op]; source.url != nil {
		need.List, need.Name = source.list, source.url(ex)
	} else if ex.declaresNames() {
		need.List = restrict.Any
	}
	if e := checkNeeds(p, cluster, need); e != nil {
		return e
	}
	if n := ex.next; n != nil {
		if e := checkNeeds(p, cluster, n.need()); e != nil {
			return e
		}
	}
	return checkNeeds(p, cluster, ex.needs...)
}

// need returns the permission for the pop.
func (n *nextPop) need() restrict.Need {
	if n.Route.Op == wire.OpPopDiscover {
		return restrict.Need{Class: n.Route.Class}
	}
	return restrict.Need{Class: n.Route.Class, List: restrict.Consume, Name: n.Params[0]}
}

// checkBodyNames checks the names in the body of a restricted principal. pairs is what the route's scanner has found.
func (ex *exchange) checkBodyNames(pairs []quota.Pair, body []byte) *wire.Error {
	if c := ex.parser.Confinement; c != nil {
		return ex.checkConfinedBody(c, pairs, body)
	}
	if source := nameSources[ex.route.Op]; source.body != nil {
		source.body(ex, pairs, body)
		ex.needsKnown = true
	}
	acks := ex.route.Op != wire.OpReleaseLostPops
	if acks && slices.Contains(ex.needs, ackWithoutLease) && auth.AllowNeed(&ex.principal, ex.cluster, ackWithoutLease) != nil {
		return wire.ErrAckWithoutLease
	}
	return checkNeeds(&ex.principal, ex.cluster, ex.needs...)
}

func checkNeeds(p *auth.Principal, cluster *plans.Cluster, needs ...restrict.Need) *wire.Error {
	for _, n := range needs {
		if err := auth.AllowNeed(p, cluster, n); err != nil {
			return wire.AsError(err)
		}
	}
	return nil
}

// hasNamesInBody reports a request whose names are collected only if its principal is restricted. It cannot be checked again if
// its token becomes restricted while it waits.
func (ex *exchange) hasNamesInBody() bool {
	return ex.route.Kafka() || nameSources[ex.route.Op].body != nil
}

// errRulesChanged is a 401 because clients repeat a request after that, and give up after a 403.
var errRulesChanged = wire.Errorf(wire.Unauthorized, "the rules for the token have changed; send the request again")

// seesNamedPayloads reports whether a restricted principal may see the payloads of what its authorized request names.
func (ex *exchange) seesNamedPayloads() bool {
	if source := nameSources[ex.route.Op]; source.list == restrict.Describe {
		// A producer may see what became of its jobs, but not what others have pushed.
		return auth.SeesPayloadsOf(&ex.principal, ex.cluster, restrict.Need{List: restrict.Consume, Name: source.url(ex)})
	}
	if ex.route.Feature() != wire.FeatureKV {
		return ex.route.Class == wire.ClassConsume || ex.next != nil
	}
	for _, n := range ex.needs {
		if n.Class = wire.ClassProduce; !auth.SeesPayloadsOf(&ex.principal, ex.cluster, n) && auth.AllowNeed(&ex.principal, ex.cluster, n) != nil {
			return false
		}
	}
	return ex.needsKnown
}
