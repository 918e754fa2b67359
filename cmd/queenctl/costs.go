package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

// concurrentCosts bounds the tenants whose costs the gateway computes at once.
const concurrentCosts = 4

// costTotal is one tenant's cost in one currency.
type costTotal struct {
	Tenant   string `json:"tenant"`
	Month    string `json:"month"`
	Total    string `json:"total"`
	Forecast string `json:"forecast"`
	Currency string `json:"currency"`
}

func (a *app) costCommand() *cobra.Command {
	var asCSV bool
	const summary = "Show the month's cost so far and its forecast, for one tenant or all"
	cmd := command(a.adminOrTenant, "cost [TENANT]", summary, func(ctx context.Context, c *control.Client, args []string) error {
		t, err := a.target()
		if err != nil {
			return err
		}
		tenant := optional(args, 0)
		switch all := tenant == "" && t.OperatorKey != ""; {
		case all:
			return a.listCosts(ctx, c, asCSV)
		case asCSV:
			return errors.New("--csv lists all tenants, so it needs an operator key and no tenant's name")
		case tenant != "" && t.OperatorKey == "":
			return errors.New("an API key shows its own tenant's cost; leave out the name")
		}
		return a.showCost(ctx, c, tenant)
	}, a.tenantNames())
	cmd.Flags().BoolVar(&asCSV, "csv", false, "print the list of all tenants as CSV")
	return cmd
}

func (a *app) showCost(ctx context.Context, c *control.Client, tenant string) error {
	cost, err := c.Cost(ctx, tenant)
	if err != nil {
		return err
	}
	if len(cost.Totals) == 0 {
		return a.printf(cost, "Tenant %s has had no plan with a price in %s.", cmp.Or(tenant, "of this key"), cost.Month)
	}
	rows := []row{{fmt.Sprintf("%s (%s)", cost.Month, cost.TimeZone)}}
	for _, t := range cost.Totals {
		rows = append(rows, lineRows(t.Lines)...)
		rows = append(rows, row{fmt.Sprintf("So far: %s %s. Forecast: %s %[2]s.", t.Total, t.Currency, t.Forecast)})
	}
	return a.print(cost, rows...)
}

func (a *app) listCosts(ctx context.Context, c *control.Client, asCSV bool) error {
	totals, err := allCosts(ctx, c)
	if err != nil {
		return err
	}
	if len(totals) == 0 {
		a.notef("No tenant has had a plan with a price this month.")
	}
	if asCSV {
		return a.printCSV(func() ([]byte, error) { return costsCSV(totals) })
	}
	return printList(a, totals, "TENANT MONTH SO-FAR FORECAST CURRENCY", func(t costTotal) row {
		return row{t.Tenant, t.Month, t.Total, t.Forecast, t.Currency}
	})
}

// allCosts leaves out the tenants that have had no price this month.
func allCosts(ctx context.Context, c *control.Client) ([]costTotal, error) {
	tenants, err := control.Collect(c.Tenants(ctx, largePages()))
	if err != nil {
		return nil, err
	}
	byTenant := make([][]costTotal, len(tenants))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(concurrentCosts)
	for i, tenant := range tenants {
		reads.Go(func() error {
			cost, err := c.Cost(ctx, tenant.Slug)
			if e, ok := errors.AsType[*control.Error](err); ok && e.Code == wire.NotFound { // it was deleted meanwhile
				return nil
			}
			for _, t := range cost.Totals {
				byTenant[i] = append(byTenant[i], costTotal{tenant.Slug, cost.Month, t.Total, t.Forecast, t.Currency})
			}
			return err
		})
	}
	err = reads.Wait()
	return append([]costTotal{}, slices.Concat(byTenant...)...), err
}

// costsCSV needs no protection against formulas, since no cell is free text.
func costsCSV(totals []costTotal) ([]byte, error) {
	lines := [][]string{{"tenant", "month", "total", "forecast", "currency"}}
	for _, t := range totals {
		lines = append(lines, []string{t.Tenant, t.Month, t.Total, t.Forecast, t.Currency})
	}
	var out bytes.Buffer
	err := csv.NewWriter(&out).WriteAll(lines)
	return out.Bytes(), err
}
