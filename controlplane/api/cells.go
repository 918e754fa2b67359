package control

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/proxy/cells"
	"github.com/queengate/queengate/wire"
)

// brokerTimeout bounds calls to brokers. It exceeds the two seconds that a broker waits for its database.
const brokerTimeout = 3 * time.Second

func cellRoutes() []route {
	const cell, brokers, maintenance = "/cells/{cell}", "/cells/{cell}/brokers", "/cells/{cell}/maintenance"
	return []route{
		{method: "GET", admin: "/cells", scope: scopeCells, summary: "List cells", query: paged("q", "status", "class"), handler: noBody(listCells)},
		{
			method: "POST", admin: "/cells", scope: scopeCells, summary: "Register a cell", status: http.StatusCreated,
			prepare: prepareCell, handler: withBody(createCell),
		},
		{method: "GET", admin: cell, scope: scopeCells, summary: "Get a cell", handler: noBody(getCell)},
		{method: "PATCH", admin: cell, scope: scopeCells, summary: "Change a cell", prepare: prepareCellPatch, handler: withBody(patchCell)},
		{method: "DELETE", admin: cell, scope: scopeCells, summary: "Delete an empty cell", callsCells: true, handler: noBody(deleteCell)},
		{method: "GET", admin: brokers, scope: scopeCells, summary: "List brokers with health and spool depth", query: paged(), handler: noBody(listBrokers)},
		{method: "POST", admin: brokers, scope: scopeCells, summary: "Add a broker", prepare: prepareBroker, handler: withBody(addBroker)},
		{method: "DELETE", admin: brokers, scope: scopeCells, summary: "Remove a broker", query: []string{"url"}, handler: noBody(removeBroker)},
		{method: "GET", admin: cell + "/database", scope: scopeCells, summary: "Get the size of the database and the delay of its purges", handler: noBody(getDatabase)},
		{method: "GET", admin: maintenance, scope: scopeCells, summary: "Get the maintenance switches", handler: noBody(getMaintenance)},
		{method: "PUT", admin: maintenance, scope: scopeCells, summary: "Set maintenance switches", callsCells: true, handler: withBody(setMaintenance)},
	}
}

const selectCells = "SELECT * FROM queengate.cell_capacity JOIN (SELECT slug, database_id FROM queengate.cells) ids USING (slug)"

func listCells(c *call) (wire.List[wire.Cell], error) {
	return list[wire.Cell](c, listing{
		sql: selectCells, key: "slug", search: "concat_ws(' ', slug, region, base_url)",
		choices: map[string][]string{"status": {"active", "draining", "dead"}, "class": {"shared", "dedicated"}},
	})
}

func getCell(c *call) (wire.Cell, error) {
	return one[wire.Cell](c, "cell", selectCells+" WHERE slug = $1", c.r.PathValue("cell"))
}

func checkAddresses(field string, addresses *string) error {
	if addresses == nil {
		return nil
	}
	if err := cells.CheckBrokerAddresses(*addresses); err != nil {
		return badField(field, "%s", constraintRules["cells_base_url_check"])
	}
	return nil
}

func createCell(c *call, in wire.CellCreate) (wire.Cell, error) {
	if in.BaseURL == nil {
		return wire.Cell{}, badField("base_url", "required")
	}
	if err := c.exec("", "SELECT queengate.create_cell($1, $2, coalesce($3, 'shared'))", in.Slug, in.BaseURL, in.Class); err != nil {
		return wire.Cell{}, err
	}
	c.r.SetPathValue("cell", in.Slug)
	return patchCell(c, in.CellPatch)
}

func patchCell(c *call, in wire.CellPatch) (wire.Cell, error) {
	old, err := getCell(c)
	e := edit{c, cmp.Or(err, checkAddresses("base_url", in.BaseURL))}
	e.set(differs(in.BaseURL, old.BaseURL) || differs(in.Status, old.Status), "base_url",
		"SELECT queengate.set_cell($1, $2, $3)", old.Slug, in.BaseURL, in.Status)
	e.set(differs(in.Class, old.Class) || differs(in.Region, old.Region) || differs(in.Capacity, old.Capacity), "region",
		"SELECT queengate.set_cell_placement($1, $2, $3, $4)", old.Slug, in.Class, in.Region, in.Capacity)
	e.set(differs(in.CapacityBytes, old.CapacityBytes), "capacity_bytes", "SELECT queengate.set_cell_disk($1, $2)", old.Slug, in.CapacityBytes)
	e.set(differs(in.DatabaseID, old.DatabaseID), "database_id", "SELECT queengate.set_cell_database($1, $2)", old.Slug, in.DatabaseID)
	return edited(e, getCell)
}

func deleteCell(c *call) (wire.OK, error) {
	cell, err := getCell(c)
	if err != nil {
		return wire.OK{}, err
	}
	if mover := c.api.opts.Mover; mover != nil && cell.Clusters == 0 {
		if err := mover.CheckUnneeded(c.ctx, cell.Slug, func() (int64, error) { return spooledMessages(c) }); err != nil {
			return wire.OK{}, wire.Errorf(wire.Conflict, "%v", err)
		}
	}
	return wire.OK{OK: true}, c.transact(func() error { return c.exec("", "SELECT queengate.delete_cell($1)", cell.Slug) })
}

// spooledMessages fails unless every broker of the cell in the path responds.
func spooledMessages(c *call) (total int64, _ error) {
	brokers, err := askCell(c, c.api.opts.Gateway.Cells().Brokers)
	for _, b := range brokers {
		if b.SpoolPending == nil {
			return 0, fmt.Errorf("broker %s: %s", b.Address, b.Error)
		}
		total += *b.SpoolPending
	}
	return total, err
}

func addBroker(c *call, in wire.BrokerAddress) (wire.Cell, error) {
	cell, err := getCell(c)
	e := edit{c, cmp.Or(err, checkAddresses("url", &in.URL))}
	e.set(!slices.Contains(strings.Split(cell.BaseURL, ","), in.URL), "url", "SELECT queengate.set_cell($1, $2)", cell.Slug, cell.BaseURL+","+in.URL)
	return edited(e, getCell)
}

func removeBroker(c *call) (wire.Cell, error) {
	cell, err := getCell(c)
	if err != nil {
		return cell, err
	}
	rest := strings.Join(slices.DeleteFunc(strings.Split(cell.BaseURL, ","), func(url string) bool { return url == c.query.Get("url") }), ",")
	switch rest {
	case cell.BaseURL:
		return cell, badField("url", "expected one of %s", cell.BaseURL)
	case "":
		return cell, fieldError(wire.Conflict, "url", "a cell needs at least one broker")
	}
	return patchCell(c, wire.CellPatch{BaseURL: &rest})
}

// askCell calls the brokers of the cell in the path.
func askCell[T any](c *call, ask func(ctx context.Context, cell string) (T, error)) (out T, err error) {
	cell, err := getCell(c)
	if err != nil {
		return out, err
	}
	ctx, cancel := context.WithTimeout(c.ctx, brokerTimeout)
	defer cancel()
	if out, err = ask(ctx, cell.Slug); err != nil {
		return out, &wire.Error{Code: wire.BrokerUnavailable, Detail: err.Error(), Outcome: wire.OutcomeUnknown}
	}
	return out, nil
}

func listBrokers(c *call) (wire.List[wire.BrokerHealth], error) {
	brokers, err := askCell(c, c.api.opts.Gateway.Cells().Brokers)
	if err != nil {
		return wire.List[wire.BrokerHealth]{}, err
	}
	return list[wire.BrokerHealth](c, listing{key: "address", args: []any{brokers}, sql: `SELECT * FROM jsonb_to_recordset($1)
		AS (address text, state text, version text, ejections bigint, spool_pending bigint, spool_failed bigint, error text)`})
}

func getMaintenance(c *call) (wire.CellMaintenance, error) {
	return setMaintenance(c, wire.CellMaintenance{})
}

func setMaintenance(c *call, in wire.CellMaintenance) (wire.CellMaintenance, error) {
	now, err := askCell(c, func(ctx context.Context, cell string) (wire.CellMaintenance, error) {
		return c.api.opts.Gateway.Cells().Maintenance(ctx, cell, in)
	})
	if err != nil || in == (wire.CellMaintenance{}) {
		return now, err
	}
	return now, c.transact(func() error {
		return c.exec("", "SELECT queengate.audit(NULL, NULL, 'cell_maintenance_set', $1, $2)", c.r.PathValue("cell"), in)
	})
}
