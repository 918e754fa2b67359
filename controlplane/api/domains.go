package control

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/network/dnsname"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

const (
	ownershipPrefix  = "_queengate."
	maxDomainLength  = 253 - len(ownershipPrefix)
	ownershipTimeout = 10 * time.Second
)

func domainRoutes() []route {
	return under("/clusters/{cluster}", scopeClusters, roleAdmin, []route{
		{method: "GET", console: "/domains", summary: "List custom domains", query: paged(), handler: noBody(listDomains)},
		{method: "POST", console: "/domains", summary: "Add a custom domain", status: http.StatusCreated, handler: withBody(addDomain)},
		{method: "GET", console: "/domains/{domain}", summary: "Get a custom domain", handler: noBody(getDomain)},
		{method: "DELETE", console: "/domains/{domain}", summary: "Remove a custom domain and its certificate", handler: noBody(removeDomain)},
		{
			method: "POST", console: "/domains/{domain}/verify", summary: "Check a domain's TXT record, or retry its failed certificate order",
			prepare: checkOwnership, handler: noBody(verifyDomain),
		},
	})
}

// The join on the cluster keeps a pending claim from showing another tenant's certificate.
const selectDomains = `SELECT d.name, '` + ownershipPrefix + `' || d.name AS txt_name, d.token AS txt_value,
		k.slug || '.' || trim(lower(($2::text[])[1] COLLATE "C"), '.') AS target, d.created_at, d.verified_at,
		c.not_after AS expires_at, c.last_error AS error,
		CASE WHEN d.verified_at IS NULL THEN 'pending' WHEN c.not_after <= now() THEN 'expired' WHEN c.failures > 0 THEN 'failing'
			WHEN c.not_after IS NULL THEN 'verified' ELSE 'active' END AS status
	FROM queengate.custom_domains d JOIN queengate.clusters k ON k.id = d.cluster_id
	LEFT JOIN queengate.certificates c ON c.name = d.name AND c.cluster_id = d.cluster_id
	WHERE d.cluster_id = $1`

func listDomains(c *call) (wire.List[wire.Domain], error) {
	return list[wire.Domain](c, listing{sql: selectDomains, args: []any{c.cluster, c.api.opts.Domains}, key: "name"})
}

func getDomain(c *call) (wire.Domain, error) {
	name, err := parse.Domain(c.r.PathValue("domain"))
	if err != nil {
		return wire.Domain{}, notFound("domain")
	}
	return readDomain(c, name)
}

func readDomain(c *call, name string) (wire.Domain, error) {
	return one[wire.Domain](c, "domain", selectDomains+" AND d.name = $3", c.cluster, c.api.opts.Domains, name)
}

func addDomain(c *call, in wire.DomainCreate) (wire.Domain, error) {
	name, err := parse.Domain(in.Name)
	switch {
	case err != nil:
		return wire.Domain{}, badField("name", "%v", err)
	case len(name) > maxDomainLength:
		return wire.Domain{}, badField("name", "must have at most %d characters", maxDomainLength)
	case c.api.isReserved(name):
		return wire.Domain{}, badField("name", "%s belongs to this service: use a domain of your own", name)
	}
	if err := c.exec("name", "SELECT queengate.add_domain($1, $2)", c.cluster, name); err != nil {
		return wire.Domain{}, err
	}
	return readDomain(c, name)
}

func (a *API) isReserved(name string) bool {
	_, shared := a.opts.Gateway.HostCluster(name)
	return shared || dnsname.Within(name, "localhost") || slices.ContainsFunc(a.opts.Domains, func(domain string) bool {
		return dnsname.Within(name, strings.ToLower(strings.Trim(domain, ".")))
	})
}

// checkOwnership looks for a pending domain's token in the DNS, and leaves the token in c.prepared. Its errors do not
// repeat what the resolver said, which may be internal.
func checkOwnership(c *call) error {
	if err := c.resolvePath(); err != nil {
		return err
	}
	d, err := getDomain(c)
	if c.prepared = d.TXTValue; err != nil || d.VerifiedAt != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.ctx, ownershipTimeout)
	defer cancel()
	values, err := dnsname.Resolver(c.api.opts.Resolvers).LookupTXT(ctx, d.TXTName+".") // the dot disables search domains
	if failure, ok := errors.AsType[*net.DNSError](err); ok && !failure.IsNotFound {
		c.api.opts.Log.Info("cannot look up a domain's ownership record", "name", d.TXTName, "err", err)
		return wire.Errorf(wire.Conflict, "the DNS lookup of %s failed: check the domain's name servers and try again", d.TXTName)
	}
	if !slices.Contains(values, d.TXTValue) {
		return wire.Errorf(wire.Conflict, "no TXT record %s with the value %s was found: create it, wait for DNS to update and try again",
			d.TXTName, d.TXTValue)
	}
	return nil
}

func verifyDomain(c *call) (wire.Domain, error) {
	d, err := getDomain(c)
	if err != nil {
		return d, err
	}
	if c.prepared != d.TXTValue {
		return d, wire.Errorf(wire.Conflict, "the domain was added again during the check and has a new TXT value")
	}
	if err := c.exec("", "SELECT queengate.verify_domain($1, $2)", c.cluster, d.Name); err != nil {
		return d, err
	}
	return getDomain(c)
}

func removeDomain(c *call) (wire.OK, error) {
	d, err := getDomain(c)
	if err != nil {
		return wire.OK{}, err
	}
	return c.act("SELECT queengate.remove_domain($1, $2)", c.cluster, d.Name)
}
