package proxy

import (
	"slices"

	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// measurers holds, by route, the function that scans a body and adds its cost to ask. Each route group registers its own.
var measurers = map[wire.Op]func(ex *exchange, ask quota.Ask, body []byte) (quota.Ask, error){}

// requirement is what an operation in a body needs beyond what its route does.
type requirement struct {
	feature wire.Feature // "" for none
	flow    wire.Flow
	class   wire.Class
}

// require records a kind of operation found in the body, for allowBody to check.
func (ex *exchange) require(feature wire.Feature, flow wire.Flow, class wire.Class) {
	if r := (requirement{feature, flow, class}); !slices.Contains(ex.requirements, r) {
		ex.requirements = append(ex.requirements, r)
	}
}

// allowBody checks the cluster's state, its plan features and the principal's role against the operations in the body.
func (g *Gateway) allowBody(ex *exchange) *wire.Error {
	for _, r := range ex.requirements {
		if e := quota.AskLife(ex.cluster.Status, r.flow); e != nil {
			return e
		}
		if r.feature != "" && r.flow.In() && !ex.cluster.Features[string(r.feature)] {
			return wire.Errorf(wire.FeatureGated, "the plan does not include %s", r.feature)
		}
		if err := auth.Allow(g.book.Snapshot(), &ex.principal, ex.cluster, r.class); err != nil {
			return wire.AsError(err)
		}
	}
	return g.allowAcks(ex)
}
