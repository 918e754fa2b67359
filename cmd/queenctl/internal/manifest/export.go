package manifest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

// Document is a configuration to encode as YAML or JSON.
type Document struct {
	Exact    bool       `yaml:"exact,omitempty" json:"exact,omitempty"`
	Plans    []planSpec `yaml:"plans,omitempty" json:"plans,omitempty"`
	Tenants  []object   `yaml:"tenants,omitempty" json:"tenants,omitempty"`
	Clusters []object   `yaml:"clusters,omitempty" json:"clusters,omitempty"`

	// Incomplete is set if the export lacks some lists because of an error.
	Incomplete error `yaml:"-" json:"-"`
}

// exporter is one run of Server.Export.
type exporter struct {
	*Server
	*Document
}

// Export returns the configuration. With a cluster, or with an API key, it has only that cluster's queues, schedules and
// keys. An exact export omits defaults. Any other names them, so that it means the same under another plan.
func (s *Server) Export(ctx context.Context, cluster string, exact bool) (*Document, error) {
	x := &exporter{s, &Document{Exact: exact}}
	if s.APIKey == "" && cluster == "" {
		return x.Document, x.addAll(ctx)
	}
	var own wire.EffectiveLimits
	var err error
	if s.APIKey == "" {
		own, err = s.Control.EffectiveLimits(ctx, cluster)
	} else if own, err = s.ownCluster(ctx); err == nil && cmp.Or(cluster, own.Cluster) != own.Cluster {
		err = fmt.Errorf("the credential is for cluster %s, not %s", own.Cluster, cluster)
	}
	if err != nil {
		return nil, err
	}
	contents, _, err := x.contents(ctx, own.Cluster, currentTerms(own))
	x.Clusters = []object{clusterKind.object(own.Cluster, contents)}
	return x.Document, err
}

// values returns v, for an exact export without the fields that have their defaults.
func (x *exporter) values(v, defaults values) values {
	maps.DeleteFunc(v, func(name string, value any) bool {
		standard, hasDefault := defaults[name]
		return x.Exact && hasDefault && format(value) == format(standard)
	})
	return v
}

func (x *exporter) addAll(ctx context.Context) (err error) {
	if x.Plans, err = exportPlans(ctx, x.Control, nil); err != nil {
		return err
	}
	plans := map[string]planSpec{}
	for i, p := range x.Plans {
		if plans[p.Code] = p; x.Exact {
			x.Plans[i] = p.withoutDefaults()
		}
	}
	tenants, tenantsErr := x.liveTenants(ctx)
	clusters, clustersErr := x.liveClusters(ctx)
	cells, cellsErr := control.Collect(x.Control.Cells(ctx, largePages()))
	if status(cellsErr) == http.StatusForbidden { // the key needs no scope for cells
		cellsErr = nil
	}
	if err := cmp.Or(tenantsErr, clustersErr, cellsErr); err != nil {
		return err
	}
	for _, slug := range slices.Sorted(maps.Keys(tenants)) {
		v := x.values(tenantValues(tenants[slug]), tenantDefaults(slug))
		v["issuers"], err = x.issuers(ctx, slug)
		if status(err) == http.StatusNotFound { // the tenant was deleted meanwhile
			continue
		}
		if err != nil {
			return err
		}
		x.Tenants = append(x.Tenants, tenantKind.object(slug, v))
	}
	for _, slug := range slices.Sorted(maps.Keys(clusters)) {
		c := clusters[slug]
		v, exceeds, err := x.contents(ctx, slug, futureTerms(plans[c.Plan], c))
		if err != nil {
			return err
		}
		if exceeds {
			v[exceedsPlan] = true
		}
		// Another installation would look for a cell of the plan's class, and may have none either.
		if slices.ContainsFunc(cells, func(cell wire.Cell) bool { return cell.Slug == c.Cell && cell.Class != plans[c.Plan].CellClass }) {
			v["cell"] = c.Cell
		}
		x.Clusters = append(x.Clusters, clusterKind.object(slug, x.values(clusterValues(c), clusterDefaults()).with(v)))
	}
	return nil
}

// contents returns the lists of a cluster, and whether they exceed its plan.
func (x *exporter) contents(ctx context.Context, cluster string, t terms) (_ values, exceeds bool, _ error) {
	api, err := x.Queues(cluster)
	if err != nil {
		return nil, false, err
	}
	var (
		contents  = values{}
		queues    map[string]wire.QueueOptions
		schedules []object
		lacking   []string
	)
	for _, k := range []*kind{queueKind, scheduleKind, keyKind} { // applying members elsewhere would invite them there
		var objects []object
		var err error
		switch {
		case k == keyKind:
			objects, err = x.keys(ctx, cluster)
		case k == queueKind:
			queues, err = loadQueues(ctx, api)
			objects = x.queues(queues, t)
		default:
			schedules, err = x.schedules(ctx, api)
			objects = schedules
		}
		switch expected := x.APIKey != "" && status(err) == http.StatusForbidden || rateIsZero(err) || errors.Is(err, errWithheld); {
		case err == nil:
			if len(objects) > 0 {
				contents[k.plural()] = objects
			}
			continue
		case !expected && ctx.Err() != nil:
			return nil, false, fmt.Errorf("%s of cluster %s: %w", k.plural(), cluster, err)
		case !expected:
			x.Incomplete = errors.New("the export is incomplete")
		}
		x.Notef("Warning: the export lacks the %s of cluster %s: %v", k.plural(), cluster, err)
		lacking = append(lacking, k.plural())
	}
	if lacking != nil {
		contents[ignoreUnlisted] = lacking
	}
	return contents, t.exceededBy(queues, len(schedules)), nil
}

func (x *exporter) queues(queues map[string]wire.QueueOptions, t terms) (objects []object) {
	for _, name := range slices.Sorted(maps.Keys(queues)) {
		o := queues[name]
		v := queueValues(o)
		if !o.Unordered {
			delete(v, "maxBatch")
			delete(v, "maxLeases")
			delete(v, "rateLimit")
		}
		defaults := queueValues(queueDefaults(name, o.Unordered, o.CleanupPolicy, t))
		objects = append(objects, queueKind.object(name, x.values(v, defaults)))
	}
	return objects
}

var errWithheld = errors.New("the API key needs the scope read:payload or consume")

func (x *exporter) schedules(ctx context.Context, api *client.Client) (objects []object, _ error) {
	schedules, err := loadSchedules(ctx, api)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(schedules)) {
		schedule, err := withPayload(ctx, api, schedules[name])
		switch {
		case status(err) == http.StatusNotFound:
			continue
		case err != nil:
			return nil, err
		case schedule.PayloadWithheld:
			return nil, errWithheld
		}
		v := scheduleValues(schedule)
		objects = append(objects, scheduleKind.object(name, x.values(v, scheduleDefaults())))
	}
	return objects, nil
}

func (x *exporter) keys(ctx context.Context, cluster string) (objects []object, _ error) {
	keys, err := x.loadKeys(ctx, cluster)
	for _, name := range slices.Sorted(maps.Keys(keys.current)) {
		slices.SortFunc(keys.current[name], func(a, b wire.APIKey) int { return a.CreatedAt.Compare(b.CreatedAt) }) // as apply creates them
		for _, k := range keys.current[name] {
			v := x.values(keyValues(k), keyDefaults())
			if len(keys.current[name]) > 1 {
				v["public_id"] = k.PublicID
			}
			objects = append(objects, keyKind.object(name, v))
		}
	}
	return objects, err
}
