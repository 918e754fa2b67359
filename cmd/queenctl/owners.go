package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

var ownerTable = table[wire.Owner]{"EMAIL NAME SINCE", func(o wire.Owner) row { return row{o.Email, o.Name, o.CreatedAt} }}

func (a *app) ownersCommand() *cobra.Command {
	return group("owners", "Manage the users who can create and delete a tenant's clusters and close its account",
		command(a.admin, "list TENANT", "List a tenant's owners", func(ctx context.Context, c *control.Client, args []string) error {
			return ownerTable.printAll(a, c.Owners(ctx, args[0]))
		}, a.tenantNames()),
		command(a.admin, "add EMAIL TENANT", "Make a user an owner, and an admin of all the tenant's clusters",
			func(ctx context.Context, c *control.Client, args []string) error {
				return ownerTable.printer(a)(c.AddOwner(ctx, args[1], args[0]))
			}, a.userNames(), a.tenantNames()),
		command(a.admin, "remove EMAIL TENANT", "End an ownership; the user keeps their roles", func(ctx context.Context, c *control.Client, args []string) error {
			if err := c.RemoveOwner(ctx, args[1], args[0]); err != nil {
				return err
			}
			return a.printf(wire.OK{OK: true}, "%s is no longer an owner of %s.", args[0], args[1])
		}, a.userNames(), a.tenantNames()),
	)
}
