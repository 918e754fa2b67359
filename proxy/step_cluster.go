package proxy

import (
	"bytes"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/parse"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/wire"
)

// hostTable maps Host headers to clusters. It is immutable.
type hostTable struct {
	shared  map[string]struct{} // Config.SharedHosts
	domains map[string]struct{} // Config.Domains
}

func newHostTable(c *Config) *hostTable {
	h := &hostTable{shared: map[string]struct{}{}, domains: map[string]struct{}{}}
	for _, text := range c.SharedHosts {
		host, _ := parse.Host(text) // Validate has checked both lists
		h.shared[host] = struct{}{}
	}
	for _, text := range c.Domains {
		domain, _ := parse.HostSuffix(text)
		h.domains[domain] = struct{}{}
	}
	return h
}

// target is the cluster that a request's headers name, before authentication.
type target struct {
	shared  bool           // the host names no cluster: the credential does
	cluster *plans.Cluster // of a host of its own; on a shared host the one named to act on; nil: none that exists
}

// locate returns the target of a request. It must not be revealed before the credential is verified.
func (h *hostTable) locate(ex *exchange, snap *plans.Snapshot) target {
	var room [256]byte
	host, ok := edge.AppendHost(room[:0], ex.headers.Host)
	switch {
	case !ok:
		return target{}
	case !h.isShared(host):
		return target{cluster: h.clusterOfHost(host, snap)}
	case ex.headers.HasActCluster:
		return target{shared: true, cluster: clusterRef(ex.headers.ActCluster, snap)}
	}
	return target{shared: true}
}

// resolveCluster returns the cluster on which an authenticated request acts. A cluster's own host names it, and the
// credential must agree. On a shared host the credential names it: a key belongs to one cluster, and a token has a claim
// or comes with X-Queen-Act-Cluster. An unknown cluster is refused like one on which the token has no role.
func resolveCluster(ex *exchange, snap *plans.Snapshot) (*plans.Cluster, *wire.Error) {
	p := &ex.principal
	if p.Key != nil && ex.headers.HasActCluster {
		return nil, wire.Errorf(wire.Forbidden, "a key acts on its own cluster only")
	}
	if ex.target.shared {
		return credentialCluster(ex, snap)
	}
	own := ex.target.cluster
	if own == nil {
		return nil, &wire.Error{Code: wire.ClusterUnknown}
	}
	switch {
	case p.Key != nil && p.Key.Cluster.ID != own.ID:
		return nil, wire.Errorf(wire.Forbidden, "the key belongs to another cluster")
	case p.Key == nil && p.Cluster != uuid.Nil && p.Cluster != own.ID:
		return nil, wire.Errorf(wire.Forbidden, "the token is not valid for this cluster")
	case ex.headers.HasActCluster:
		if act := clusterRef(ex.headers.ActCluster, snap); act == nil || act.ID != own.ID {
			return nil, &wire.Error{Code: wire.Forbidden}
		}
	}
	return own, nil
}

// credentialCluster returns the cluster the credential itself names.
func credentialCluster(ex *exchange, snap *plans.Snapshot) (*plans.Cluster, *wire.Error) {
	p := &ex.principal
	if p.Key != nil {
		return p.Key.Cluster, nil
	}
	claimed := snap.ClusterByID(p.Cluster)
	if !ex.headers.HasActCluster {
		if p.Cluster == uuid.Nil {
			return nil, wire.Errorf(wire.Forbidden, "name the cluster to act on with %s", wire.HeaderActCluster)
		}
		if claimed == nil {
			return nil, &wire.Error{Code: wire.Forbidden}
		}
		return claimed, nil
	}
	act := ex.target.cluster
	if act == nil {
		return nil, &wire.Error{Code: wire.Forbidden}
	}
	if p.Cluster != uuid.Nil && p.Cluster != act.ID {
		return nil, wire.Errorf(wire.Forbidden, "the token is not valid for this cluster")
	}
	return act, nil
}

func (h *hostTable) isShared(host []byte) bool {
	_, shared := h.shared[string(host)]
	return shared
}

// clusterOfHost reads the first label of a canonical host as a cluster's slug, under the configured domains if there are
// any. Outside those domains, a verified custom domain comes first.
func (h *hostTable) clusterOfHost(host []byte, snap *plans.Snapshot) *plans.Cluster {
	label, rest, _ := bytes.Cut(host, []byte{'.'})
	if _, ours := h.domains[string(rest)]; !ours {
		if cluster := snap.ClusterByDomain(host); cluster != nil || len(h.domains) > 0 {
			return cluster
		}
	}
	return snap.ClusterBySlug(string(label))
}

// clusterRef reads a slug or an id.
func clusterRef(ref []byte, snap *plans.Snapshot) *plans.Cluster {
	if len(ref) == len(uuid.Nil.String()) {
		if id, err := uuid.ParseBytes(ref); err == nil {
			return snap.ClusterByID(id)
		}
	}
	return snap.ClusterBySlug(string(bytes.ToLower(ref)))
}

// countConnection sets ex.load, and counts the connection against the limit of the first cluster served on it.
func (g *Gateway) countConnection(c *clientConn) *wire.Error {
	ex := &c.ex
	ex.span.SetCluster(ex.cluster.Slug)
	if c.load != nil && c.load.ID == ex.cluster.ID && !c.load.Moved() {
		ex.load = c.load
	} else {
		ex.load = g.loads.Cluster(ex.cluster.ID)
	}
	if ex.route != nil && onlyReads(ex.route) {
		ex.load.TouchRead(ex.start)
	} else {
		ex.load.Touch(ex.start)
	}
	if c.load == nil {
		c.load = ex.load
		if n := c.CountIn(&ex.load.Conns); g.cfg.MaxClusterConns >= 0 && n > int64(g.cfg.MaxClusterConns) {
			return overloaded("the cluster has too many clients on this gateway")
		}
	}
	return nil
}

// HostCluster returns the cluster that a Host header names, or nil, and whether the host is a shared one.
func (g *Gateway) HostCluster(host string) (_ *plans.Cluster, shared bool) {
	var ex exchange
	ex.headers.Host = []byte(host)
	at := g.hosts.locate(&ex, g.book.Snapshot())
	return at.cluster, at.shared
}

// onlyReads reports whether a route polls or reads, so that it adds nothing to the gate's storage estimate.
func onlyReads(r *wire.Route) bool {
	return r.Cost == wire.CostDelivery || r.Class == wire.ClassRead || fetches(r)
}
