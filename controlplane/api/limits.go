package control

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

func limitRoutes() []route {
	return []route{
		{
			method: "GET", admin: "/clusters/{cluster}/effective", scope: scopeClusters, orScope: scopeUsage, console: "/limits", role: roleMember,
			summary: "Get effective limits with live levels and refusal counts", handler: noBody(getEffective),
			apiKeys: true, tokens: true, keyManagers: true,
		},
		{
			method: "GET", admin: "/clusters/{cluster}/limits/{limit}/history", scope: scopeClusters, orScope: scopeUsage,
			console: "/limits/{limit}/history", role: roleMember, apiKeys: true, keyManagers: true, query: []string{"window"},
			parameterDocs: map[string]string{"limit": "One of " + historyLimits + ".", "window": "1h (default) or 24h."},
			summary:       "Get the recent demand on a limit, with a value that would have sufficed", handler: noBody(getLimitHistory),
		},
		{method: "GET", console: "/overview", role: roleMember, summary: "Get a summary of the cluster", handler: noBody(getOverview)},
	}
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

// enforcedCluster returns the request's cluster and its plan as this gateway enforces them.
func enforcedCluster(c *call) (*plans.Cluster, *plans.Plan, error) {
	c.catchUp() // another gateway may just have created or changed the cluster
	snap := c.api.opts.Cache.Snapshot()
	cluster := snap.ClusterByID(c.cluster)
	if cluster == nil {
		return nil, nil, wire.Errorf(wire.DatabaseUnavailable, "this gateway has not loaded the cluster yet")
	}
	return cluster, snap.Plan(cluster.PlanCode), nil
}

func readUsage(c *call) (u usage, err error) {
	gateway, now := c.api.opts.Gateway, time.Now()
	if u.cluster, u.plan, err = enforcedCluster(c); err != nil {
		return u, err
	}
	limits := &u.cluster.Limits
	u.month = now.In(limits.Zone.Location()).Format("2006-01")

	ctx, cancel := context.WithTimeout(c.ctx, brokerTimeout)
	defer cancel()
	u.status = gateway.Limiter().Status(ctx, u.cluster, time.Now())
	u.levels = gateway.Limiter().Snapshot(u.cluster, time.Now())
	// The gateway tracks storage only for busy clusters with a storage limit, so ask the cell.
	if bytes, err := gateway.Cells().Retained(ctx, u.cluster); err == nil {
		u.retained = &bytes
	}
	saved, err := value[int64](c, "", `SELECT coalesce(sum(messages), 0)::bigint FROM queengate.usage_months
		WHERE cluster_id = $1 AND month = to_date($2, 'YYYY-MM')`, c.cluster, u.month)
	u.levels.MonthMessages = max(u.levels.MonthMessages, saved)

	if limits.MaxRetainedBytes != nil && limits.Mode(plans.LimitStorage) == plans.Enforce &&
		(u.levels.StorageBlocked || u.retained != nil && quota.BlocksPushes(u.cluster, *u.retained)) {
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
	if err := addSavedRefusals(c, u.status.Limits); err != nil {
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
	held := brokerLevels(c, u.cluster)
	if err == nil {
		held[plans.LimitSchedules], err = value[int64](c, "", "SELECT count(*) FROM queengate.schedules WHERE cluster_id = $1", c.cluster)
	}
	for _, s := range u.status.Limits {
		if s.Name == "refusals" && s.Refused.Count > 0 {
			out.DelayedRefusals, out.LastDelayedAt = s.Refused.Count, &s.Refused.Last
		}
		if d, ok := plans.Define(s.Name); ok {
			if n, known := held[s.Name]; known && (d.AtBroker() || s.Name == plans.LimitSchedules || s.Name == plans.LimitPartitions && s.Used != nil) {
				s.Used = &n
			}
			out.Levels = append(out.Levels, u.level(d, s, out.Limits))
		}
	}
	return out, err
}

// brokerLevels returns what the cluster holds by the name of the limit, as far as its brokers respond.
func brokerLevels(c *call, cluster *plans.Cluster) map[string]int64 {
	ctx, cancel := context.WithTimeout(c.ctx, brokerTimeout)
	defer cancel()
	levels := map[string]int64{}
	err := c.api.opts.Gateway.Cells().Levels(ctx, cluster.Cell, []uuid.UUID{cluster.BrokerTenant}, func(_ uuid.UUID, limit string, n int64) {
		levels[limit] = max(levels[limit], n)
	})
	if _, owned := levels[wire.LimitEphemeralBytes]; !owned && err == nil {
		levels[wire.LimitEphemeralBytes] = 0
	}
	return levels
}

func (u *usage) level(d plans.Definition, s quota.LimitStatus, limits wire.Limits) wire.LimitLevel {
	level := wire.LimitLevel{
		Name: s.Name, Field: d.Column, Unit: d.Unit, Mode: s.Mode.String(), Limit: limits[d.Column], Burst: limits[d.Burst],
		Refused: s.Refused.Count, Shadowed: s.Shadowed.Count, ResumeAt: s.ResumeAt,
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
		Limits:  cluster.Limits.ByName(), Features: cluster.Features, KafkaAddr: c.api.opts.KafkaAddr,
	}
	if len(u.blocks) > 0 {
		out.PushBlock, out.Storage.OverQuota = &u.blocks[0], u.blocks[0] == "storage"
	}
	return out, nil
}
