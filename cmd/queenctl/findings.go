package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

var (
	findingTable = table[wire.Finding]{"SEVERITY CLUSTER TENANT KIND LAST-SEEN FINDING", func(f wire.Finding) row {
		return row{f.Severity, f.Cluster, f.Tenant, f.Kind, f.LastSeenAt, f.Text}
	}}
	backlogTable = table[wire.QueueBacklog]{
		"CLUSTER TENANT QUEUE PENDING OLDEST GROUP DELAYED DEAD MEASURED",
		func(b wire.QueueBacklog) row {
			oldest := time.Duration(b.OldestSeconds) * time.Second
			return row{b.Cluster, b.Tenant, b.Queue, b.Pending, oldest, b.OldestGroup, b.Delayed, b.DeadLetters, b.MeasuredAt}
		},
	}
)

func (a *app) findingsCommand() *cobra.Command {
	const summary = "List what needs attention, worst first; with an operator key, in all clusters"
	filter := largePages()
	cmd := command(a.adminOrTenant, "findings", summary, func(ctx context.Context, c *control.Client, _ []string) error {
		return findingTable.printAll(a, c.Findings(ctx, filter))
	})
	filterFlags(cmd, filter, "tenant", "cluster", "kind", "severity")
	return cmd
}

func (a *app) backlogsCommand() *cobra.Command {
	const summary = "List the backlogs of all clusters, largest first"
	cmd := backlogTable.listCommand(a, summary, (*control.Client).Backlogs, "tenant", "cluster")
	cmd.Use = "backlogs"
	return cmd
}
