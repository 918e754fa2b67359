package proxy

import (
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/internal/longpoll"
	"github.com/queengate/queengate/wire"
)

// parkedRequest is a waiting request with the authorization under which it waits. The headers in its connection's
// exchange do not change while it is registered.
type parkedRequest struct {
	longpoll.Request
	conn *clientConn

	// As of the last Recheck; guarded by the registry's lock.
	cluster   *plans.Cluster
	principal auth.Principal
}

// park registers the request that a connection serves, which waits until end. The caller removes it from g.parked.
func (g *Gateway) park(c *clientConn, end time.Time) *longpoll.Request {
	p := &parkedRequest{conn: c, cluster: c.ex.cluster, principal: c.ex.principal}
	p.Request = longpoll.Request{
		Authorization: p, Deadline: end.Add(g.cfg.LongPollGrace), Pop: c.ex.pops(), Delayed: c.ex.report.Delay != nil,
	}
	g.parked.Add(&p.Request)
	return &p.Request
}

// Expires implements longpoll.Authorization.
func (p *parkedRequest) Expires() time.Time { return p.principal.Ends }

// Recheck implements longpoll.Authorization. It repeats the steps of evaluate from authenticate to authorize, or only a
// few lookups if the cluster and the credential are unchanged.
func (p *parkedRequest) Recheck(snap *plans.Snapshot, now time.Time) (renewed bool, _ *wire.Error) {
	g, ex := p.conn.gateway, &p.conn.ex
	if snap.ClusterByID(p.cluster.ID) == p.cluster && g.verifier.Stands(snap, &p.principal, p.cluster.TenantID, now) &&
		ex.authorize(snap, &p.principal, p.cluster) == nil {
		return false, nil
	}
	again := exchange{start: now, headers: ex.headers, client: ex.client, route: ex.route}
	if e := g.authenticator.verify(&again, snap, true); e != nil {
		return false, e
	}
	cluster, e := resolveCluster(&again, snap)
	if e != nil {
		return false, e
	}
	if cluster.ID != p.cluster.ID {
		return false, &wire.Error{Code: wire.ClusterUnknown} // another cluster has its name now
	}
	if again.principal.Restricted() && !ex.principal.Restricted() && ex.hasNamesInBody() {
		return false, errRulesChanged
	}
	if e := ex.authorize(snap, &again.principal, cluster); e != nil {
		return false, e
	}
	p.cluster, p.principal = cluster, again.principal
	return true, nil
}
