package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

func (a *app) refusalCommand() *cobra.Command {
	const summary = "Explain why a request was refused"
	cmd := command(a.adminOrTenant, "refusal REQUEST_ID", summary, func(ctx context.Context, c *control.Client, args []string) error {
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
		if r.Reason != "" {
			rows = append(rows, row{"Reason:", string(r.Reason)}, row{"Issuer:", r.Issuer})
		}
		if r.Rules != nil {
			rows = append(rows, row{"Rules:", strings.Join(r.Rules, ", ")})
		}
		if r.KeysError != "" {
			rows = append(rows, row{"Keys:", r.KeysError})
		}
		if r.Limit != nil {
			rows = append(rows, limitRows(r.Code, r.Limit)...)
		}
		rows = append(rows, row{"Fix:", r.Fix})
		if r.Sampled {
			rows = append(rows, row{"Sampled:", r.Sampling})
		}
		return a.print(r, rows...)
	})
	cmd.Aliases = []string{"refusals"}
	cmd.AddCommand(a.listRefusalsCommand())
	return cmd
}

// limitRows describes the limit of a refusal.
func limitRows(code wire.Code, l *wire.RefusedLimit) []row {
	allowed := fmt.Sprintf("%s %s", cell(l.Limit), strings.ReplaceAll(l.Unit, "_", " "))
	switch {
	case code == wire.BatchExceedsBurst:
		return []row{{"Limit:", "burst of " + l.Name + ", " + allowed}, {"Size:", l.Used}}
	case strings.HasSuffix(l.Unit, "_per_second") && l.ResetSeconds > 0:
		wait := time.Duration(l.ResetSeconds * float64(time.Second))
		return []row{{"Limit:", l.Name + ", " + allowed}, {"Retry after:", wait.Round(time.Millisecond)}}
	}
	return []row{{"Limit:", l.Name + ", " + allowed}, {"Used:", l.Used}}
}

func (a *app) listRefusalsCommand() *cobra.Command {
	filter, limit := control.Filter{}, 50
	const summary = "List recent refusals, newest first"
	cmd := command(a.adminOrTenant, "list", summary, func(ctx context.Context, c *control.Client, _ []string) error {
		refusals, err := newest(ctx, a, c.Refusals, filter, limit)
		if err != nil {
			return err
		}
		return printList(a, refusals, "TIME CLUSTER STATUS CODE LIMIT ROUTE REQUEST-ID", func(r wire.Refusal) row {
			return row{r.At, r.Cluster, r.Status, r.Code, cmp.Or(r.Limit, &wire.RefusedLimit{}).Name, r.Route, r.RequestID}
		})
	})
	filterFlags(cmd, filter, "cluster")
	cmd.Flags().Var(parsed(&limit, parsePositive), "limit", "largest `number` of refusals (default 50)")
	return cmd
}
