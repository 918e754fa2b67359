package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

var statementTable = table[wire.Statement]{"ID MONTH TENANT EXTERNAL-ID TOTAL CURRENCY ISSUED", func(s wire.Statement) row {
	return row{s.ID, s.Month, s.Tenant, s.ExternalID, s.Total, s.Currency, s.IssuedAt}
}}

var planHistoryTable = table[wire.PlanPeriod]{"FROM TO PLAN PRICE", func(p wire.PlanPeriod) row {
	return row{p.From, p.To, p.Plan, describePrice(p.Price)}
}}

func (a *app) billingCommand() *cobra.Command {
	return group("billing", "Show costs and statements",
		a.costCommand(),
		a.statementsCommand(),
		command(a.adminOrTenant, "statement ID", "Show a statement with its line items", a.showStatement, statementTable.names(a, (*control.Client).Statements)),
		command(a.adminOrTenant, "history CLUSTER", "List a cluster's plans and prices", func(ctx context.Context, c *control.Client, args []string) error {
			return planHistoryTable.printAll(a, c.PlanHistory(ctx, args[0]))
		}, a.clusterNames()),
	)
}

func (a *app) statementsCommand() *cobra.Command {
	var csv bool
	filter := control.Filter{}
	cmd := command(a.adminOrTenant, "statements", "List statements", func(ctx context.Context, c *control.Client, _ []string) error {
		if !csv {
			return statementTable.printAll(a, c.Statements(ctx, filter))
		}
		return a.printCSV(func() ([]byte, error) { return c.StatementsCSV(ctx, filter) })
	})
	filterFlags(cmd, filter, "tenant", "month")
	cmd.Flag("month").Usage = "only those of this `month`, such as 2030-01"
	cmd.Flags().BoolVar(&csv, "csv", false, "print their line items as CSV")
	return cmd
}

func (a *app) printCSV(fetch func() ([]byte, error)) error {
	if a.json {
		return errors.New("choose either --csv or --json")
	}
	text, err := fetch()
	if err == nil {
		_, err = a.stdout.Write(text)
	}
	return err
}

func (a *app) showStatement(ctx context.Context, c *control.Client, args []string) error {
	s, err := c.Statement(ctx, args[0])
	if err != nil {
		return err
	}
	rows := append([]row{{fmt.Sprintf("%s, %s (%s)", s.Tenant, s.Month, s.TimeZone)}}, lineRows(s.Lines)...)
	return a.print(s, append(rows, row{"Total: " + s.Total + " " + s.Currency})...)
}

func lineRows(lines []wire.StatementLine) []row {
	rows := []row{{"CLUSTER", "PLAN", "FROM", "ITEM", "QUANTITY", "INCLUDED", "UNIT PRICE", "AMOUNT"}}
	for _, l := range lines {
		var quantity, included, per any = l.Quantity, l.Included, "million"
		switch l.Kind {
		case "fee":
			quantity, included, per = parse.FormatDuration(time.Duration(l.Quantity)*time.Second), "", "month"
		case "storage":
			quantity, included, per = roundedSize(l.Quantity), roundedSize(l.Included), "GiB-month"
		}
		if l.Adjusts != "" {
			l.Kind += " (late)"
		}
		rows = append(rows, row{l.Cluster, l.Plan, l.From, l.Kind, quantity, included, fmt.Sprint(l.UnitPrice, "/", per), l.Amount})
	}
	return rows
}

func describePrice(p *wire.Price) string {
	if p == nil {
		return ""
	}
	parts := []string{cmp.Or(p.MonthlyFee, "0") + " " + p.Currency + "/month"}
	if p.PerMillionMessages != "" {
		parts = append(parts, fmt.Sprintf("%s/million messages over %d", p.PerMillionMessages, p.IncludedMessages))
	}
	if p.PerGiBMonth != "" {
		parts = append(parts, fmt.Sprintf("%s/GiB-month over %s", p.PerGiBMonth, parse.FormatBytes(p.IncludedBytes)))
	}
	return strings.Join(parts, ", ")
}
