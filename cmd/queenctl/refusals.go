package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
)

func (a *app) refusalCommand() *cobra.Command {
	cmd := command(a.admin, "refusal REQUEST_ID", "Explain why a request was refused", func(ctx context.Context, c *control.Client, args []string) error {
		r, err := c.Refusal(ctx, args[0])
		if err != nil {
			return err
		}
		rows := []row{
			{"Code:", fmt.Sprintf("%s (%d, from the %s)", r.Code, r.Status, r.Source)},
			{"Message:", r.Message},
			{"Time:", r.At},
			{"Route:", r.Route},
			{"Cluster:", r.Cluster},
		}
		if r.Key != nil {
			rows = append(rows, row{"Key:", fmt.Sprintf("%s (%s)", r.Key.Name, r.Key.PublicID)})
		} else if r.Subject != "" {
			rows = append(rows, row{"Token of:", r.Subject})
		}
		if l := r.Limit; l != nil {
			rows = append(rows, row{"Limit:", fmt.Sprintf("%s, %s %s", l.Name, cell(l.Limit), strings.ReplaceAll(l.Unit, "_", " "))}, row{"Used:", l.Used})
		}
		rows = append(rows, row{"Fix:", r.Fix})
		if r.Sampled {
			rows = append(rows, row{"Sampled:", r.Sampling})
		}
		return a.print(r, rows...)
	})
	cmd.Aliases = []string{"refusals"}
	return cmd
}
