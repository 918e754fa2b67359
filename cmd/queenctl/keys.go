package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	"github.com/google/uuid"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/cmd/queenctl/internal/limittext"
	"github.com/queengate/queengate/internal/credentials/keyrules"
	"github.com/queengate/queengate/wire"
)

var (
	keyTable = table[wire.APIKey]{"KEY NAME STATUS SCOPES NETWORKS LIMITS EXPIRES LAST-USED ONLY CREATOR", func(k wire.APIKey) row {
		maps.DeleteFunc(k.Limits, func(_ string, value *float64) bool { return value == nil })
		return row{
			k.PublicID, k.Name, k.Status, k.Scopes, k.AllowedCIDRs, limittext.FormatAll(k.Limits), k.ExpiresAt, k.LastUsedAt,
			formatRestriction(k.Only), formatCreator(k.CreatedBy),
		}
	}}
	operatorKeyTable = table[wire.OperatorKey]{"KEY NAME STATUS SCOPES EXPIRES", func(k wire.OperatorKey) row {
		return row{k.PublicID, k.Name, k.Status, k.Scopes, k.ExpiresAt}
	}}
)

// formatRestriction returns a list such as produce:orders,consume:billing.*.
func formatRestriction(only *wire.Restriction) (entries []string) {
	add := func(list string, patterns []string) {
		for _, pattern := range patterns {
			entries = append(entries, list+":"+pattern)
		}
	}
	if only != nil {
		add("produce", only.Produce)
		add("consume", only.Consume)
		add("kv", only.KV)
	}
	return entries
}

// formatCreator returns a list such as ada@example.com,former-member,key:deploy.
func formatCreator(by *wire.KeyCreator) (parts []string) {
	switch {
	case by == nil:
		return nil
	case by.Kind == "operator":
		return []string{by.Kind}
	case by.UserID != uuid.Nil:
		parts = append(parts, cmp.Or(by.Email, by.UserID.String()))
	}
	if by.FormerMember {
		parts = append(parts, "former-member")
	} else if by.LostRight {
		parts = append(parts, "lost-right")
	}
	if by.KeyID != uuid.Nil {
		parts = append(parts, "key:"+cmp.Or(by.KeyName, by.KeyID.String()))
	}
	return parts
}

const expiresHelp = "`time` of expiry, or a lifetime such as 90d"

const lastUsedNote = "A key may have been used for up to 15 minutes after its LAST-USED time, or for one minute if it has an expiry."

// explainLastUse follows a table of keys. Scripts get no extra output.
func (a *app) explainLastUse(err error) error {
	if err == nil && !a.json && isTerminal(a.stdout) {
		fmt.Fprintln(a.stderr, lastUsedNote)
	}
	return err
}

func (a *app) keysCommand() *cobra.Command {
	filter := largePages()
	list := command(a.adminOrTenant, "list CLUSTER", "List a cluster's API keys", func(ctx context.Context, c *control.Client, args []string) error {
		return a.explainLastUse(keyTable.printAll(a, c.Keys(ctx, args[0], filter)))
	}, a.clusterNames())
	list.Long = list.Short + ".\n\n" + lastUsedNote
	filterFlags(list, filter, "q", "status", "creator")
	revoke := command(a.adminOrTenant, "revoke CLUSTER KEY", "Revoke an API key", func(ctx context.Context, c *control.Client, args []string) error {
		return a.revoke(args[1], func() error { return c.RevokeKey(ctx, args[0], args[1]) })
	}, a.clusterNames())
	return group("keys", "Manage the API keys of clusters", list, a.createKeyCommand(), a.restrictKeyCommand(), a.rotateKeyCommand(), revoke)
}

func (a *app) createKeyCommand() *cobra.Command {
	var (
		in     wire.APIKeyCreate
		limits []string
		only   wire.Restriction
	)
	cmd := command(a.adminOrTenant, "create CLUSTER NAME", "Create an API key and print its secret",
		func(ctx context.Context, c *control.Client, args []string) (err error) {
			in.Name = args[1]
			if only.Produce != nil || only.Consume != nil || only.KV != nil {
				in.Only = &only
			}
			if in.Limits, err = assign(in.Limits, limits, limittext.Parse); err != nil {
				return err
			}
			k, err := c.CreateKey(ctx, args[0], in)
			if err != nil {
				return err
			}
			return a.printSecret(k, k.PublicID, k.Key)
		}, a.clusterNames())
	f := cmd.Flags()
	f.StringSliceVar(&in.Scopes, "scopes", []string{"produce", "consume", "read"},
		"`list` of produce, consume, read, read:payload, admin, keys, members, webhooks, audit, audit:tenant, usage, billing")
	restrictionFlags(f, &only)
	f.Var(ifGiven(&in.ExpiresAt, parseFuture), "expires", expiresHelp)
	f.StringSliceVar(&in.AllowedCIDRs, "cidr", nil, "`networks` that may use the key")
	f.StringArrayVar(&limits, "limit", nil, "a rate or burst of the key itself: `NAME=VALUE` (repeatable)")
	return cmd
}

func restrictionFlags(f *pflag.FlagSet, only *wire.Restriction) {
	f.StringSliceVar(&only.Produce, "only-produce", nil, "restrict the key; it may push to these `queues` (names, or prefixes followed by *)")
	f.StringSliceVar(&only.Consume, "only-consume", nil, "restrict the key; it may consume from these `queues`")
	f.StringSliceVar(&only.KV, "only-kv", nil, "restrict the key; it may use these KV `namespaces`")
}

func (a *app) restrictKeyCommand() *cobra.Command {
	patch := wire.APIKeyPatch{Only: &wire.Restriction{}}
	cmd := command(a.adminOrTenant, "restrict CLUSTER KEY", "Replace all lists of queues and KV namespaces that an API key may use",
		func(ctx context.Context, c *control.Client, args []string) error {
			if patch.Unrestricted {
				patch.Only = nil
			}
			key, err := c.Key(ctx, args[0], args[1])
			if err != nil {
				return err
			}
			if lost := keyrules.Exceeds(wire.APIKey{Only: key.Only}, wire.APIKey{Only: patch.Only}); lost != nil {
				if err := a.confirm("refuse requests, since the key then "+lost.Reason, args[1]); err != nil {
					return err
				}
			}
			return a.explainLastUse(keyTable.printer(a)(c.UpdateKey(ctx, args[0], args[1], patch)))
		}, a.clusterNames())
	restrictionFlags(cmd.Flags(), patch.Only)
	cmd.Flags().BoolVar(&patch.Unrestricted, "unrestricted", false, "let the key use all queues and namespaces")
	lists := []string{"only-produce", "only-consume", "only-kv"}
	cmd.MarkFlagsOneRequired(append(lists, "unrestricted")...)
	for _, list := range lists {
		cmd.MarkFlagsMutuallyExclusive(list, "unrestricted")
	}
	return cmd
}

func (a *app) rotateKeyCommand() *cobra.Command {
	var in wire.APIKeyRotate
	cmd := command(a.adminOrTenant, "rotate CLUSTER KEY", "Replace an API key and print the new secret",
		func(ctx context.Context, c *control.Client, args []string) error {
			k, err := c.RotateKey(ctx, args[0], args[1], in)
			if err != nil {
				return err
			}
			return a.printSecret(k, k.PublicID, k.Key)
		}, a.clusterNames())
	cmd.Flags().Var(ifGiven(&in.OverlapSeconds, secondsAs[int64]), "overlap", "`duration` for which the old key stays valid (default 1d)")
	cmd.Flags().Var(ifGiven(&in.ExpiresAt, parseFuture), "expires", expiresHelp)
	return cmd
}

func (a *app) operatorKeysCommand() *cobra.Command {
	var in wire.OperatorKeyCreate
	create := command(a.admin, "create NAME", "Create an operator key and print its secret", func(ctx context.Context, c *control.Client, args []string) error {
		in.Name = args[0]
		k, err := c.CreateOperatorKey(ctx, in)
		if err != nil {
			return err
		}
		return a.printSecret(k, k.PublicID, k.Key)
	})
	create.Flags().StringSliceVar(&in.Scopes, "scopes", nil, "`list` of plans, tenants, clusters, cells, users, audit, usage")
	create.Flags().Var(ifGiven(&in.ExpiresAt, parseFuture), "expires", expiresHelp)
	must(create.MarkFlagRequired("scopes"))
	revoke := command(a.admin, "revoke KEY", "Revoke an operator key", func(ctx context.Context, c *control.Client, args []string) error {
		return a.revoke(args[0], func() error { return c.RevokeOperatorKey(ctx, args[0]) })
	}, operatorKeyTable.names(a, (*control.Client).OperatorKeys))
	return group("operator-keys", "Manage the keys of the admin API",
		operatorKeyTable.listCommand(a, "List operator keys", (*control.Client).OperatorKeys, "q", "status"), create, revoke)
}

// printSecret puts nothing but the secret on standard output, so that a script can capture it.
func (a *app) printSecret(key any, publicID, secret string) error {
	a.notef("Created key %s. Its secret is shown only once.", publicID)
	return a.printf(key, "%s", secret)
}

func (a *app) revoke(key string, call func() error) error {
	if err := a.confirm("revoke key "+key, key); err != nil {
		return err
	}
	if err := call(); err != nil {
		return err
	}
	return a.printf(map[string]string{"revoked": key}, "Revoked key %s.", key)
}
