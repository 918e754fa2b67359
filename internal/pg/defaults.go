package pg

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
)

// forced are the settings that our SQL relies on. Server, database, role and address cannot change them.
var forced = map[string]string{
	// Without warnings, a commit that the standby did not confirm looks like any other (Confirmed).
	"client_min_messages": "warning",
	// Routines lock a row and then read what its previous holder committed.
	"default_transaction_isolation": "read committed",
	// Idle sessions hold the migration lock and LISTEN subscriptions.
	"idle_session_timeout": "0",
	// Statements over many partitions would be compiled on every call, which takes far longer than running them.
	"jit": "off",

	// PostgreSQL's own defaults for how statements are read and values are written.
	"array_nulls":                 "on",
	"bytea_output":                "hex",
	"datestyle":                   "ISO, MDY",
	"exit_on_error":               "off",
	"extra_float_digits":          "1",
	"gin_fuzzy_search_limit":      "0",
	"intervalstyle":               "postgres",
	"plpgsql.extra_errors":        "none",
	"quote_all_identifiers":       "off",
	"standard_conforming_strings": "on",
	"transform_null_equals":       "off",
}

// derived sets the values that depend on the server:
//   - synchronous_commit is raised from off to on. Other values are set to themselves, so that a reload of the server's
//     configuration cannot turn it off in an open session.
//   - client_encoding is the database's, so text is never converted.
//   - transaction_timeout, new in PostgreSQL 17, would end long migrations.
const derived = `SELECT set_config('synchronous_commit', replace(current_setting('synchronous_commit'), 'off', 'on'), false),
set_config('client_encoding', current_setting('server_encoding'), false),
CASE WHEN current_setting('transaction_timeout', true) IS NOT NULL THEN set_config('transaction_timeout', '0', false) END`

// ErrUnsupported reports a database that cannot work and that no session setting can correct.
var ErrUnsupported = errors.New("unsupported database")

const minServerVersion = 15_00_00

const serverFacts = `SELECT current_setting('server_version_num'), current_setting('server_encoding'),
current_setting('session_replication_role'), current_setting('fsync'), current_setting('transaction_read_only'),
EXISTS (SELECT FROM pg_class WHERE relname = 'queengate_routines')`

// inspect refuses an unsupported database, warns of a risky one, and reports whether the session is read-only.
func (f *fence) inspect(ctx context.Context, c *pgconn.PgConn) (readOnly bool, err error) {
	row, err := queryRow(ctx, c, serverFacts)
	if err != nil {
		return false, fmt.Errorf("read the server's settings: %w", err)
	}
	version, encoding, role, fsync := string(row[0]), string(row[1]), string(row[2]), string(row[3])
	readOnly, installed := string(row[4]) == "on", string(row[5]) == "t"

	if n, err := strconv.Atoi(version); err == nil && n < minServerVersion {
		return false, fmt.Errorf("%w: server_version_num is %d: want PostgreSQL 15 or newer", ErrUnsupported, n)
	}
	if role == "replica" {
		return false, fmt.Errorf("%w: session_replication_role = replica disables triggers and foreign keys: want origin", ErrUnsupported)
	}
	switch {
	case encoding == "UTF8":
	case encoding == "SQL_ASCII" || installed: // SQL_ASCII stores any bytes, and existing data must stay reachable
		f.warnOnce("database encoding is not UTF8; requests with non-ASCII text may fail", "encoding", encoding)
	default:
		return false, fmt.Errorf("%w: its encoding is %s: want CREATE DATABASE ... ENCODING 'UTF8' TEMPLATE template0", ErrUnsupported, encoding)
	}
	if fsync == "off" {
		f.warnOnce("PostgreSQL runs with fsync = off; a power failure can lose committed data")
	}
	return readOnly, nil
}

func (f *fence) warnOnce(message string, args ...any) {
	if _, warned := f.warned.LoadOrStore(message, true); !warned {
		f.log.Warn(message, args...)
	}
}
