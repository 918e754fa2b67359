package manifest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

// A cluster's state is not in the file, so that an apply cannot undo a suspension.
var clusterKind = &kind{"cluster", field{"slug", readSlug}, []field{
	{"tenant", readSlug},
	{"plan", readSlug},
	{"cell", readSlug},
	{"overrides", readLimits},
	{"modes", readModes},
	{"unbounded_retention", scalar(enumOf[wire.ClusterPatch]("UnboundedRetention"))},
	{"monthly_basis", scalar(enumOf[wire.ClusterPatch]("MonthlyBasis"))},
	{"spread", scalar(parseSpread)},
	{"cors_origins", list(50, parseOrigin)},
	{exceedsPlan, readBool},
	{ignoreUnlisted, keepNode},
	{"queues", keepNode},
	{"schedules", keepNode},
	{"keys", keepNode},
	{"members", keepNode},
}, []string{"tenant", "plan"}}

func clusterDefaults() values {
	return values{
		"overrides": planLimits{}, "modes": wire.Modes{}, "spread": 1,
		"unbounded_retention": "inherit", "monthly_basis": "inherit", "cors_origins": []string{},
	}
}

// liveClusters returns the clusters that are not being deleted, by slug.
func (s *Server) liveClusters(ctx context.Context) (map[string]wire.Cluster, error) {
	all, err := control.Collect(s.Control.Clusters(ctx, largePages()))
	live := map[string]wire.Cluster{}
	for _, c := range all {
		if c.Status != "deleting" && c.TenantStatus != "deleting" {
			live[c.Slug] = c
		}
	}
	return live, err
}

func clusterValues(c wire.Cluster) values {
	return values{
		"tenant": c.Tenant, "plan": c.Plan, "overrides": planLimits(c.Overrides), "modes": c.Modes, "spread": c.Spread,
		"unbounded_retention": c.UnboundedRetention, "monthly_basis": c.MonthlyBasis, "cors_origins": sortedSet(c.CORSOrigins),
	}
}

// keepNode leaves a list for File.addCluster.
func keepNode(n *yaml.Node) (any, error) { return n, nil }

func readModes(n *yaml.Node) (any, error) {
	nodes, err := readMapping(n)
	modes := wire.Modes{}
	for name, node := range nodes {
		if modes[name], err = parseMode(resolve(&node).Value); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	return modes, err
}

func parseSpread(text string) (int64, error) {
	n, err := parse.Count(text)
	if err == nil && (n < 1 || n > 256) {
		err = errors.New("want a number from 1 to 256")
	}
	return n, err
}

var (
	defaultPort = regexp.MustCompile(`^(https://.*):443$|^(http://.*):80$`)
	checkOrigin = matching(`^(\*|[a-z][a-z0-9+.-]{0,31}://([a-z0-9._-]{1,253}|\[[0-9a-f:]{2,39}\])(:\d{1,5})?)$`, "* or the form https://app.example.com")
)

// parseOrigin returns an origin as the server stores it.
func parseOrigin(text string) (string, error) {
	return checkOrigin(defaultPort.ReplaceAllString(strings.TrimRight(strings.ToLower(text), "/"), "$1$2"))
}

// diffCluster compares a cluster's own settings, and returns the terms for its contents.
func (d *differ) diffCluster(ctx context.Context, c *clusterSpec) (terms, error) {
	cluster, etag, err := d.Control.Cluster(ctx, c.name)
	switch tenant := c.values.text("tenant"); {
	case status(err) == http.StatusNotFound:
		return d.createCluster(ctx, c)
	case err != nil:
		return terms{}, c.wrap("", err)
	case cluster.Status == "deleting" || cluster.TenantStatus == "deleting":
		return terms{}, trouble(c.wrap("", errDeleting))
	case tenant != "" && tenant != cluster.Tenant:
		return terms{}, trouble(c.errorf("tenant", "the cluster belongs to %s, which cannot be changed", cluster.Tenant))
	}
	if cell := c.values.text("cell"); cell != "" && cell != cluster.Cell {
		d.Notef("Cluster %s stays on cell %s; 'queenctl clusters move' moves it to %s.", c.name, cluster.Cell, cell)
	}
	delete(c.values, "cell")
	var defaults values
	if len(c.values) > 0 { // otherwise the file describes only the contents
		defaults = clusterDefaults()
	}
	finalModes := c.beginRestore(&cluster)
	change, changed := d.compare(c.entry, clusterValues(cluster), clusterValues(cluster), defaults)
	if _, planChanges := d.changedPlans[cluster.Plan]; change == nil && !planChanges && finalModes == nil {
		if !c.needsQueueAPI() {
			return terms{}, nil
		}
		limits, err := d.Control.EffectiveLimits(ctx, c.name)
		return currentTerms(limits), trouble(c.wrap("", err))
	}

	var patch wire.ClusterPatch
	var after wire.Cluster
	if err := cmp.Or(changed.into(&patch), clusterValues(cluster).with(changed).into(&after)); err != nil {
		return terms{}, c.wrap("", err)
	}
	plan, err := d.futurePlan(after.Plan, patch.Plan != nil)
	if err != nil {
		return terms{}, c.errorf("plan", "%w", err)
	}
	if change != nil {
		if err := d.assessCluster(ctx, change, patch, cluster, after, plan); err != nil {
			return terms{}, c.wrap("", err)
		}
		d.add(change, func(ctx context.Context) error {
			_, err := d.Control.UpdateCluster(ctx, c.name, patch, etag)
			return err
		})
	}
	return restoreTerms(plan, after, finalModes), nil
}

// assessCluster finds the risks of a patch, and has the server validate it.
func (d *differ) assessCluster(ctx context.Context, change *Change, patch wire.ClusterPatch, before, after wire.Cluster, plan planSpec) error {
	plans, err := d.plans()
	if err != nil {
		return err
	}
	old := plans[before.Plan]
	riskOmitted(change, "overrides", before.Overrides, patch.Overrides)
	riskOmitted(change, "modes", before.Modes, patch.Modes)
	for _, feature := range lostFeatures(old.Features, plan.Features) {
		change.riskf("refuses requests that use the feature %s", feature)
	}
	for _, origin := range before.CORSOrigins {
		if !slices.Contains(after.CORSOrigins, origin) && !slices.Contains(after.CORSOrigins, "*") {
			change.riskf("refuses web pages from %s", origin)
		}
	}
	if _, unsaved := d.changedPlans[plan.Code]; unsaved {
		patch = asOverrides(old, plan, after)
	}
	preview, err := tolerate(d.Control.PreviewCluster(ctx, before.Slug, patch))
	change.addPreview(&preview)
	return err
}

func (d *differ) createCluster(ctx context.Context, c *clusterSpec) (terms, error) {
	in, cluster := wire.ClusterCreate{Slug: c.name}, wire.Cluster{}
	finalModes := c.beginRestore(nil)
	if err := cmp.Or(c.require(), c.values.into(&in), c.values.into(&cluster)); err != nil {
		return terms{}, err
	}
	if !d.newTenants[in.Tenant] {
		tenant, _, err := d.Control.Tenant(ctx, in.Tenant)
		if tenant.Status == "deleting" {
			err = trouble(errDeleting)
		}
		if err != nil {
			return terms{}, c.errorf("tenant", "%w", err)
		}
	}
	plan, err := d.futurePlan(cluster.Plan, true)
	if err != nil {
		return terms{}, c.errorf("plan", "%w", err)
	}
	if err := d.checkCell(in.Cell, plan.CellClass); err != nil {
		return terms{}, c.errorf("cell", "%w", err)
	}
	if err := d.checkOverrides(ctx, plan, cluster); err != nil {
		return terms{}, c.wrap("", err)
	}
	change, _ := c.entry.compare(nil)
	d.add(change, func(ctx context.Context) error {
		created, err := d.Control.CreateCluster(ctx, in)
		if created.Warning != "" {
			d.Notef("Warning: %s", created.Warning)
		}
		return err
	})
	t := restoreTerms(plan, cluster, finalModes)
	t.isNew = true
	return t, nil
}

// checkCell looks for a cell that can take a new cluster. Without the scope cells, that is left to the server.
func (d *differ) checkCell(name, class string) error {
	cells, err := d.cells()
	fits := func(c wire.Cell) bool {
		return c.Status == "active" && (c.Slug == name || name == "" && c.Class == class)
	}
	if status(err) == http.StatusForbidden || slices.ContainsFunc(cells, fits) {
		return nil
	}
	return cmp.Or(err, fmt.Errorf("there is no active cell %s", cmp.Or(name, "of the class "+class)))
}

// checkOverrides has the server validate the overrides and modes of a cluster that does not exist yet, as if they were a plan.
func (d *differ) checkOverrides(ctx context.Context, plan planSpec, c wire.Cluster) error {
	plans, err := d.plans()
	if err != nil || len(c.Overrides)+len(c.Modes) == 0 {
		return err
	}
	plan.Limits, plan.Modes = planLimits(combinedLimits(plan, c.Overrides)), c.Modes
	err = (&PlanChange{New: true, wanted: plan}).preview(ctx, d.Control, plans)
	if e, ok := errors.AsType[*control.Error](err); ok {
		rename := strings.NewReplacer("limits.", "overrides.")
		e.Field, e.Message = rename.Replace(e.Field), rename.Replace(e.Message)
	}
	return err
}
