package main

import (
	"context"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

var roleNames = oneOf("admin", "producer", "consumer", "viewer")

var userTable = table[wire.User]{"EMAIL NAME TENANT OPERATOR ROLES TOTP LAST-LOGIN", func(u wire.User) row {
	var roles []string
	for _, r := range u.Roles {
		roles = append(roles, r.ClusterSlug+":"+r.Role)
	}
	return row{u.Email, u.Name, u.TenantSlug, u.IsOperator, roles, u.TOTPEnabled, u.LastLoginAt}
}}

func (a *app) userNames() lister { return userTable.names(a, (*control.Client).Users) }

func (a *app) usersCommand() *cobra.Command {
	action := func(name, summary, done string, call func(*control.Client, context.Context, string) error) *cobra.Command {
		return command(a.admin, name+" EMAIL", summary, func(ctx context.Context, c *control.Client, args []string) error {
			if err := call(c, ctx, args[0]); err != nil {
				return err
			}
			return a.printf(wire.OK{OK: true}, "%s %s.", done, args[0])
		}, a.userNames())
	}
	return group("users", "Manage dashboard accounts and their roles",
		userTable.listCommand(a, "List users with their roles", (*control.Client).Users, "q", "tenant"),
		a.createUserCommand(),
		a.updateUserCommand(),
		command(a.admin, "invite EMAIL CLUSTER ROLE", "Invite someone as admin, producer, consumer or viewer", a.invite, oneOf(), a.clusterNames(), roleNames),
		command(a.admin, "grant EMAIL CLUSTER ROLE...", "Replace a user's roles on a cluster", a.grant, a.userNames(), a.clusterNames(), roleNames),
		a.removeMemberCommand(),
		command(a.admin, "reset-password EMAIL", "Create a link for setting a new password", a.resetPassword, a.userNames()),
		action("reset-totp", "Turn off a user's second factor", "Turned off TOTP for", (*control.Client).ResetTOTP),
		action("logout", "End all sessions of a user", "Logged out", (*control.Client).RevokeSessions),
		a.deleteCommand("user", "Delete an account", (*control.Client).DeleteUser, a.userNames()),
	)
}

func (a *app) createUserCommand() *cobra.Command {
	var in wire.UserCreate
	cmd := command(a.admin, "create EMAIL", "Create an account and a link for setting its password",
		func(ctx context.Context, c *control.Client, args []string) error {
			in.Email = args[0]
			u, err := c.CreateUser(ctx, in)
			if err != nil || u.Link == nil {
				return userTable.printer(a)(u, err)
			}
			return a.printLink(u, u.Email, *u.Link)
		})
	cmd.Flags().StringVar(&in.Name, "name", "", "display `name`")
	cmd.Flags().StringVar(&in.Tenant, "tenant", "", "`tenant` that the user belongs to")
	cmd.Flags().BoolVar(&in.IsOperator, "operator", false, "let the user administer the whole service")
	cmd.Flags().BoolVar(&in.ReclaimEmail, "reclaim-email", false, "first delete an account with this address if only a tenant admin vouches for the address")
	cmd.MarkFlagsOneRequired("tenant", "operator")
	return cmd
}

func (a *app) updateUserCommand() *cobra.Command {
	var in wire.UserPatch
	cmd := command(a.admin, "update EMAIL", "Change a user's name or operator rights", func(ctx context.Context, c *control.Client, args []string) error {
		return userTable.printer(a)(c.UpdateUser(ctx, args[0], in))
	}, a.userNames())
	cmd.Flags().Var(ifGiven(&in.Name, verbatim), "name", "display `name`")
	cmd.Flags().VarPF(ifGiven(&in.IsOperator, strconv.ParseBool), "operator", "", "whether the user is an operator (`bool`)").NoOptDefVal = "true"
	cmd.MarkFlagsOneRequired("name", "operator")
	return cmd
}

func (a *app) invite(ctx context.Context, c *control.Client, args []string) error {
	invite, err := c.Invite(ctx, args[1], wire.InviteCreate{Email: args[0], Role: args[2]})
	if err != nil {
		return err
	}
	if invite.Link == nil {
		return a.printf(invite, "%s already has an account and is now %s of %s.", invite.Email, invite.Role, args[1])
	}
	return a.printLink(invite, invite.Email, *invite.Link)
}

func (a *app) grant(ctx context.Context, c *control.Client, args []string) error {
	m, err := c.SetMember(ctx, args[1], wire.MemberGrant{Email: args[0], Roles: args[2:]})
	if err != nil {
		return err
	}
	return a.printf(m, "%s is now %s of %s.", m.Email, cell(m.Roles), args[1])
}

func (a *app) removeMemberCommand() *cobra.Command {
	var revokeKeys bool
	cmd := command(a.admin, "revoke EMAIL CLUSTER", "Remove a user's roles on a cluster, and list their API keys and webhooks",
		func(ctx context.Context, c *control.Client, args []string) error {
			email, cluster := args[0], args[1]
			if revokeKeys {
				if err := a.confirm("revoke the API keys of "+email, email); err != nil {
					return err
				}
			}
			removal, err := c.OffboardMember(ctx, cluster, email, revokeKeys)
			if err != nil {
				return err
			}
			for _, k := range removal.Keys {
				a.notef("Their API key %s (%s) is %s.", k.PublicID, cell(k.Name), k.Status)
			}
			if len(removal.Keys) > 0 && !revokeKeys {
				a.notef("Replace each with 'queenctl keys rotate %s KEY', or end it with 'queenctl keys revoke %[1]s KEY'.", cluster)
			}
			for _, w := range removal.Webhooks {
				a.notef("The webhook %s, which they created or changed, still sends events to %s.", w.ID, cell(w.URL))
			}
			return a.printf(removal, "Removed %s from %s.", email, cluster)
		}, a.userNames(), a.clusterNames())
	cmd.Flags().BoolVar(&revokeKeys, "revoke-keys", false, "also revoke the API keys that the user created")
	return cmd
}

func (a *app) resetPassword(ctx context.Context, c *control.Client, args []string) error {
	link, err := c.ResetPassword(ctx, args[0])
	if err != nil {
		return err
	}
	return a.printLink(link, args[0], link)
}

func (a *app) printLink(result any, email string, link wire.Link) error {
	if link.Mailed {
		return a.printf(result, "Mailed a link to %s.", email)
	}
	if link.MailError != "" {
		a.notef("The email could not be sent: %s", link.MailError)
	}
	a.notef("Send this link to %s. It works once, until %s.", email, cell(link.ExpiresAt))
	return a.printf(result, "%s", link.URL)
}
