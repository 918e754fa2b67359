package control

import (
	"strings"
	"time"

	"github.com/queengate/queengate/proxy/refusals"
	"github.com/queengate/queengate/wire"
)

func refusalRoutes() []route {
	return []route{
		{
			method: "GET", admin: "/refusals", scope: scopeClusters, orScope: scopeUsage, query: paged("cluster", "limit_name"),
			summary: "List the refusals of the last 24 hours, newest first", handler: noBody(listRefusals),
		},
		{
			method: "GET", console: "/refusals", role: roleMember, apiKeys: true, query: paged("limit_name"),
			summary: "List the cluster's refusals of the last 24 hours, newest first", handler: noBody(listRefusals),
		},
		{
			method: "GET", admin: "/refusals/{request_id}", scope: scopeClusters, orScope: scopeUsage, console: "/refusals/{request_id}", role: roleMember,
			summary: "Explain a request that was refused in the last 24 hours", apiKeys: true, ownRequests: true, handler: noBody(getRefusal),
		},
	}
}

func getRefusal(c *call) (wire.Refusal, error) {
	r, err := c.api.refusals.Find(c.ctx, asID(strings.TrimSpace(c.r.PathValue("request_id"))), c.cluster, time.Now())
	if err != nil {
		return r, err
	}
	if c.caller.ownRequestsOnly && (r.Key == nil || r.Key.ID != c.caller.key) {
		return wire.Refusal{}, wire.Errorf(wire.Forbidden,
			"this request had another credential; use that, or an unrestricted key with the scope read")
	}
	err = newAdvisor(c).Advise(c.ctx, &r)
	return r, err
}

func newAdvisor(c *call) *refusals.Advisor {
	return c.api.refusals.NewAdvisor(c.api.opts.Login.SignUpPlans(), c.api.opts.SupportURL)
}

// refusedLimit is the name of the limit in a stored refusal. It must equal the expression of the index refusals_limit_at.
const refusedLimit = `split_part(split_part(detail::text, '"limit":{"name":"', 2), '"', 1)`

// listRefusals has only filters that an index serves, so a page costs the same during a flood of refusals.
func listRefusals(c *call) (out wire.List[wire.Refusal], err error) {
	l := listing{
		sql: "SELECT request_id, cluster_id, at, detail, " + refusedLimit + " AS limit_name FROM queengate.refusals",
		key: "at, request_id", desc: true, choices: map[string][]string{"limit_name": namedLimits()},
	}
	l.where("at >= ?", refusals.Oldest(time.Now()))
	if c.query.Has("cluster") {
		if c.cluster, err = c.findCluster(c.query.Get("cluster")); err != nil {
			return out, err
		}
	}
	if c.console || c.query.Has("cluster") {
		l.where("cluster_id = ?", c.cluster)
	}
	if err := c.api.refusals.Flush(c.ctx); err != nil {
		return out, err
	}
	page, err := list[struct {
		Detail wire.Refusal `json:"detail"`
	}](c, l)
	out.Next = page.Next
	advisor := newAdvisor(c)
	for _, row := range page.Items {
		refusals.Explain(&row.Detail)
		if err := advisor.Advise(c.ctx, &row.Detail); err != nil {
			return out, err
		}
		out.Items = append(out.Items, row.Detail)
	}
	return out, err
}
