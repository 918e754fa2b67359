package control

import (
	"context"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

func limitRoutes() []route {
	return []route{
		{
			method: "GET", admin: "/clusters/{cluster}/effective", scope: scopeClusters, orScope: scopeUsage, console: "/limits", role: roleMember,
			summary: "Get effective limits with live levels and refusal counts", handler: noBody(getEffective),
		},
		{method: "GET", console: "/overview", role: roleMember, summary: "Get a summary of the cluster", handler: noBody(getOverview)},
	}
}

// limitKinds describes each limit by its short name.
var limitKinds = map[string]struct{ unit, field, burst string }{
	plans.LimitRequests:    {"requests_per_second", "max_req_per_sec", "req_burst"},
	plans.LimitMessages:    {"messages_per_second", "max_msgs_per_sec", "msgs_burst"},
	plans.LimitDelivery:    {"messages_per_second", "max_delivery_per_sec", "delivery_burst"},
	plans.LimitKeyRequests: {"requests_per_second", "", ""},
	plans.LimitKeyMessages: {"messages_per_second", "", ""},
	plans.LimitQueues:      {"queues", "max_queues", ""},
	plans.LimitPartitions:  {"partitions", "max_partitions_per_queue", ""},
	plans.LimitPayload:     {"bytes", "max_payload_bytes", ""},
	plans.LimitBatch:       {"items", "max_batch_items", ""},
	plans.LimitBody:        {"bytes", "max_body_bytes", ""},
	plans.LimitRetention:   {"seconds", "max_retention_seconds", ""},
	plans.LimitParked:      {"polls", "max_parked_pops", ""},
	plans.LimitStorage:     {"bytes", "max_retained_bytes", ""},
	plans.LimitMonth:       {"messages", "monthly_msgs_quota", ""},
}

// usage is a cluster as this gateway enforces it, with its live levels.
type usage struct {
	cluster  *plans.Cluster
	plan     *plans.Plan
	status   quota.Status
	levels   quota.Levels
	month    string
	retained *int64   // nil if the cell cannot be reached
	blocks   []string // the quotas that are used up
}

func readUsage(c *call) (u usage, err error) {
	book, gateway, now := c.api.opts.Book, c.api.opts.Gateway, time.Now()
	c.catchUp() // another gateway may just have created or changed the cluster
	snap := book.Snapshot()
	if u.cluster = snap.ClusterByID(c.cluster); u.cluster == nil {
		return u, wire.Errorf(wire.DatabaseUnavailable, "this gateway has not loaded the cluster yet")
	}
	limits := &u.cluster.Limits
	u.plan, u.month = snap.Plan(u.cluster.PlanCode), now.In(limits.Zone.Location()).Format("2006-01")

	ctx, cancel := context.WithTimeout(c.ctx, brokerTimeout)
	defer cancel()
	u.status = gateway.Gate().Status(ctx, u.cluster, time.Now())
	u.levels = gateway.Gate().Snapshot(u.cluster, time.Now())
	// The gateway tracks storage only for busy clusters with a storage limit, so ask the cell.
	if bytes, err := gateway.Cells().Retained(ctx, u.cluster); err == nil {
		u.retained = &bytes
	}
	saved, err := value[int64](c, "", `SELECT coalesce(sum(messages), 0)::bigint FROM queengate.usage_months
		WHERE cluster_id = $1 AND month = to_date($2, 'YYYY-MM')`, c.cluster, u.month)
	u.levels.MonthMessages = max(u.levels.MonthMessages, saved)

	if most := limits.MaxRetainedBytes; most != nil && limits.Mode(plans.LimitStorage) == plans.Enforce &&
		(u.levels.StorageBlocked || u.retained != nil && *u.retained >= *most) {
		u.blocks = append(u.blocks, "storage")
	}
	if most := limits.MonthlyMessages; most != nil && limits.Mode(plans.LimitMonth) == plans.Enforce && u.levels.MonthMessages >= *most {
		u.blocks = append(u.blocks, "monthly_quota")
	}
	return u, err
}

func getEffective(c *call) (wire.EffectiveLimits, error) {
	u, err := readUsage(c)
	if err != nil {
		return wire.EffectiveLimits{}, err
	}
	out, err := one[wire.EffectiveLimits](c, "cluster", `SELECT c.slug AS cluster, p.code AS plan, c.overrides, p.features,
			coalesce(c.unbounded_retention, p.unbounded_retention) AS unbounded_retention,
			coalesce(c.monthly_basis, p.monthly_basis) AS monthly_basis
		FROM queengate.clusters c JOIN queengate.plans p ON p.code = c.plan_code WHERE c.id = $1`, c.cluster)
	out.Limits, out.PlanLimits = u.cluster.Limits.ByName(), u.plan.Limits.ByName()
	out.Month, out.InFlightBytes, out.Partial = u.month, u.levels.ReservedBytes, u.status.Partial
	out.Status, out.BlockReasons = u.cluster.Status.String(), u.blocks
	if u.cluster.Status != plans.Active {
		out.BlockReasons = append(out.BlockReasons, out.Status)
	}
	for _, s := range u.status.Limits {
		if _, ok := limitKinds[s.Name]; ok {
			out.Levels = append(out.Levels, u.level(s, out.Limits))
		}
	}
	return out, err
}

func (u *usage) level(s quota.LimitStatus, limits wire.Limits) wire.LimitLevel {
	kind := limitKinds[s.Name]
	level := wire.LimitLevel{
		Name: s.Name, Field: kind.field, Unit: kind.unit, Mode: s.Mode.String(), Limit: limits[kind.field], Burst: limits[kind.burst],
		Refused: s.Refused.Count, Shadowed: s.Shadowed.Count,
	}
	if s.Refused.Count > 0 {
		level.LastRefusedAt = &s.Refused.Last
	}
	switch {
	case s.Bucket != nil:
		level.Used = new(max(0, s.Bucket.Burst-s.Bucket.Level))
	case s.Name == plans.LimitStorage && u.retained != nil:
		level.Used = new(float64(*u.retained))
	case s.Name == plans.LimitMonth:
		level.Used = new(float64(u.levels.MonthMessages))
	case s.Used != nil:
		level.Used = new(float64(*s.Used))
	}
	return level
}

func getOverview(c *call) (wire.ConsoleOverview, error) {
	u, err := readUsage(c)
	if err != nil {
		return wire.ConsoleOverview{}, err
	}
	cluster := u.cluster
	out := wire.ConsoleOverview{
		ID: cluster.ID, Slug: cluster.Slug, Tenant: cluster.Tenant, Status: cluster.Status.String(), Role: c.caller.roleName,
		Plan:    wire.OverviewPlan{Code: u.plan.Code, Name: u.plan.Name, MonthlyMessages: cluster.Limits.MonthlyMessages},
		Usage:   wire.OverviewUsage{Month: u.month, Messages: u.levels.MonthMessages},
		Storage: wire.OverviewStorage{MaxRetainedBytes: cluster.Limits.MaxRetainedBytes, RetainedBytes: u.retained},
		Limits:  cluster.Limits.ByName(), Features: cluster.Features,
	}
	if len(u.blocks) > 0 {
		out.PushBlock, out.Storage.OverQuota = &u.blocks[0], u.blocks[0] == "storage"
	}
	return out, nil
}
