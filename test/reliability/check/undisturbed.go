package check

import (
	"slices"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
)

// undisturbed judges U1 and U2 for G12 and G13, whose clients must not notice their faults. A busy machine fails health
// probes, so findings count as missed deadlines.
func (j *judge) undisturbed(o *operation, e *hist.Event) {
	if w := o.event.W; w != "G12" && w != "G13" {
		return
	}
	j.rules[U1].checked++
	ret, allowed := int64(e.T), promptly
	pop, _ := o.event.A.(*hist.PopArgs)
	if pop != nil && pop.Wait {
		allowed += time.Duration(pop.TimeoutMs) * time.Millisecond
	} else if fetch, ok := o.event.A.(*hist.FetchArgs); ok {
		allowed += time.Duration(fetch.MaxWaitMs) * time.Millisecond
	}
	switch took := time.Duration(ret - o.inv); {
	case e.Kind != hist.OK || e.Err != "":
		j.late(U1, o.inv, ret, []int64{e.Op}, "a request (%s) ended in %d %s", e.F, e.Status, e.Err)
	case hasDisturbedItem(e):
		j.late(U1, o.inv, ret, []int64{e.Op}, "an item of a request (%s) failed or was buffered", e.F)
	case took > allowed:
		j.late(U1, o.inv, ret, []int64{e.Op}, "a request (%s) took %s", e.F, took.Round(time.Millisecond))
	}
	popped, _ := e.V.(*hist.PopAnswer)
	if pop == nil || popped == nil {
		return
	}
	// Consumers ack at once, so only a stranded lease holds a message back. One that outlasts the run breaks A3.
	limit := j.header.Queue(o.event.Tenant, pop.Queue).Lease() / 2
	for _, m := range popped.Messages {
		j.rules[U2].checked++
		if waited := j.header.Began.Add(e.T).Sub(m.CreatedAt); waited > limit {
			j.bad(U2, []int64{e.Op}, "%s was delivered %s after its push", m.TransactionID, waited.Round(time.Millisecond))
		}
	}
}

// hasDisturbedItem reports whether a 2xx response has an ack that failed, or a pushed message that is not in the database.
func hasDisturbedItem(e *hist.Event) bool {
	switch v := e.V.(type) {
	case *hist.AckAnswer:
		return slices.ContainsFunc(*v, func(r hist.AckResult) bool { return !r.Success })
	case *hist.PushAnswer:
		return slices.ContainsFunc(*v, func(r hist.PushResult) bool { return r.Status != "queued" && r.Status != "duplicate" })
	}
	return false
}
