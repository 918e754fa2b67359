package pgtest

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/migrations"
)

// Reused is New with the broker's schema, but may return the emptied database and the open sessions of an earlier test.
// New sessions must compile every routine again, which costs more than most tests do.
//
// A database is dropped instead of reused if its test failed, closed the pool, left a session open, wrote many rows, or
// changed the schema or its statistics. A test that changes session settings must use New. So must one that counts pages or
// HOT updates, because the deleted rows of earlier tests are still in the tables and indexes.
func Reused(t testing.TB) *pgxpool.Pool {
	t.Helper()
	var db *reusable
	select {
	case db = <-idleDatabases:
	default:
		db = &reusable{name: create(t, migrations.Broker)}
		db.pool = open(t, dsnOf(t, db.name))
		if err := db.pool.QueryRow(context.Background(), describeSQL).Scan(&db.schema, &db.deleteSQL, &db.seedSQL); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		if !t.Failed() && db.reset() {
			select {
			case idleDatabases <- db:
				return
			default:
			}
		}
		db.pool.Close()
		drop(t, db.name)
	})
	return db.pool
}

// idleDatabases stay on the server when the process ends, as the templates do.
var idleDatabases = make(chan *reusable, 8)

// CloseIdle closes the pools that wait to be reused. Call it after the last test, before a check for leaked goroutines.
func CloseIdle() {
	for len(idleDatabases) > 0 {
		db := <-idleDatabases
		db.pool.Close()
	}
}

type reusable struct {
	name      string
	pool      *pgxpool.Pool
	schema    string // result of schemaSQL on the new database
	deleteSQL string // empties all tables and counts their rows
	seedSQL   string // restores the rows and sequences of the new database
}

// schemaSQL changes with any DDL or ANALYZE. Oids below 16384 are PostgreSQL's own.
const schemaSQL = `(SELECT md5(string_agg(version, ',' ORDER BY version)) FROM (
	SELECT concat(oid, xmin, reltuples) FROM pg_class WHERE oid >= 16384
	UNION ALL SELECT concat(attrelid, xmin) FROM pg_attribute WHERE attrelid >= 16384 AND attnum > 0
	UNION ALL SELECT concat(oid, xmin) FROM pg_proc WHERE oid >= 16384
	UNION ALL SELECT concat(oid, xmin) FROM pg_constraint WHERE oid >= 16384
	UNION ALL SELECT concat(oid, xmin) FROM pg_trigger) o (version))`

// describeSQL reads the rows that migrations insert through query_to_xml, the only way for a query to run a query.
const describeSQL = `SELECT ` + schemaSQL + `,
	format('WITH %s SELECT %s', string_agg(format('d%s AS (DELETE FROM %s RETURNING 1)', oid, name), ','),
		string_agg(format('(SELECT count(*) FROM d%s)', oid), '+')),
	string_agg(format('INSERT INTO %s OVERRIDING SYSTEM VALUE SELECT * FROM json_populate_recordset(NULL::%1$s, %L);', name, seed), '')
		FILTER (WHERE seed <> '') ||
	(SELECT string_agg(format('SELECT setval(%s, %s, false);', seqrelid, coalesce(pg_sequence_last_value(seqrelid) + 1, seqstart)), '') FROM pg_sequence)
FROM (SELECT oid, oid::regclass AS name FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind = 'r' OFFSET 0) c,
	xmltable('/table/row' PASSING query_to_xml(format('SELECT json_agg(t) AS seed FROM %s t', name), false, false, '') COLUMNS seed text)`

const maxReusedRows = 2000

// reset restores the contents of a new database, and reports whether another test may use it.
func (db *reusable) reset() bool {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	var schema string
	var sessions, rows int32
	err := db.pool.QueryRow(ctx, `SELECT `+schemaSQL+`, numbackends FROM pg_stat_database WHERE datname = current_database()`).Scan(&schema, &sessions)
	if err != nil || schema != db.schema || sessions != db.pool.Stat().IdleConns() {
		return false
	}
	// Delete triggers write rows of their own, so one pass may not be enough.
	for rows = 1; rows > 0; {
		if db.pool.QueryRow(ctx, db.deleteSQL).Scan(&rows) != nil || rows > maxReusedRows {
			return false
		}
	}
	_, err = db.pool.Exec(ctx, db.seedSQL)
	return err == nil
}
