package control

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/cells"
	"github.com/queengate/queengate/wire"
)

// describedCell is what a ready broker has said about its cell.
type describedCell struct {
	*plans.Cell
	broker movewire.Broker
	err    error // why no broker is ready
}

// usesDatabase is false if the cell has not said which it uses.
func (d *describedCell) usesDatabase(database string) bool {
	return database != "" && d.broker.Database == database
}

// describeCells asks, all at once, the cells that are wanted and not dead.
func describeCells(c *call, wanted func(*plans.Cell) bool) []*describedCell {
	ctx, cancel := context.WithTimeout(c.ctx, brokerTimeout)
	defer cancel()
	var all []*describedCell
	var asking sync.WaitGroup
	for _, cell := range c.api.opts.Cache.Snapshot().Cells() {
		if cell.Status == "dead" || !wanted(cell) {
			continue
		}
		d := &describedCell{Cell: cell}
		all = append(all, d)
		asking.Go(func() { d.broker, d.err = c.api.opts.Gateway.Cells().Describe(ctx, cell.Slug) })
	}
	asking.Wait()
	return all
}

// mayShareDatabase compares the ids of two cells' databases. Copies of a database have its id, so only their brokers can tell.
func mayShareDatabase(a, b *plans.Cell) bool {
	return a.DatabaseID == b.DatabaseID || a.DatabaseID == "" || b.DatabaseID == ""
}

// whyUnsuitable returns why a ready cell must take no cluster, or "". Of two cells on one database, the older one takes them.
func whyUnsuitable(c *call, cell *describedCell, all []*describedCell) string {
	if cell.broker.Rescue {
		return fmt.Sprintf("cell %s is a rescue cell and takes no cluster", cell.Slug)
	}
	for _, other := range all {
		if other == cell || !other.usesDatabase(cell.broker.Database) {
			continue
		}
		const query = `SELECT (a.created_at, a.slug) < (b.created_at, b.slug)
			FROM queengate.cells a, queengate.cells b WHERE a.slug = $1 AND b.slug = $2`
		var older bool
		err := pg.Wrap(c.api.opts.Pool).QueryRow(c.ctx, query, cell.Slug, other.Slug).Scan(&older)
		if err != nil || !older {
			return sharedDatabase(cell.Slug, other.Slug)
		}
	}
	return ""
}

func sharedDatabase(cell, other string) string {
	return fmt.Sprintf("the brokers of cell %s use the database of cell %s; give them one of their own in postgres.dsn", cell, other)
}

func prepareCell(c *call) error {
	in := c.input.(wire.CellCreate)
	return checkOwnDatabase(c, "base_url", in.Slug, in.BaseURL)
}

func prepareCellPatch(c *call) error {
	return checkOwnDatabase(c, "base_url", c.r.PathValue("cell"), c.input.(wire.CellPatch).BaseURL)
}

func prepareBroker(c *call) error {
	return checkOwnDatabase(c, "url", c.r.PathValue("cell"), new(c.input.(wire.BrokerAddress).URL))
}

// checkOwnDatabase refuses addresses whose brokers use the database of another cell. Brokers may be registered before they start,
// so those that do not respond pass, and placement checks again.
func checkOwnDatabase(c *call, field, slug string, addresses *string) error {
	mover := c.api.opts.Mover
	if mover == nil || addresses == nil || cells.CheckBrokerAddresses(*addresses) != nil { // the handler reports invalid ones
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, brokerTimeout)
	defer cancel()
	databases := mover.Databases(ctx, slug, *addresses)
	if len(databases) == 0 {
		return nil
	}
	c.catchUp()
	for _, other := range describeCells(c, func(cell *plans.Cell) bool { return cell.Slug != slug }) {
		if slices.ContainsFunc(databases, other.usesDatabase) {
			return fieldError(wire.Conflict, field, sharedDatabase(slug, other.Slug))
		}
	}
	return nil
}
