package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

var planTable = table[wire.Plan]{"CODE NAME ACTIVE CLUSTERS REQUESTS/S MESSAGES/S QUEUES STORAGE RETENTION", func(p wire.Plan) row {
	r := row{p.Code, p.Name, p.Active, p.Clusters}
	for _, name := range []string{"max_req_per_sec", "max_msgs_per_sec", "max_queues", "max_retained_bytes", "max_retention_seconds"} {
		r = append(r, formatLimit(name, p.Limits[name]))
	}
	return r
}}

func (a *app) planNames() lister { return planTable.names(a, (*control.Client).Plans) }

func (a *app) plansCommand() *cobra.Command {
	var (
		file     string
		exitCode bool
	)
	diff := command(a.admin, "diff", "Show what applying a plan file would change, which clusters it would restrict and what they would pay", func(ctx context.Context, c *control.Client, _ []string) error {
		changes, err := a.diffPlans(ctx, c, file)
		if err == nil && exitCode && len(changes) > 0 {
			return errDiffers
		}
		return err
	})
	diff.Flags().BoolVar(&exitCode, "exit-code", false, "exit with status 3 if there are changes")
	apply := command(a.admin, "apply", "Create and update plans to match a file", func(ctx context.Context, c *control.Client, _ []string) error {
		changes, err := a.diffPlans(ctx, c, file)
		if err != nil {
			return err
		}
		return a.applyPlans(ctx, c, changes)
	})
	for _, cmd := range []*cobra.Command{diff, apply} {
		cmd.Flags().StringVarP(&file, "file", "f", "", "YAML `file` of plans, or - for standard input")
		must(cmd.MarkFlagRequired("file"))
	}
	export := command(a.admin, "export [PLAN...]", "Print plans as YAML", a.exportPlans, a.planNames())
	export.Aliases = []string{"get"}
	return group("plans", "Keep plans in a YAML file",
		planTable.listCommand(a, "List the plans", (*control.Client).Plans, "q"),
		export, diff, apply,
		a.deleteCommand("plan", "Delete a plan that no cluster uses", (*control.Client).DeletePlan, a.planNames()),
	)
}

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

func (a *app) exportPlans(ctx context.Context, c *control.Client, codes []string) error {
	plans, err := plansByCode(ctx, c)
	if err != nil {
		return err
	}
	if len(codes) == 0 {
		codes = slices.Sorted(maps.Keys(plans))
	}
	var file planFile
	for _, code := range codes {
		p, ok := plans[code]
		if !ok {
			return fmt.Errorf("plan %q not found", code)
		}
		file.Plans = append(file.Plans, specOf(p))
	}
	if a.json {
		return a.printJSON(file)
	}
	text, err := encodeYAML(file)
	if err == nil {
		_, err = a.stdout.Write(text)
	}
	return err
}

// planChange is a plan whose definition in the file differs from the server's.
type planChange struct {
	Code     string        `json:"code"`
	New      bool          `json:"new"`
	Clusters int           `json:"clusters"`
	Fields   []fieldChange `json:"fields"`

	Preview *wire.PlanPreview `json:"preview,omitempty"` // nil for a new plan

	current, wanted planSpec
	etag            string
}

// diffPlans prints and returns the differences between a file and the server.
func (a *app) diffPlans(ctx context.Context, c *control.Client, file string) ([]planChange, error) {
	text, err := a.readDocument(file)
	if err != nil {
		return nil, err
	}
	specs, err := parsePlans(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	plans, err := plansByCode(ctx, c)
	if err != nil {
		return nil, err
	}
	if err := checkNames(specs, plans); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	changes := []planChange{}
	for _, wanted := range specs {
		change := planChange{Code: wanted.Code, New: true, wanted: wanted}
		if _, exists := plans[wanted.Code]; exists {
			p, etag, err := c.Plan(ctx, wanted.Code)
			if err != nil {
				return nil, err
			}
			change.New, change.Clusters, change.current, change.etag = false, p.Clusters, specOf(p), etag
		}
		if change.Fields = wanted.changesFrom(change.current); len(change.Fields) == 0 {
			continue
		}
		if err := change.preview(ctx, c, plans); err != nil {
			return nil, fmt.Errorf("plan %s: %w", change.Code, err)
		}
		changes = append(changes, change)
	}
	return changes, a.printPlanChanges(changes)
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
				return fmt.Errorf("plan %s: unknown feature %q; the features are %v", s.Code, name, wire.PlanFeatures())
			}
		}
		for name := range s.Limits {
			if _, ok := known[name]; !ok && len(known) > 0 {
				return fmt.Errorf("plan %s: unknown limit %q; the limits are %s", s.Code, name, strings.Join(slices.Sorted(maps.Keys(known)), ", "))
			}
		}
	}
	return nil
}

func (a *app) printPlanChanges(changes []planChange) error {
	if len(changes) == 0 {
		return a.printf(changes, "No changes.")
	}
	var rows []row
	for _, change := range changes {
		title := fmt.Sprintf("~ %s (%s)", change.Code, count(change.Clusters, "cluster"))
		if change.New {
			title = fmt.Sprintf("+ %s (new)", change.Code)
		}
		rows = append(rows, row{title})
		for _, f := range change.Fields {
			rows = append(rows, row{"    " + f.Field, strings.TrimPrefix(f.From+" -> "+f.To, " -> ")})
		}
		rows = append(rows, previewRows(change.Preview)...)
	}
	return a.print(changes, rows...)
}

// omittedPrice names the price, or those of its fields, that the plan has and the file leaves out.
func (change planChange) omittedPrice() string {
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

func (a *app) applyPlans(ctx context.Context, c *control.Client, changes []planChange) error {
	// Someone who mistakes the file for a patch must not lift a plan's other limits or its price by accident.
	for _, change := range changes {
		if what := change.omittedPrice(); what != "" {
			if err := a.confirm("remove "+what+" of plan "+change.Code+", which the file leaves out", change.Code); err != nil {
				return err
			}
		}
		omitted := maps.Clone(wire.Limits(change.current.Limits))
		maps.DeleteFunc(omitted, func(name string, value *float64) bool {
			_, inFile := change.wanted.Limits[name]
			return inFile || value == nil
		})
		if len(omitted) == 0 {
			continue
		}
		action := fmt.Sprintf("remove limits of plan %s that the file leaves out (%s)", change.Code, strings.Join(formatLimits(omitted), ", "))
		if err := a.confirm(action, change.Code); err != nil {
			return err
		}
	}
	var applied []string
	for _, change := range changes {
		var err error
		if patch := change.wanted.patch(change.current); change.New {
			_, err = c.CreatePlan(ctx, wire.PlanCreate{Code: change.Code, PlanPatch: patch})
		} else {
			_, err = c.UpdatePlan(ctx, change.Code, patch, change.etag)
		}
		if err != nil {
			return fmt.Errorf("plan %s: %w; plans applied so far: %s", change.Code, err, cmp.Or(strings.Join(applied, ", "), "none"))
		}
		applied = append(applied, change.Code)
	}
	if len(applied) > 0 {
		a.notef("Applied %s.", count(len(applied), "plan"))
	}
	return nil
}
