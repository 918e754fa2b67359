package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/cmd/queenctl/internal/limittext"
	"github.com/queengate/queengate/cmd/queenctl/internal/manifest"
	"github.com/queengate/queengate/wire"
)

var planTable = table[wire.Plan]{"CODE NAME ACTIVE CLUSTERS REQUESTS/S MESSAGES/S QUEUES STORAGE RETENTION", func(p wire.Plan) row {
	r := row{p.Code, p.Name, p.Active, p.Clusters}
	for _, name := range []string{"max_req_per_sec", "max_msgs_per_sec", "max_queues", "max_retained_bytes", "max_retention_seconds"} {
		r = append(r, limittext.Format(name, p.Limits[name]))
	}
	return r
}}

func (a *app) planNames() lister { return planTable.names(a, (*control.Client).Plans) }

func (a *app) plansCommand() *cobra.Command {
	var (
		files    []string
		exitCode bool
	)
	diff := command(a.admin, "diff", "Show what applying a plan file would change, which clusters it would restrict and what they would pay", func(ctx context.Context, c *control.Client, _ []string) error {
		changes, err := a.diffPlans(ctx, c, files...)
		if err == nil && exitCode && len(changes) > 0 {
			return errDiffers
		}
		return err
	})
	diff.Flags().BoolVar(&exitCode, "exit-code", false, "exit with status 3 if there are changes")
	apply := command(a.admin, "apply", "Create and update plans to match a file", func(ctx context.Context, c *control.Client, _ []string) error {
		changes, err := a.diffPlans(ctx, c, files...)
		if err != nil {
			return err
		}
		return a.applyPlans(ctx, c, changes)
	})
	for _, cmd := range []*cobra.Command{diff, apply} {
		cmd.Flags().StringArrayVarP(&files, "file", "f", nil, "YAML `file` of plans, or - for standard input (repeatable)")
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

func (a *app) exportPlans(ctx context.Context, c *control.Client, codes []string) error {
	return a.printDocument(manifest.ExportPlans(ctx, c, codes))
}

// diffPlans prints and returns the differences between some files and the server.
func (a *app) diffPlans(ctx context.Context, c *control.Client, files ...string) ([]manifest.PlanChange, error) {
	var wanted manifest.File
	err := a.eachDocument(files, func(path string, text []byte) error {
		replaced, err := wanted.AddPlans(path, text)
		for _, code := range replaced {
			a.notef("Warning: plan %s is in several files; the one in %s is used.", code, path)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	changes, err := manifest.DiffPlans(ctx, c, &wanted)
	if err != nil {
		return nil, err
	}
	for _, change := range changes {
		if loss := change.FeatureLoss(ctx, c); loss != "" {
			a.notef("Warning: the change to plan %s %s.", change.Code, loss)
		}
		change.WarnOfOmissions(ctx, c, a.notef)
	}
	return changes, a.printPlanChanges(changes)
}

func (a *app) printPlanChanges(changes []manifest.PlanChange) error {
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
		rows = slices.Concat(rows, fieldRows(change.Fields), previewRows(change.Preview))
	}
	return a.print(changes, rows...)
}

func (a *app) applyPlans(ctx context.Context, c *control.Client, changes []manifest.PlanChange) error {
	for _, change := range changes {
		for _, omitted := range change.Omissions() {
			if err := a.confirm("remove "+omitted, change.Code); err != nil {
				return err
			}
		}
	}
	var applied []string
	for _, change := range changes {
		if err := change.Apply(ctx, c); err != nil {
			return fmt.Errorf("plan %s: %w; plans applied so far: %s", change.Code, err, cmp.Or(strings.Join(applied, ", "), "none"))
		}
		applied = append(applied, change.Code)
	}
	if len(applied) > 0 {
		a.notef("Applied %s.", count(len(applied), "plan"))
	}
	return nil
}
