package control

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/controlplane/billing"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/demand"
	"github.com/queengate/queengate/wire"
)

const (
	levelsTimeout = 5 * time.Second
	// On a plan with more clusters, a raised limit is replayed only for those that had refusals.
	maxFullyReplayed = 200
	// maxImpacts bounds each list of a preview, which can have an entry for every limit of every cluster.
	maxImpacts = 5000
)

func previewPlan(c *call, in wire.PlanPatch) (out wire.PlanPreview, _ error) {
	old, err := getPlan(c)
	if err != nil {
		return out, err
	}
	if err := checkPlan(c, in, old); err != nil {
		return out, err
	}
	members, err := planMembers(c, "c.plan_code = $1", old.Code)
	if err != nil {
		return out, err
	}
	changes, plan := make([]demand.Change, len(members)), patched(old, in)
	if plan.Price, err = patchedPrice(c, in, old.Price); err != nil {
		return out, err
	}
	for i, m := range members {
		changes[i] = demand.Change{Before: m.under(old), After: m.under(plan), Levels: m.levels()}
		if m.HadRefusals || len(members) <= maxFullyReplayed {
			changes[i].Replay = demand.ChangedLimits
		}
	}
	if out, err = preview(c, changes); err != nil {
		return out, err
	}
	err = addCosts(c, &out, members, false, func(m planMember) (_, _ billing.Terms) { return m.terms(old), m.terms(plan) })
	return out, err
}

// previewCluster replays all limits, so it also shows the refusals that the change does nothing about.
func previewCluster(c *call, in wire.ClusterPatch) (out wire.PlanPreview, _ error) {
	members, err := planMembers(c, "c.id = $1", c.cluster)
	if err != nil {
		return out, err
	}
	if len(members) == 0 {
		return out, wire.Errorf(wire.Conflict, "the cluster is being deleted")
	}
	before := members[0]
	after := before.patched(in)
	if after.Plan != before.Plan {
		if err := c.exec("plan", "SELECT queengate.check_assignable($1)", after.Plan); err != nil {
			return out, err
		}
	}
	old, oldErr := one[wire.Plan](c, "plan", selectPlans+" WHERE code = $1", before.Plan)
	plan, err := one[wire.Plan](c, "plan", selectPlans+" WHERE code = $1", after.Plan)
	if err := cmp.Or(oldErr, err); err != nil {
		return out, err
	}
	if err := cmp.Or(checkOverridesOf(c, "overrides", in.Overrides, plan), checkModes(c, "modes", in.Modes)); err != nil {
		return out, err
	}
	out, err = preview(c, []demand.Change{{Before: before.under(old), After: after.under(plan), Levels: before.levels(), Replay: demand.AllLimits}})
	if err != nil {
		return out, err
	}
	err = addCosts(c, &out, members, in.Plan != nil, func(planMember) (_, _ billing.Terms) { return before.terms(old), after.terms(plan) })
	return out, err
}

func preview(c *call, changes []demand.Change) (wire.PlanPreview, error) {
	now := time.Now().UTC()
	warnings := slices.Concat(smallBursts(changes), loadLevels(c, changes), unpredictable(changes))
	impacts, err := c.api.demand.Preview(c.ctx, changes, now)
	out := wire.PlanPreview{
		From: now.Add(-demand.Window), To: now, Clusters: len(changes), Items: impacts.Worse, Remaining: impacts.Remaining, Warnings: warnings,
	}
	shortenImpacts(&out)
	return out, err
}

func shortenImpacts(p *wire.PlanPreview) {
	shorten := func(list []wire.PlanImpact, what string) []wire.PlanImpact {
		if len(list) <= maxImpacts {
			return list
		}
		p.Warnings = append(p.Warnings, fmt.Sprintf("%d limits of clusters %s. Only the first %d are listed.", len(list), what, maxImpacts))
		return list[:maxImpacts]
	}
	p.Items = shorten(p.Items, "would restrict them more")
	p.Remaining = shorten(p.Remaining, "restrict them already")
}

// patched applies the fields of a patch that bear on enforcement.
func patched(p wire.Plan, in wire.PlanPatch) wire.Plan {
	p.Limits = maps.Clone(p.Limits)
	maps.Copy(p.Limits, in.Limits)
	if in.Features != nil {
		p.Features = in.Features
	}
	if in.Modes != nil {
		p.Modes = in.Modes
	}
	p.UnboundedRetention = *cmp.Or(in.UnboundedRetention, &p.UnboundedRetention)
	p.MonthlyBasis = *cmp.Or(in.MonthlyBasis, &p.MonthlyBasis)
	return p
}

// planMember is a cluster with its differences from its plan.
type planMember struct {
	ID, BrokerTenant   uuid.UUID
	TenantID           uuid.UUID
	Slug, Tenant, Cell string
	Plan               string
	Overrides          plans.Overrides
	Modes              wire.Modes
	Unbounded, Basis   *string
	MonthMessages      int64
	HadRefusals        bool
	Schedules          int64
}

// patched applies the fields of a patch that bear on enforcement.
func (m planMember) patched(in wire.ClusterPatch) planMember {
	policy := func(given, current *string) *string {
		if given != nil && *given == "inherit" {
			return nil
		}
		return cmp.Or(given, current)
	}
	m.Plan, m.Unbounded, m.Basis = *cmp.Or(in.Plan, &m.Plan), policy(in.UnboundedRetention, m.Unbounded), policy(in.MonthlyBasis, m.Basis)
	if in.Overrides != nil {
		m.Overrides = plans.Overrides(in.Overrides)
	}
	if in.Modes != nil {
		m.Modes = in.Modes
	}
	return m
}

func (m planMember) levels() map[string]int64 {
	return map[string]int64{plans.LimitMonth: m.MonthMessages, plans.LimitSchedules: m.Schedules}
}

// under returns the cluster as gateways would enforce it under p.
func (m planMember) under(p wire.Plan) *plans.Cluster {
	values, modes := plans.Overrides(maps.Clone(p.Limits)), map[string]plans.Mode{}
	maps.Copy(values, m.Overrides)
	for _, layer := range []wire.Modes{p.Modes, m.Modes} {
		for name, mode := range layer {
			modes[name] = modesByName[mode]
		}
	}
	policies := plans.Limits{
		Unbounded: plans.ParseUnbounded(*cmp.Or(m.Unbounded, &p.UnboundedRetention)), Basis: plans.ParseBasis(*cmp.Or(m.Basis, &p.MonthlyBasis)),
	}
	return &plans.Cluster{
		ID: m.ID, BrokerTenant: m.BrokerTenant, Slug: m.Slug, TenantID: m.TenantID, Tenant: m.Tenant, Cell: m.Cell,
		Limits: plans.Merge(policies, values, modes), Features: p.Features,
	}
}

var modesByName = map[string]plans.Mode{"enforce": plans.Enforce, "shadow": plans.Shadow, "off": plans.Off}

// planMembers returns the clusters that meet a condition on c and $1, in the order of their slugs.
func planMembers(c *call, condition string, arg any) ([]planMember, error) {
	rows, _ := c.db.Query(c.ctx, `SELECT c.id, c.broker_tenant_uuid, t.id, c.slug, t.slug, c.cell, c.plan_code, c.overrides, c.modes,
			c.unbounded_retention, c.monthly_basis,
			(SELECT coalesce(sum(messages), 0)::bigint FROM queengate.usage_months
				WHERE cluster_id = c.id AND month = date_trunc('month', now() AT TIME ZONE t.time_zone)::date),
			(SELECT at FROM queengate.refusals WHERE cluster_id = c.id ORDER BY at LIMIT 1) IS NOT NULL,
			(SELECT count(*) FROM queengate.schedules WHERE cluster_id = c.id)
		FROM queengate.clusters c JOIN queengate.tenants t ON t.id = c.tenant_id
		WHERE `+condition+` AND 'deleting' NOT IN (c.status, t.status) ORDER BY c.slug COLLATE "C"`, arg)
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (planMember, error) {
		m, err := pgx.RowToStructByPos[planMember](row)
		if live := c.api.opts.Cache.Snapshot().ClusterByID(m.ID); live != nil { // this gateway's count may not be saved yet
			m.MonthMessages = max(m.MonthMessages, c.api.opts.Gateway.Limiter().Snapshot(live, time.Now()).MonthMessages)
		}
		return m, err
	})
}

// loadLevels adds the counts and sizes that brokers know, and returns a warning for each cell that did not fully respond.
func loadLevels(c *call, changes []demand.Change) []string {
	byCell, levels := map[string][]uuid.UUID{}, map[uuid.UUID]map[string]int64{}
	for _, change := range changes {
		if cluster := change.After; change.NeedsLevels() {
			byCell[cluster.Cell], levels[cluster.BrokerTenant] = append(byCell[cluster.Cell], cluster.BrokerTenant), change.Levels
		}
	}
	ctx, cancel := context.WithTimeout(c.ctx, levelsTimeout)
	defer cancel()
	warnings := make([]string, len(byCell))
	var asking sync.WaitGroup
	for i, cell := range slices.Sorted(maps.Keys(byCell)) {
		asking.Go(func() {
			err := c.api.opts.Gateway.Cells().Levels(ctx, cell, byCell[cell], func(tenant uuid.UUID, limit string, level int64) {
				levels[tenant][limit] = max(levels[tenant][limit], level)
			})
			if err != nil {
				c.api.opts.Log.Warn("cannot load counts and sizes for a plan preview", "cell", cell, "err", err)
				warnings[i] = fmt.Sprintf("Not every broker of cell %s reported current counts and sizes, so its clusters may be missing.", cell)
			}
		})
	}
	asking.Wait()
	return slices.DeleteFunc(warnings, func(w string) bool { return w == "" })
}

// smallBursts warns of each rate that a change leaves with a burst below one second of that rate, which happens when a rate
// is raised and its burst is forgotten. It names the first such cluster.
func smallBursts(changes []demand.Change) (warnings []string) {
	for _, d := range plans.Definitions() {
		if d.Burst == "" {
			continue
		}
		for _, change := range changes {
			oldRate, oldBurst := d.Rate(&change.Before.Limits)
			rate, burst := d.Rate(&change.After.Limits)
			if rate == nil || *burst >= *rate || change.After.Limits.Mode(d.Name) == plans.Off || oldRate != nil && *oldRate == *rate && *oldBurst == *burst {
				continue
			}
			effect := "a larger batch gets 413"
			if d.Name == plans.LimitRequests || d.Name == plans.LimitDelivery {
				effect = "more than that at once is throttled"
			}
			warnings = append(warnings, fmt.Sprintf("%s of %s would be %.10g per second, but its burst only %.10g, so %s. Raise %s too.",
				d.Label, change.After.Slug, *rate, *burst, effect, d.Burst))
			break
		}
	}
	return warnings
}

// unpredictable warns of the changes that the recorded demand cannot answer.
func unpredictable(changes []demand.Change) (warnings []string) {
	warn := func(text string, applies func(before, after *plans.Limits) bool) {
		if slices.ContainsFunc(changes, func(c demand.Change) bool { return applies(&c.Before.Limits, &c.After.Limits) }) {
			warnings = append(warnings, text)
		}
	}
	for _, d := range plans.Definitions() {
		warn("Enforcing "+d.Key+" is not previewed, because demand is not recorded per key. See each cluster's shadow counts.",
			func(before, after *plans.Limits) bool {
				return d.Key != "" && before.Mode(d.Key) != plans.Enforce && after.Mode(d.Key) == plans.Enforce
			})
	}
	warn("Deliveries would count towards the monthly quota from now on. The preview uses the month as counted so far.",
		func(before, after *plans.Limits) bool {
			return after.MonthlyMessages != nil && after.Basis > before.Basis
		})
	return warnings
}
