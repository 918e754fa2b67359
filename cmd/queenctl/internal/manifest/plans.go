package manifest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/cmd/queenctl/internal/limittext"
	"github.com/queengate/queengate/wire"
)

func plansByCode(ctx context.Context, c *control.Client) (map[string]wire.Plan, error) {
	plans := map[string]wire.Plan{}
	for p, err := range c.Plans(ctx, largePages()) {
		if err != nil {
			return nil, err
		}
		plans[p.Code] = p
	}
	return plans, nil
}

// ExportPlans returns some plans, or without codes all, as a value to encode as YAML or JSON.
func ExportPlans(ctx context.Context, c *control.Client, codes []string) (any, error) {
	specs, err := exportPlans(ctx, c, codes)
	return map[string][]planSpec{"plans": specs}, err
}

func exportPlans(ctx context.Context, c *control.Client, codes []string) (specs []planSpec, _ error) {
	plans, err := plansByCode(ctx, c)
	if err != nil {
		return nil, err
	}
	if len(codes) == 0 {
		codes = slices.Sorted(maps.Keys(plans))
	}
	for _, code := range codes {
		p, ok := plans[code]
		if !ok {
			return nil, fmt.Errorf("plan %q not found", code)
		}
		specs = append(specs, specOf(p))
	}
	return specs, nil
}

// PlanChange is a plan whose definition in the file differs from the server's.
type PlanChange struct {
	Code     string        `json:"code"`
	New      bool          `json:"new"`
	Clusters int           `json:"clusters"`
	Fields   []FieldChange `json:"fields"`

	Preview *wire.PlanPreview `json:"preview,omitempty"` // nil for a new plan

	current, wanted planSpec
	etag            string
}

// DiffPlans checks the plans of a file, and returns those that differ from the server's.
func DiffPlans(ctx context.Context, c *control.Client, f *File) ([]PlanChange, error) {
	if len(f.plans) == 0 {
		return nil, nil
	}
	plans, err := plansByCode(ctx, c)
	if err != nil {
		return nil, err
	}
	if err := checkNames(f.plans, plans); err != nil {
		return nil, err
	}
	changes := []PlanChange{}
	for _, wanted := range f.plans {
		change := PlanChange{Code: wanted.Code, New: true, wanted: wanted}
		if _, exists := plans[wanted.Code]; exists {
			p, etag, err := c.Plan(ctx, wanted.Code)
			if err != nil {
				return nil, err
			}
			change.New, change.Clusters, change.current, change.etag = false, p.Clusters, specOf(p), etag
			change.current.Features, wanted.Features = knownFeatures(p.Features), knownFeatures(wanted.Features)
		}
		if change.Fields = wanted.changesFrom(change.current); len(change.Fields) == 0 {
			continue
		}
		if err := change.preview(ctx, c, plans); err != nil {
			return nil, wanted.at.wrap("", err)
		}
		changes = append(changes, change)
	}
	return changes, nil
}

// addPlans puts the plans before the other changes. An inactive plan takes no clusters, so a plan that gets one is
// deactivated last.
func (d *differ) addPlans(ctx context.Context, plans []PlanChange) {
	rest := d.changes
	d.changes = []*Change{}
	var last []*Change
	for _, p := range plans {
		if !*p.wanted.Active && d.assigned[p.Code] {
			last = append(last, &Change{Kind: "plan", Name: p.Code, New: p.New, Fields: []FieldChange{{Field: "active", From: "true", To: "false"}}, at: p.wanted.at})
			p.wanted.Active = new(true)
			if p.Fields = p.wanted.changesFrom(p.current); p.Fields == nil {
				continue
			}
		}
		d.addPlan(ctx, p)
	}
	d.changes = append(d.changes, rest...)
	for _, c := range last {
		d.add(c, func(ctx context.Context) error {
			_, err := d.Control.UpdatePlan(ctx, c.Name, wire.PlanPatch{Active: new(false)}, "")
			return err
		})
		c.New = false // it was set so that a new plan needs no consent
	}
}

func (d *differ) addPlan(ctx context.Context, p PlanChange) {
	c := &Change{Kind: "plan", Name: p.Code, New: p.New, Fields: p.Fields, at: p.wanted.at}
	for _, omitted := range p.Omissions() {
		c.riskf("removes %s", omitted)
	}
	if loss := p.FeatureLoss(ctx, d.Control); loss != "" {
		c.riskf("%s", loss)
	}
	p.WarnOfOmissions(ctx, d.Control, d.Notef)
	if p.Clusters > 0 {
		c.addPreview(p.Preview)
	}
	d.add(c, func(ctx context.Context) error { return p.Apply(ctx, d.Control) })
}

// checkNames finds misspelt limits and features before anything is applied. Every plan from the server lists all limits.
func checkNames(specs []planSpec, plans map[string]wire.Plan) error {
	known := wire.Limits{}
	for _, p := range plans {
		maps.Copy(known, p.Limits)
	}
	for _, s := range specs {
		for name := range s.Features {
			// The server also accepts a name that the plan already has.
			if _, stored := plans[s.Code].Features[name]; !stored && !slices.Contains(wire.PlanFeatures(), wire.Feature(name)) {
				return s.at.wrap("features."+name, fmt.Errorf("unknown feature %q; the features are %v", name, wire.PlanFeatures()))
			}
		}
		for name := range s.Limits {
			if _, ok := known[name]; !ok && len(known) > 0 {
				return s.at.wrap("limits."+name, fmt.Errorf("unknown limit %q; the limits are %s", name, strings.Join(slices.Sorted(maps.Keys(known)), ", ")))
			}
		}
	}
	return nil
}

func (change *PlanChange) preview(ctx context.Context, c *control.Client, plans map[string]wire.Plan) error {
	base := change.current
	if change.New && len(plans) > 0 {
		// A new plan affects nobody, but previewing it in place of the least used plan has the server validate it.
		base = specOf(slices.MinFunc(slices.Collect(maps.Values(plans)), func(a, b wire.Plan) int {
			return cmp.Or(a.Clusters-b.Clusters, a.CreatedAt.Compare(b.CreatedAt))
		}))
	}
	p, err := tolerate(c.PreviewPlan(ctx, cmp.Or(base.Code, change.Code), change.wanted.patch(base)))
	if !change.New {
		change.Preview = &p
	}
	return cmp.Or(err, ctx.Err())
}

// tolerate lets a preview fail only if the server finds the change invalid. Other failures become a warning, so that they
// cannot block an urgent change.
func tolerate(p wire.PlanPreview, err error) (wire.PlanPreview, error) {
	if err != nil && status(err) != http.StatusBadRequest {
		return wire.PlanPreview{Warnings: []string{"The preview failed: " + err.Error()}}, nil
	}
	return p, err
}

// Omissions describes the limits and prices that the plan would lose because the file leaves them out. They need consent, since
// the author may have mistaken the file for a patch.
func (change PlanChange) Omissions() (lost []string) {
	if what := change.omittedPrice(); what != "" {
		lost = append(lost, what+" of plan "+change.Code+", which the file leaves out")
	}
	omitted := maps.Clone(wire.Limits(change.current.Limits))
	maps.DeleteFunc(omitted, func(name string, value *float64) bool {
		_, inFile := change.wanted.Limits[name]
		return inFile || value == nil
	})
	if len(omitted) > 0 {
		lost = append(lost, fmt.Sprintf("limits of plan %s that the file leaves out (%s)", change.Code, strings.Join(limittext.FormatAll(omitted), ", ")))
	}
	return lost
}

// omittedPrice names the price, or those of its fields, that the plan has and the file leaves out.
func (change PlanChange) omittedPrice() string {
	if change.current.Price.Currency != "" && change.wanted.Price.Currency == "" {
		return "the price"
	}
	var omitted []string
	for i, name := range priceFields {
		if change.current.Price.texts()[i] != "" && !slices.Contains(change.wanted.namedInPrice, name) {
			omitted = append(omitted, "price."+name)
		}
	}
	return strings.Join(omitted, ", ")
}

// FeatureLoss says which clusters would lose which features, or returns "". Clusters with recent use of them come first.
func (change PlanChange) FeatureLoss(ctx context.Context, c *control.Client) string {
	lost := lostFeatures(change.current.Features, change.wanted.Features)
	if len(lost) == 0 || change.Clusters == 0 {
		return ""
	}
	var names []string
	for _, i := range change.Preview.Items {
		if strings.HasPrefix(i.Limit, "feature:") && !slices.Contains(names, i.Cluster) {
			names = append(names, i.Cluster)
		}
	}
	for _, cluster := range change.clusters(ctx, c) {
		if !slices.Contains(names, cluster.Slug) {
			names = append(names, cluster.Slug)
		}
	}
	return fmt.Sprintf("switches off %s, so such requests get 403 on %s", strings.Join(lost, ", "), cmp.Or(abbreviate(names), "all its clusters"))
}

// WarnOfOmissions reports a new plan without features. It also reports each limit that would be enforced only because the file
// leaves out its mode, with the clusters that have no mode of their own for it.
func (change PlanChange) WarnOfOmissions(ctx context.Context, c *control.Client, notef func(string, ...any)) {
	if change.New && change.wanted.Features == nil {
		notef("Warning: plan %s has no features, so delayed pushes, KV and others get 403. Choose from %v, or write 'features: {}'.",
			change.Code, wire.PlanFeatures())
	}
	omitted := maps.Clone(change.current.Modes)
	maps.DeleteFunc(omitted, func(limit, mode string) bool { return mode == "enforce" || change.wanted.Modes[limit] != "" })
	if len(omitted) == 0 {
		return
	}
	clusters := change.clusters(ctx, c)
	for _, limit := range slices.Sorted(maps.Keys(omitted)) {
		var names []string
		for _, cluster := range clusters {
			if cluster.Modes[limit] == "" {
				names = append(names, cluster.Slug)
			}
		}
		notef("Warning: the change to plan %s enforces the limit %s on %s, because the file leaves out its mode %s.",
			change.Code, limit, cmp.Or(abbreviate(names), "any cluster without a mode of its own"), omitted[limit])
	}
}

// clusters returns the plan's clusters, or none if the key lacks the scope to list them.
func (change PlanChange) clusters(ctx context.Context, c *control.Client) []wire.Cluster {
	clusters, _ := control.Collect(c.Clusters(ctx, merged(largePages(), control.Filter{"plan": change.Code})))
	return clusters
}

// lostFeatures leaves out sso, because single sign-on keeps working where it is set up.
func lostFeatures(before, after map[string]bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(before)), func(name string) bool {
		return !before[name] || after[name] || name == string(wire.FeatureSSO)
	})
}

// Apply saves the plan, unless somebody has edited it since the diff.
func (change PlanChange) Apply(ctx context.Context, c *control.Client) (err error) {
	if patch := change.wanted.patch(change.current); change.New {
		_, err = c.CreatePlan(ctx, wire.PlanCreate{Code: change.Code, PlanPatch: patch})
	} else {
		_, err = c.UpdatePlan(ctx, change.Code, patch, change.etag)
	}
	return err
}
