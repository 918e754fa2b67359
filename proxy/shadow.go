package proxy

import (
	"strings"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

var shadowedHeader = []byte(wire.HeaderShadowed)

// countShadowed counts the limits that a broker names in wire.HeaderShadowed, and reports one of them in the limit headers
// and the access log, as for the gateway's own limits.
func (g *Gateway) countShadowed(ex *exchange, names string) {
	for name := range strings.FieldsSeq(names) {
		d, _ := plans.Define(name)
		if limit := d.Amount(&ex.cluster.Limits); limit != nil {
			g.gate.BrokerShadowed(ex.cluster, name)
			ex.report = quota.Report{Name: name, Limit: float64(*limit), Mode: plans.Shadow, Shadowed: true}
		}
	}
}
