package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

var cellTable = table[wire.Cell]{"CELL CLASS STATUS CLUSTERS BROKERS", func(c wire.Cell) row {
	return row{c.Slug, c.Class, c.Status, c.Clusters, c.BaseURL}
}}

// cellSettingsTable shows everything that create and update can set.
var cellSettingsTable = table[wire.Cell]{cellTable.header + " REGION CAPACITY DISK DATABASE", func(c wire.Cell) row {
	var disk string
	if c.CapacityBytes > 0 {
		disk = parse.FormatBytes(c.CapacityBytes)
	}
	return append(cellTable.cells(c), c.Region, c.Capacity, disk, c.DatabaseID)
}}

func parseBrokers(text string) (string, error) { return strings.Join(parse.List(text), ","), nil }

func (a *app) cellsCommand() *cobra.Command {
	var patch wire.CellPatch
	names := cellTable.names(a, (*control.Client).Cells)
	show := cellSettingsTable.printer(a)
	create := command(a.admin, "create CELL", "Register a pool of brokers", func(ctx context.Context, c *control.Client, args []string) error {
		return show(c.CreateCell(ctx, wire.CellCreate{Slug: args[0], CellPatch: patch}))
	})
	update := command(a.admin, "update CELL", "Change a cell", func(ctx context.Context, c *control.Client, args []string) error {
		return show(c.UpdateCell(ctx, args[0], patch))
	}, names)
	for _, cmd := range []*cobra.Command{create, update} {
		cmd.Flags().Var(ifGiven(&patch.BaseURL, parseBrokers), "brokers", "`addresses` of the brokers, http://host:port, separated by commas")
		cmd.Flags().Var(ifGiven(&patch.Class, verbatim), "class", "`class`: shared or dedicated")
		cmd.Flags().Var(ifGiven(&patch.Status, verbatim), "status", "`status`: active, draining or dead")
		cmd.Flags().Var(ifGiven(&patch.Region, verbatim), "region", "`region`, in which a drain keeps the cell's clusters; empty clears it")
		cmd.Flags().Var(ifGiven(&patch.Capacity, parse.Rate), "capacity", "message `rate` that the cell can serve")
		cmd.Flags().Var(ifGiven(&patch.CapacityBytes, parse.Bytes), "disk", "`size` of the disk space for its database; 0 clears it")
	}
	must(create.MarkFlagRequired("brokers"))
	update.Flags().Var(ifGiven(&patch.DatabaseID, verbatim), "database-id", "`id` of the database that replaces the cell's database")
	update.MarkFlagsOneRequired("brokers", "class", "status", "region", "capacity", "disk", "database-id")
	return group("cells", "Manage pools of brokers",
		cellTable.listCommand(a, "List cells", (*control.Client).Cells, "q", "status", "class"), create, update, a.drainCellCommand(),
		a.deleteCommand("cell", "Delete a cell that has no clusters", (*control.Client).DeleteCell, names))
}
