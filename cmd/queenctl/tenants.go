package main

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

var lifecycleStates = []string{"active", "grace", "push_blocked", "export_only", "paused", "suspended"}

var tenantTable = table[wire.Tenant]{"TENANT NAME STATUS CLUSTERS TIME-ZONE CREATED", func(t wire.Tenant) row {
	return row{t.Slug, t.Name, describeStatus(t.Status, t.DeleteAt), t.Clusters, t.TimeZone, t.CreatedAt}
}}

func (a *app) tenantNames() lister { return tenantTable.names(a, (*control.Client).Tenants) }

func (a *app) tenantsCommand() *cobra.Command {
	show := tenantTable.printer(a)
	get := command(a.admin, "get TENANT", "Show a tenant", func(ctx context.Context, c *control.Client, args []string) error {
		t, _, err := c.Tenant(ctx, args[0])
		return show(t, err)
	}, a.tenantNames())

	var patch wire.TenantPatch
	create := command(a.admin, "create TENANT", "Create a tenant", func(ctx context.Context, c *control.Client, args []string) error {
		return show(c.CreateTenant(ctx, wire.TenantCreate{Slug: args[0], TenantPatch: patch}))
	})
	update := command(a.admin, "update TENANT", "Change a tenant's name, time zone, external id or cap on clusters", func(ctx context.Context, c *control.Client, args []string) error {
		return show(c.UpdateTenant(ctx, args[0], patch, ""))
	}, a.tenantNames())
	for _, cmd := range []*cobra.Command{create, update} {
		cmd.Flags().Var(ifGiven(&patch.Name, verbatim), "name", "display `name`")
		cmd.Flags().Var(ifGiven(&patch.TimeZone, verbatim), "time-zone", "`zone` in which monthly quotas reset, such as Europe/Paris")
		cmd.Flags().Var(ifGiven(&patch.ExternalID, verbatim), "external-id", "the tenant's `id` in your billing system; empty removes it")
		cmd.Flags().Var(ifGiven(&patch.MaxClusters, parseInt), "max-clusters", "owners can create clusters up to this `number`; 0 returns to the gateway's setting")
		cmd.Flags().VarPF(ifGiven(&patch.FirstAdminOwns, strconv.ParseBool), "first-admin-owns", "",
			"whether its first admin becomes its owner, as in every new tenant (`bool`)").NoOptDefVal = "true"
	}
	update.MarkFlagsOneRequired("name", "time-zone", "external-id", "max-clusters", "first-admin-owns")

	var force bool
	remove := a.deletionCommand("tenant", func(c *control.Client, ctx context.Context, tenant string) (wire.Job, error) {
		return c.DeleteTenant(ctx, tenant, force)
	}, a.tenantNames())
	remove.Flags().BoolVar(&force, "force", false, "for a lost cell: delete the records without waiting for brokers to remove the data")

	return group("tenants", "Manage tenants",
		tenantTable.listCommand(a, "List tenants", (*control.Client).Tenants, "q", "status"), get, create, update,
		setStatusCommand(a, "tenant", (*control.Client).ChangeTenantStatus, show, a.tenantNames()), remove,
		undoDeletionCommand(a, "tenant", (*control.Client).UndoTenantDeletion, show, a.tenantNames()))
}

func setStatusCommand[T any](a *app, kind string, change func(*control.Client, context.Context, string, wire.StatusChange) (T, error),
	show func(T, error) error, names lister,
) *cobra.Command {
	var reason *string
	cmd := command(a.admin, "set-status "+strings.ToUpper(kind)+" STATUS", "Set a "+kind+" to "+strings.Join(lifecycleStates, ", "),
		func(ctx context.Context, c *control.Client, args []string) error {
			return show(change(c, ctx, args[0], wire.StatusChange{Status: args[1], Reason: reason}))
		}, names, oneOf(lifecycleStates...))
	cmd.Flags().Var(ifGiven(&reason, verbatim), "reason", "`text` that the dashboard shows to the "+kind+"'s users")
	return cmd
}

func undoDeletionCommand[T any](a *app, kind string, undo func(*control.Client, context.Context, string) (T, error),
	show func(T, error) error, names lister,
) *cobra.Command {
	return command(a.admin, "undo-deletion "+strings.ToUpper(kind), "Cancel the deletion that an owner has scheduled",
		func(ctx context.Context, c *control.Client, args []string) error { return show(undo(c, ctx, args[0])) }, names)
}

// describeStatus adds a scheduled deletion to a state.
func describeStatus(status string, deleteAt time.Time) string {
	if deleteAt.IsZero() || status == "deleting" {
		return status
	}
	return status + " (deletion at " + deleteAt.UTC().Format(time.RFC3339) + ")"
}
