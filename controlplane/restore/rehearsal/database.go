package rehearsal

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg"
)

// scanTimeout bounds a statement, which may read a whole table.
const scanTimeout = 24 * time.Hour

var errInUse = errors.New("gateways or brokers are connected to this database, so it was not checked; give the address of a restored copy")

// open returns a pool of read-only sessions. It refuses a database in use, which long scans would slow down.
func open(ctx context.Context, address string) (*pgxpool.Pool, error) {
	if err := pg.CheckTLS(ctx, pg.Config{DSN: address}); err != nil {
		return nil, err
	}
	config, err := pg.Parse(pg.Config{DSN: address, MaxConn: 2, AppName: "queengate-rehearse", StatementTimeout: scanTimeout})
	if err != nil {
		return nil, err
	}
	config.ConnConfig.RuntimeParams["default_transaction_read_only"] = "on"
	db, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	var inUse bool
	err = db.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_stat_activity
		WHERE datname = current_database() AND application_name IN ('queengate-gateway', 'queengate-broker'))`).Scan(&inUse)
	if inUse {
		err = errInUse
	}
	if err != nil {
		db.Close()
		return nil, err
	}
	return db, nil
}

// checkTables checks the schema, and makes PostgreSQL read every row with its out-of-line values.
func (o *Options) checkTables(ctx context.Context, db *pgxpool.Pool, control bool) (string, error) {
	if err := db.AcquireFunc(ctx, func(c *pgxpool.Conn) error { return o.CheckSchema(ctx, c.Conn(), control) }); err != nil {
		return "", err
	}
	schema := "queen"
	if control {
		schema = "queengate"
	}
	// checkMessages reads the segments.
	rows, _ := db.Query(ctx, `SELECT format('%I.%I', schemaname, tablename) FROM pg_tables WHERE schemaname = $1 AND tablename <> 'log_segments'`, schema)
	tables, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return "", fmt.Errorf("list the tables: %w", err)
	}
	for _, table := range tables {
		if _, err := db.Exec(ctx, `SELECT sum(octet_length(whole_row::text)) FROM `+table+` whole_row`); err != nil {
			return "", fmt.Errorf("cannot read table %s: %w", table, err)
		}
	}
	return "the schema is complete, and its tables are readable", nil
}
