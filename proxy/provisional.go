package proxy

import (
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// The gateway may repeat a refused Kafka call without the client ever seeing the refusal. Such a refusal is provisional: it is
// counted, logged and billed only once it is sent.

// provisionalRefusal holds what recordRefusal and finish need later.
type provisionalRefusal struct {
	err      *wire.Error
	status   int
	source   string
	bytesOut int
	demand   *quota.Request // of a call that the plan has refused
}

// confirmRefusal records the exchange's provisional refusal, if it has one.
func (g *Gateway) confirmRefusal(ex *exchange) {
	r := ex.provisional
	if r == nil {
		return
	}
	ex.provisional, ex.mayRepeat = nil, false
	if r.demand != nil {
		ex.recordRefusedDemand(r.demand, r.err)
	}
	g.recorder.recordRefusal(ex, r.err, r.status, r.source)
	g.finish(ex, r.status, r.err.Code, refusingLimit(r.err), r.bytesOut)
}

// dropRefusal forgets the exchange's provisional refusal. Only its trace shows the attempt.
func (ex *exchange) dropRefusal() {
	r := ex.provisional
	if r == nil {
		return
	}
	ex.provisional = nil
	attempt := httpkit.Access{RequestID: ex.id, Status: r.status, Code: string(r.err.Code), Method: ex.route.Method, Route: ex.route.Pattern}
	attempt.EndSpan(ex.span)
}

// refusingLimit returns the name of the limit that e is a refusal of, or "".
func refusingLimit(e *wire.Error) string {
	if e.Limit == nil {
		return ""
	}
	return e.Limit.Name
}
