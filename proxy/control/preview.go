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

	"github.com/queengate/queengate/internal/demand"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

const levelsTimeout = 5 * time.Second

func previewPlan(c *call, in wire.PlanPatch) (out wire.PlanPreview, _ error) {
	old, err := getPlan(c)
	if err != nil {
		return out, err
	}
	if err := checkPlan(c, in, old); err != nil {
		return out, err
	}
	now := time.Now().UTC()
	changes, err := planChanges(c, old, patched(old, in))
	if err != nil {
		return out, err
	}
	out = wire.PlanPreview{From: now.Add(-demand.Window), To: now, Clusters: len(changes)}
	out.Warnings = append(loadLevels(c, changes), unpredictable(changes)...)
	out.Items, err = c.api.demand.Preview(c.ctx, changes, now)
	return out, err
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
	Slug, Tenant, Cell string
	Overrides          plans.Overrides
	Modes              wire.Modes
	Unbounded, Basis   *string
	MonthMessages      int64
}

// under returns the cluster as gateways would enforce it under p.
func (m *planMember) under(p wire.Plan) *plans.Cluster {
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
		ID: m.ID, BrokerTenant: m.BrokerTenant, Slug: m.Slug, Tenant: m.Tenant, Cell: m.Cell,
		Limits: plans.Merge(policies, values, modes), Features: p.Features,
	}
}

var modesByName = map[string]plans.Mode{"enforce": plans.Enforce, "shadow": plans.Shadow, "off": plans.Off}

// planChanges returns the clusters of a plan in the order of their slugs, with their monthly usage.
func planChanges(c *call, before, after wire.Plan) ([]demand.Change, error) {
	rows, _ := c.db.Query(c.ctx, `SELECT c.id, c.broker_tenant_uuid, c.slug, t.slug, c.cell, c.overrides, c.modes, c.unbounded_retention, c.monthly_basis,
			(SELECT coalesce(sum(messages), 0)::bigint FROM queengate.usage_months
				WHERE cluster_id = c.id AND month = date_trunc('month', now() AT TIME ZONE t.time_zone)::date)
		FROM queengate.clusters c JOIN queengate.tenants t ON t.id = c.tenant_id
		WHERE c.plan_code = $1 AND 'deleting' NOT IN (c.status, t.status) ORDER BY c.slug COLLATE "C"`, before.Code)
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (demand.Change, error) {
		m, err := pgx.RowToStructByPos[planMember](row)
		if live := c.api.opts.Book.Snapshot().ClusterByID(m.ID); live != nil { // this gateway's count may not be saved yet
			m.MonthMessages = max(m.MonthMessages, c.api.opts.Gateway.Gate().Snapshot(live, time.Now()).MonthMessages)
		}
		return demand.Change{Before: m.under(before), After: m.under(after), Levels: map[string]int64{plans.LimitMonth: m.MonthMessages}}, err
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

// unpredictable warns of the changes that the recorded demand cannot answer.
func unpredictable(changes []demand.Change) (warnings []string) {
	warn := func(text string, applies func(before, after *plans.Limits) bool) {
		if slices.ContainsFunc(changes, func(c demand.Change) bool { return applies(&c.Before.Limits, &c.After.Limits) }) {
			warnings = append(warnings, text)
		}
	}
	for _, name := range []string{plans.LimitKeyRequests, plans.LimitKeyMessages} {
		warn("Enforcing "+name+" is not previewed, because demand is not recorded per key. See each cluster's shadow counts.",
			func(before, after *plans.Limits) bool {
				return before.Mode(name) != plans.Enforce && after.Mode(name) == plans.Enforce
			})
	}
	warn("Deliveries would count towards the monthly quota from now on. The preview uses the month as counted so far.",
		func(before, after *plans.Limits) bool {
			return after.MonthlyMessages != nil && after.Basis > before.Basis
		})
	return warnings
}
