package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/cmd/queenctl/internal/limittext"
	"github.com/queengate/queengate/wire"
)

var clusterTable = table[wire.Cluster]{"CLUSTER TENANT PLAN CELL STATUS OVERRIDES MODES", func(c wire.Cluster) row {
	status := describeStatus(c.Status, c.DeleteAt)
	if c.TenantStatus != "active" {
		status += " (tenant " + c.TenantStatus + ")"
	}
	var modes []string
	for _, name := range slices.Sorted(maps.Keys(c.Modes)) {
		modes = append(modes, name+"="+c.Modes[name])
	}
	return row{c.Slug, c.Tenant, c.Plan, c.Cell, status, limittext.FormatAll(c.Overrides), modes}
}}

func (a *app) clusterNames() lister { return clusterTable.names(a, (*control.Client).Clusters) }

func (a *app) clustersCommand() *cobra.Command {
	return group("clusters", "Manage clusters and their limits",
		clusterTable.listCommand(a, "List clusters", (*control.Client).Clusters, "q", "tenant", "plan", "cell", "status"),
		command(a.admin, "get CLUSTER", "Show a cluster", func(ctx context.Context, c *control.Client, args []string) error {
			cluster, _, err := c.Cluster(ctx, args[0])
			return a.showCluster(cluster, err)
		}, a.clusterNames()),
		a.createClusterCommand(),
		a.updateClusterCommand(),
		command(a.admin, "limits CLUSTER", "Show the limits in force, their use and their refusals", a.showLimits, a.clusterNames()),
		setStatusCommand(a, "cluster", (*control.Client).ChangeClusterStatus, a.showCluster, a.clusterNames()),
		a.moveClusterCommand(),
		a.deletionCommand("cluster", (*control.Client).DeleteCluster, a.clusterNames()),
		undoDeletionCommand(a, "cluster", (*control.Client).UndoClusterDeletion, a.showCluster, a.clusterNames()),
	)
}

func (a *app) showCluster(cluster wire.Cluster, err error) error {
	if cluster.Warning != "" {
		a.notef("Warning: %s", cluster.Warning)
	}
	return clusterTable.printer(a)(cluster, err)
}

// clusterFlags are the flags that create and update share.
type clusterFlags struct {
	wire.ClusterPatch
	limits, modes []string
}

func (c *clusterFlags) register(a *app, cmd *cobra.Command) {
	f := cmd.Flags()
	f.Var(ifGiven(&c.Plan, verbatim), "plan", "`code` of the plan")
	f.StringArrayVar(&c.limits, "limit", nil, "override a limit: `NAME=VALUE`, NAME=unlimited or NAME=inherit (repeatable)")
	f.StringArrayVar(&c.modes, "mode", nil, "set a limit to enforce, shadow, off or inherit: `NAME=MODE` (repeatable)")
	f.Var(ifGiven(&c.Spread, parsePositive), "spread", "`number` of brokers that share the cluster's queues")
	f.StringSliceVar(&c.CORSOrigins, "cors-origins", nil, "`origins` of web pages that may call the cluster, or none")
	must(cmd.RegisterFlagCompletionFunc("plan", completion(a.planNames())))
}

// patch merges the flags into the cluster's overrides and modes, which the API replaces as a whole.
func (c *clusterFlags) patch(current wire.Cluster) (p wire.ClusterPatch, err error) {
	p = c.ClusterPatch
	if slices.Equal(p.CORSOrigins, []string{"none"}) {
		p.CORSOrigins = []string{}
	}
	if c.limits != nil {
		p.Overrides, err = assign(current.Overrides, c.limits, limittext.Parse)
	}
	if c.modes != nil && err == nil {
		p.Modes, err = assign(current.Modes, c.modes, func(_, mode string) (string, error) { return mode, nil })
	}
	return p, err
}

func (a *app) createClusterCommand() *cobra.Command {
	var (
		in    wire.ClusterCreate
		flags clusterFlags
	)
	cmd := command(a.admin, "create CLUSTER", "Create a cluster", func(ctx context.Context, c *control.Client, args []string) (err error) {
		in.Slug = args[0]
		if in.ClusterPatch, err = flags.patch(wire.Cluster{}); err != nil {
			return err
		}
		return a.showCluster(c.CreateCluster(ctx, in))
	})
	flags.register(a, cmd)
	cmd.Flags().StringVar(&in.Tenant, "tenant", "", "`tenant` that owns the cluster")
	cmd.Flags().StringVar(&in.Cell, "cell", "", "`cell` to place it on (default the least loaded)")
	must(cmd.MarkFlagRequired("tenant"))
	must(cmd.RegisterFlagCompletionFunc("tenant", completion(a.tenantNames())))
	return cmd
}

func (a *app) updateClusterCommand() *cobra.Command {
	var (
		flags  clusterFlags
		dryRun bool
	)
	cmd := command(a.admin, "update CLUSTER", "Change a cluster's plan, overrides or modes", func(ctx context.Context, c *control.Client, args []string) error {
		current, etag, err := c.Cluster(ctx, args[0])
		if err != nil {
			return err
		}
		patch, err := flags.patch(current)
		if err != nil {
			return err
		}
		if dryRun {
			preview, err := c.PreviewCluster(ctx, args[0], patch)
			if err != nil {
				return err
			}
			return a.print(preview, previewRows(&preview)...)
		}
		if patch.Plan != nil || patch.Overrides != nil || patch.Modes != nil {
			a.warnOfChange(ctx, c, args[0], patch)
		}
		return clusterTable.printer(a)(c.UpdateCluster(ctx, args[0], patch, etag))
	}, a.clusterNames())
	cmd.Example = "  queenctl clusters update CLUSTER --plan pro --limit max_retained_bytes=50GiB --mode msgs=shadow"
	flags.register(a, cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "preview the change against the last 24 hours, and save nothing")
	cmd.MarkFlagsOneRequired("plan", "limit", "mode", "spread", "cors-origins")
	return cmd
}

func (a *app) showLimits(ctx context.Context, c *control.Client, args []string) error {
	limits, err := c.EffectiveLimits(ctx, args[0])
	if err != nil {
		return err
	}
	rows := []row{{"NAME", "LIMIT", "VALUE", "BURST", "USED", "SOURCE", "MODE", "REFUSED", "SHADOWED"}}
	for _, l := range limits.Levels {
		value, used, source := limittext.Format(l.Field, l.Limit), "", "plan "+limits.Plan
		if _, overridden := limits.Overrides[l.Field]; overridden {
			source = "override"
		} else if l.Field == "" {
			value, source = "", "each key"
		}
		if l.Used != nil && limittext.IsSize(l.Field) {
			used = roundedSize(int64(*l.Used))
		} else if l.Used != nil {
			used = fmt.Sprintf("%.0f", *l.Used)
		}
		var burst any = l.Burst
		if l.Burst != nil && limittext.IsSize(l.Field) {
			burst = limittext.Format(l.Field, l.Burst)
		}
		rows = append(rows, row{l.Name, l.Field, value, burst, used, source, l.Mode, l.Refused, l.Shadowed})
	}
	rows = append(rows, row{}, row{"Maximum delay:", limittext.Format("max_delay_ms", limits.Limits["max_delay_ms"])})
	if seconds := limits.Limits[limittext.DefaultRetention]; seconds != nil {
		rows = append(rows, row{"Default completed retention:", limittext.Format(limittext.DefaultRetention, seconds)})
	}
	if len(limits.BlockReasons) > 0 {
		rows = append(rows, row{"Pushes blocked by:", limits.BlockReasons})
	}
	if limits.DelayedRefusals > 0 {
		rows = append(rows, row{"Delayed refusals:", limits.DelayedRefusals})
	}
	return a.print(limits, rows...)
}

// assign applies NAME=VALUE arguments to a copy of current. The value "inherit" removes a name.
func assign[M ~map[string]V, V any](current M, pairs []string, read func(name, text string) (V, error)) (M, error) {
	result := M{}
	maps.Copy(result, current)
	for _, pair := range pairs {
		name, text, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, fmt.Errorf("%q: want NAME=VALUE", pair)
		}
		if text == "inherit" {
			if _, set := result[name]; !set {
				return nil, fmt.Errorf("%s is not overridden", name)
			}
			delete(result, name)
			continue
		}
		value, err := read(name, text)
		if err != nil {
			return nil, err
		}
		result[name] = value
	}
	return result, nil
}
