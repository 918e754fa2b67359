package main

import (
	"context"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/cmd/queenctl/internal/limittext"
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
			if p.CeilingSeconds > 0 {
				ceiling := limittext.Format("max_retention_seconds", new(float64(p.CeilingSeconds)))
				a.notef("Your plan also sets the retention to %s. Older messages are deleted, read or not.", ceiling)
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
