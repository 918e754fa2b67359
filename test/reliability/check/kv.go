package check

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

// clockMargin is the tolerance when the harness's clock is compared with a duration that PostgreSQL measured.
const clockMargin = 50 * milli

// request is the timing and outcome of a KV, timer or stream state request.
type request struct {
	op       int64
	inv, ret int64 // ret is never if the request may take effect at any later time
	outcome  hist.Kind
	node     string
	final    bool
	txn      *transaction // the transaction that carried it, if any
}

func newRequest(o *operation, e *hist.Event) request {
	r := request{op: e.Op, inv: o.inv, ret: int64(e.T), outcome: e.Kind, node: e.Node, final: o.final}
	if e.Kind == hist.Info {
		r.ret = never
	}
	return r
}

// resolve decides the unknown outcome of a transaction by whether its first message was stored.
func (r *request) resolve() {
	if r.outcome != hist.Info || r.txn == nil || len(r.txn.pushes) == 0 {
		return
	}
	if p := r.txn.pushes[0]; p.at >= 0 {
		r.outcome, r.ret = hist.OK, p.lane.records[p.at].read
	} else if p.lane.whole {
		r.outcome = hist.Fail
	}
}

// keyOp is one operation on one key. A getMany becomes a get per key.
type keyOp struct {
	request
	hist.KVOp
	result *hist.KVResult // nil without a response, and in transactions
}

// mayWrite reports whether the operation changed its key or may have.
func (o *keyOp) mayWrite() bool { return o.Op != "get" && (o.result == nil || o.result.Applied) }

func (j *judge) addKeyOp(r request, op hist.KVOp, result *hist.KVResult) {
	key := op.Namespace + "/" + op.Key
	j.keys[key] = append(j.keys[key], &keyOp{r, op, result})
}

func (j *judge) kvCompleted(o *operation, e *hist.Event, a *hist.KVArgs) error {
	v, _ := e.V.(*hist.KVAnswer)
	if e.Kind == hist.OK && (v == nil || len(v.Results) != len(a.Operations)) {
		return fmt.Errorf("kv request %d succeeded without one result per operation", e.Op)
	}
	r := newRequest(o, e)
	for i, op := range a.Operations {
		switch {
		case e.Kind != hist.OK:
			if op.Op != "get" && op.Op != "getMany" {
				j.addKeyOp(r, op, nil)
			}
		case op.Op == "getMany":
			found := map[string]hist.KVResult{}
			for _, row := range v.Results[i].Rows {
				found[row.Key] = row
			}
			for _, key := range op.Keys {
				j.addKeyOp(r, hist.KVOp{Op: "get", Namespace: op.Namespace, Key: key}, new(found[key]))
			}
		default:
			j.addKeyOp(r, op, &v.Results[i])
		}
	}
	return nil
}

// addRiders records the KV and timer operations of a transaction.
func (j *judge) addRiders(o *operation, e *hist.Event, a *hist.TransactionArgs, v *hist.TransactionAnswer, t *transaction) {
	r := newRequest(o, e)
	r.txn = t
	for _, op := range a.KV {
		j.addKeyOp(r, op, nil)
	}
	if a.Timer == nil {
		return
	}
	op := &timerOp{request: r, TimerOp: a.Timer}
	if e.Kind == hist.OK && len(v.Results) > 0 {
		op.TimerResult = v.Results[len(v.Results)-1].TimerResult
	}
	j.addTimerOp(o, e, op)
}

// checkKeys checks each key against the model of its namespace. Failed operations are left out, so any effect of
// theirs is a violation.
func (j *judge) checkKeys(opt Options) {
	deadline := time.Now().Add(cmp.Or(opt.Search, 20*time.Second))
	var multi [][]*keyOp
	for _, key := range slices.Sorted(maps.Keys(j.keys)) {
		var ops []*keyOp
		var requests []request
		for _, o := range j.keys[key] {
			if o.resolve(); o.outcome != hist.Fail {
				ops, requests = append(ops, o), append(requests, o.request)
			}
		}
		var rule Rule
		switch j.keys[key][0].Namespace {
		case hist.ExpiryNamespace:
			j.checkVersions(key, ops)
			j.checkExpiry(key, ops)
			continue // nothing is left for final reads
		case hist.RegisterNamespace:
			rule = K1
			j.checkRegister(key, ops, deadline)
		case hist.ClaimNamespace:
			rule = K3
			j.checkClaim(key, ops)
		case hist.CounterNamespace:
			rule = K4
			j.checkCounter(rule, key, ops)
		case hist.OutputsNamespace:
			rule = T4
			j.checkCounter(rule, key, ops)
		case hist.MultiKeyNamespace:
			rule = K2
			j.checkCounter(rule, key, ops)
			multi = append(multi, ops)
		default:
			j.noise = append(j.noise, "no model covers the key "+key)
			continue
		}
		if slices.ContainsFunc(ops, (*keyOp).mayWrite) {
			j.requireFinalReads(rule, key, requests)
		}
	}
	j.checkSerializable(multi)
}

// requireFinalReads leaves a rule undecided unless requests include a final read from every broker.
func (j *judge) requireFinalReads(rule Rule, subject string, requests []request) {
	for _, broker := range j.header.Topology.Brokers {
		if !slices.ContainsFunc(requests, func(r request) bool { return r.final && r.node == broker }) {
			j.unknown(rule, "%s has no final read from %s", subject, broker)
		}
	}
}
