package main

import (
	"context"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/queengate/queengate/client"
)

func retentionFlags(f *pflag.FlagSet, o *client.QueueOptions) {
	f.Var(ifGiven(&o.Retention, parseSeconds), "retention", "delete messages after this `duration`")
	f.Var(ifGiven(&o.CompletedRetention, parseSeconds), "completed-retention", "delete messages that every group has read after this `duration`")
	f.Var(ifGiven(&o.MaxWaitTime, parseSeconds), "max-wait", "delete unread messages after this `duration`")
}

func (a *app) previewRetentionCommand() *cobra.Command {
	var o client.QueueOptions
	cmd := command(a.data, "preview-retention QUEUE", "Count the messages that other retention options would delete",
		func(ctx context.Context, c *client.Client, args []string) error {
			p, err := c.PreviewRetention(ctx, args[0], o)
			if err != nil {
				return err
			}
			atLeast := ""
			if p.Partial {
				atLeast = "at least "
			}
			return a.printf(p, "Would delete %s%s, %[1]s%[3]d not yet consumed by every group.", atLeast, count(p.Messages, "message"), p.Unfinished)
		}, a.queueNames())
	retentionFlags(cmd.Flags(), &o)
	return cmd
}
