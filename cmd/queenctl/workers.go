package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
)

func (a *app) pauseGroup(ctx context.Context, c *client.Client, args []string) error {
	name, queue := args[0], args[1]
	if err := c.PauseGroup(ctx, name, queue); err != nil {
		return err
	}
	return a.printf(map[string]any{"group": name, "queue": queue, "paused": true}, "Paused group %s on %s.", name, queue)
}

func (a *app) resumeGroup(ctx context.Context, c *client.Client, args []string) error {
	name, queue := args[0], args[1]
	if err := c.ResumeGroup(ctx, name, queue); err != nil {
		return err
	}
	return a.printf(map[string]any{"group": name, "queue": queue, "paused": false}, "Resumed group %s on %s.", name, queue)
}

func (a *app) metricsCommand() *cobra.Command {
	return command(a.data, "metrics", "Print backlogs and dead letters in Prometheus format", func(ctx context.Context, c *client.Client, _ []string) error {
		text, err := c.Metrics(ctx)
		if err != nil {
			return err
		}
		if a.json {
			return a.printJSON(map[string]string{"metrics": text})
		}
		_, err = io.WriteString(a.stdout, text)
		return err
	})
}
