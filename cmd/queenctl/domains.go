package main

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

var domainTable = table[wire.Domain]{"DOMAIN STATUS EXPIRES ERROR", func(d wire.Domain) row {
	return row{d.Name, d.Status, d.ExpiresAt, d.Error}
}}

func (a *app) domainsCommand() *cobra.Command {
	sub := func(usage, summary string, run func(context.Context, *control.Client, []string) error) *cobra.Command {
		return command(a.admin, usage, summary, run, a.clusterNames())
	}
	return group("domains", "Manage the custom domains of clusters",
		sub("list CLUSTER", "List domains with their status and certificate expiry", func(ctx context.Context, c *control.Client, args []string) error {
			return domainTable.printAll(a, c.Domains(ctx, args[0]))
		}),
		sub("add CLUSTER DOMAIN", "Add a domain and print the DNS records to create", func(ctx context.Context, c *control.Client, args []string) error {
			if err := a.printDomainRecords(c.AddDomain(ctx, args[0], args[1])); err != nil {
				return err
			}
			a.notef("Create these DNS records, then run: queenctl domains verify %s %s", args[0], args[1])
			return nil
		}),
		sub("records CLUSTER DOMAIN", "Print a domain's DNS records again", func(ctx context.Context, c *control.Client, args []string) error {
			return a.printDomainRecords(c.Domain(ctx, args[0], args[1]))
		}),
		sub("verify CLUSTER DOMAIN", "Check the TXT record, or retry a failed certificate order", func(ctx context.Context, c *control.Client, args []string) error {
			return domainTable.printer(a)(c.VerifyDomain(ctx, args[0], args[1]))
		}),
		sub("remove CLUSTER DOMAIN", "Remove a domain and delete its certificate", func(ctx context.Context, c *control.Client, args []string) error {
			if err := a.confirm("remove domain "+args[1], args[1]); err != nil {
				return err
			}
			if err := c.RemoveDomain(ctx, args[0], args[1]); err != nil {
				return err
			}
			return a.printDeleted("domain", args[1])
		}),
	)
}

func (a *app) printDomainRecords(d wire.Domain, err error) error {
	if err != nil {
		return err
	}
	return a.print(d, row{"NAME", "TYPE", "VALUE"}, row{d.TXTName, "TXT", d.TXTValue}, row{d.Name, "CNAME", cmp.Or(d.Target, "(the gateway's host name)")})
}
