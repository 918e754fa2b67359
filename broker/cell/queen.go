package cell

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/migrations"
)

// installedSchemas returns "queen" for the tables of Queen's broker or proxy, and the name of each of our migration sets
// that is installed. Both brokers have a table queen.queues, but only Queen's has a UUID as its id. Our version table
// proves nothing, because a failed migration leaves it behind. Reading the catalog needs no privileges on the schemas.
const installedSchemas = `SELECT known.owner
FROM (VALUES ('queen', 'queen', 'queues', 'uuid'), ('queen', 'queen_proxy', 'tenants', 'uuid'),
             ('broker', 'queen', 'queues', 'bigint'), ('gateway', 'queengate', 'tenants', 'uuid')
     ) known (owner, schema_name, table_name, id_type)
JOIN pg_catalog.pg_namespace n ON n.nspname = known.schema_name
JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = known.table_name
JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attname = 'id' AND a.atttypid = known.id_type::regtype`

// RefuseQueen returns a pg.Config.Admit that refuses a database of Queen MQ with pg.ErrUnsupported. It accepts one in which
// set is already installed beside Queen's tables, as releases up to 0.4.0 allowed.
func RefuseQueen(set migrations.Set) func(context.Context, *pgconn.PgConn) error {
	return func(ctx context.Context, conn *pgconn.PgConn) error {
		results, err := conn.Exec(ctx, installedSchemas).ReadAll()
		if err != nil {
			return fmt.Errorf("check for Queen's tables: %w", err)
		}
		installed := map[string]bool{}
		for _, row := range results[0].Rows {
			installed[string(row[0])] = true
		}
		if installed["queen"] && !installed[string(set)] {
			return fmt.Errorf("%w: it belongs to Queen MQ and was left unchanged; create another database for Queengate "+
				"(see docs/operations/switching-from-queen.md)", pg.ErrUnsupported)
		}
		return nil
	}
}
