package proxy

import (
	"bytes"
	"strings"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/wire"
)

// resolveCluster returns the cluster on which an authenticated request acts. A cluster's own host names it, and the
// credential must agree. On a shared host the credential names it: a key belongs to one cluster, and a token has a claim
// or comes with X-Queen-Act-Cluster.
func resolveCluster(ex *exchange, snap *plans.Snapshot) (*plans.Cluster, *wire.Error) {
	if key := ex.principal.Key; key != nil && ex.headers.HasActCluster {
		named := clusterBySlugOrID(ex.headers.ActCluster, snap)
		if named == nil || named.ID != key.Cluster.ID {
			return nil, wire.Errorf(wire.Forbidden, "a key acts on its own cluster only")
		}
	}
	if ex.target.shared {
		return resolveOnSharedHost(ex, snap)
	}
	return resolveOnOwnHost(ex, snap)
}

// resolveOnOwnHost returns the cluster of the host, if the credential and X-Queen-Act-Cluster agree with it.
func resolveOnOwnHost(ex *exchange, snap *plans.Snapshot) (*plans.Cluster, *wire.Error) {
	p, cluster := &ex.principal, ex.target.cluster
	switch {
	case cluster == nil:
		return nil, &wire.Error{Code: wire.ClusterUnknown}
	case p.Key != nil && p.Key.Cluster.ID != cluster.ID:
		return nil, wire.Errorf(wire.Forbidden, "the key belongs to another cluster")
	case p.Key == nil && p.Cluster != uuid.Nil && p.Cluster != cluster.ID:
		return nil, wire.Errorf(wire.Forbidden, "the token is not valid for this cluster")
	}
	if ex.headers.HasActCluster {
		named := clusterBySlugOrID(ex.headers.ActCluster, snap)
		if named == nil || named.ID != cluster.ID {
			return nil, &wire.Error{Code: wire.Forbidden}
		}
	}
	return cluster, nil
}

// resolveOnSharedHost returns the cluster that the credential or X-Queen-Act-Cluster names. An unknown cluster gets 403, like
// one on which the token has no role.
func resolveOnSharedHost(ex *exchange, snap *plans.Snapshot) (*plans.Cluster, *wire.Error) {
	p := &ex.principal
	hasClaim := p.Cluster != uuid.Nil
	var cluster *plans.Cluster
	switch {
	case p.Key != nil:
		return p.Key.Cluster, nil
	case ex.headers.HasActCluster:
		cluster = ex.target.cluster
	case hasClaim:
		cluster = snap.ClusterByID(p.Cluster)
	default:
		return nil, wire.Errorf(wire.Forbidden, "name the cluster to act on with %s", wire.HeaderActCluster)
	}
	if cluster == nil {
		return nil, &wire.Error{Code: wire.Forbidden}
	}
	if hasClaim && p.Cluster != cluster.ID {
		return nil, wire.Errorf(wire.Forbidden, "the token is not valid for this cluster")
	}
	return cluster, nil
}

// countConnection sets ex.load, marks the cluster as active, and counts the connection against the limit of the first cluster
// served on it.
func (g *Gateway) countConnection(c *clientConn) *wire.Error {
	ex := &c.ex
	ex.span.SetCluster(ex.cluster.Slug)
	if c.load != nil && c.load.ID == ex.cluster.ID && !c.load.Moved() {
		ex.load = c.load // saves the lookup
	} else {
		ex.load = g.loads.Cluster(ex.cluster.ID)
	}
	if ex.route != nil && storesNothing(ex.route) {
		ex.load.TouchRead(ex.start)
	} else {
		ex.load.Touch(ex.start)
	}

	if c.load != nil { // an earlier request has counted the connection
		return nil
	}
	c.load = ex.load
	conns := c.CountIn(&ex.load.Conns)
	limit := int64(g.cfg.MaxClusterConns) // negative: none
	if limit >= 0 && conns > limit {
		return overloaded("the cluster has too many clients on this gateway")
	}
	return nil
}

// storesNothing reports whether a route polls or reads, so that it adds nothing to the limiter's storage estimate.
func storesNothing(r *wire.Route) bool {
	return r.Cost == wire.CostDelivery || r.Class == wire.ClassRead || fetches(r)
}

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
	cluster *plans.Cluster // named by the host, or on a shared host by X-Queen-Act-Cluster; nil if there is none
}

// locate returns the target of a request. It must not be revealed before the credential is verified.
func (h *hostTable) locate(ex *exchange, snap *plans.Snapshot) target {
	var buf [256]byte
	host, ok := edge.AppendHost(buf[:0], ex.headers.Host)
	switch {
	case !ok:
		return target{}
	case !h.isShared(host):
		return target{cluster: h.clusterOfHost(host, snap)}
	case ex.headers.HasActCluster:
		return target{shared: true, cluster: clusterBySlugOrID(ex.headers.ActCluster, snap)}
	}
	return target{shared: true}
}

func (h *hostTable) isShared(host []byte) bool {
	_, shared := h.shared[string(host)]
	return shared
}

// clusterOfHost reads the first label of a canonical host as a cluster's slug, under the configured domains if there are
// any. Outside those domains, a verified custom domain comes first.
func (h *hostTable) clusterOfHost(host []byte, snap *plans.Snapshot) *plans.Cluster {
	slug, domain, _ := bytes.Cut(host, []byte{'.'})
	if _, configured := h.domains[string(domain)]; !configured {
		cluster := snap.ClusterByDomain(host)
		if cluster != nil || len(h.domains) > 0 {
			return cluster
		}
	}
	return snap.ClusterBySlug(string(slug))
}

func clusterBySlugOrID(name []byte, snap *plans.Snapshot) *plans.Cluster {
	if len(name) == len(uuid.Nil.String()) {
		if id, err := uuid.ParseBytes(name); err == nil {
			return snap.ClusterByID(id)
		}
	}
	return snap.ClusterBySlug(strings.ToLower(string(name))) // unlike bytes.ToLower, it does not copy a name in lower case
}

// HostCluster returns the cluster that a Host header names, or nil, and whether the host is a shared one.
func (g *Gateway) HostCluster(host string) (_ *plans.Cluster, shared bool) {
	var ex exchange
	ex.headers.Host = []byte(host)
	found := g.hosts.locate(&ex, g.cache.Snapshot())
	return found.cluster, found.shared
}
