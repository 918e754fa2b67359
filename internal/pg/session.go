package pg

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Incarnation identifies one run of the database, which a restart, failover or restore ends. A pool numbers them from 1 in
// the order that it sees them; 0 is unknown and matches nothing. A new incarnation may lack commits of the previous one, so
// cached data is valid only in the incarnation that it came from.
//
// A session never spans incarnations: PostgreSQL changes its timeline only during recovery, and sessions that start during
// recovery are refused. So the incarnation is read once per session, and stored with whatever is cached from that session.
// Comparing the two numbers before a statement is cheaper than a check in SQL, and unlike a polling loop it cannot notice a
// failover too late.
type Incarnation uint64

// identity distinguishes incarnations. The timeline alone would not: a volume restored from a snapshot keeps the old one,
// and two standbys that were promoted separately have the same.
type identity struct {
	system   string // system identifier, which copies of a server share
	timeline uint32
	started  string // when the server process began
	database string // its OID, which tells a database from a restored copy that took its name
}

const whoami = `SELECT pg_is_in_recovery(), extract(epoch FROM pg_postmaster_start_time()), pg_backend_pid(), (` + backend + `),
    (SELECT oid FROM pg_database WHERE datname = current_database())`

// whichTimeline uses pg_walfile_name, which names the timeline that is written to now; pg_control_checkpoint would name
// the one before until a promoted server has made its first checkpoint.
const whichTimeline = `SELECT system_identifier, left(pg_walfile_name(pg_current_wal_lsn()), 8) FROM pg_control_system()`

// session is our state for a connection. Only the connection's user may access it, except for replaced.
type session struct {
	incarnation Incarnation
	id          identity
	unconfirmed bool         // a commit was not confirmed by the standby: see Confirmed
	replaced    atomic.Bool  // a later primary has been seen
	backend     string       // see BackendOf
	conn        *trackedConn // nil if the connection bypassed our dialer

	began           time.Time
	readOnly        bool // when it began
	greetedReadOnly bool // reportsReadOnly when it began
}

const sessionKey = "queengate.session"

func sessionOf(c *pgconn.PgConn) *session {
	s, _ := c.CustomData()[sessionKey].(*session)
	return s
}

// IncarnationOf returns the database incarnation of conn's session; 0 for a connection that Parse did not configure.
func IncarnationOf(conn *pgx.Conn) Incarnation {
	if s := sessionOf(conn.PgConn()); s != nil {
		return s.incarnation
	}
	return 0
}

// TimelineOf returns the timeline that the server of conn writes; 0 for a connection that Parse did not configure.
func TimelineOf(conn *pgx.Conn) uint32 {
	if s := sessionOf(conn.PgConn()); s != nil {
		return s.id.timeline
	}
	return 0
}

// BackendOf returns the BackendName of conn's server process; "" for a connection that Parse did not configure.
func BackendOf(conn *pgx.Conn) string {
	if s := sessionOf(conn.PgConn()); s != nil {
		return s.backend
	}
	return ""
}

// BackendName is an SQL expression that identifies a row of pg_stat_activity uniquely within an incarnation.
const BackendName = `pid || '@' || coalesce(extract(epoch FROM backend_start)::text, '')`

// identify returns a new session's server and backend, and whether the connection is direct. A pooler is recognized by the
// made-up process id that it sends at startup.
func (f *fence) identify(ctx context.Context, c *pgconn.PgConn) (id identity, backend string, direct bool, err error) {
	row, err := queryRow(ctx, c, whoami)
	if err != nil {
		return id, "", false, fmt.Errorf("identify the server: %w", err)
	}
	if string(row[0]) == "t" {
		return id, "", false, errors.New("the server is a standby")
	}
	id.started, id.database = string(row[1]), string(row[4])
	if id.system, id.timeline, err = f.timeline(ctx, c); err != nil {
		return id, "", false, fmt.Errorf("ask for the timeline: %w", err)
	}
	return id, string(row[3]), string(row[2]) == strconv.FormatUint(uint64(c.PID()), 10), nil
}

// timeline returns zero values for a server that withholds its WAL functions, as some managed services do. Its start time
// still distinguishes incarnations.
func (f *fence) timeline(ctx context.Context, c *pgconn.PgConn) (system string, timeline uint32, err error) {
	row, err := queryRow(ctx, c, whichTimeline)
	if s := State(err); s != "" && s != "57014" && !Unavailable(err) {
		f.warnOnce("cannot read the database's timeline; a primary that a failover replaced will not be detected", "err", err)
		return "", 0, nil
	}
	if err != nil {
		return "", 0, err
	}
	n, err := strconv.ParseUint(string(row[1]), 16, 32)
	return string(row[0]), uint32(n), err
}

// queryRow runs a statement that returns one row, as text.
func queryRow(ctx context.Context, c *pgconn.PgConn, sql string) ([][]byte, error) {
	results, err := c.Exec(ctx, sql).ReadAll()
	if err != nil {
		return nil, err
	}
	if len(results) != 1 || len(results[0].Rows) != 1 {
		return nil, errors.New("no answer")
	}
	return results[0].Rows[0], nil
}

// ErrUnconfirmed reports a commit that the server has logged but a failover could lose: the wait for the synchronous standby
// was canceled, or a later primary has replaced the server.
var ErrUnconfirmed = errors.New("the commit was not confirmed by the standby")

// isSyncRepCanceled recognises the warning of a cancelled wait for the synchronous standby. Its text follows lc_messages and its
// state is that of any warning; the routine that raises it is the same everywhere.
func isSyncRepCanceled(n *pgconn.Notice) bool { return n.Routine == "SyncRepWaitForLSN" }

// Confirmed checks the result, err, of a committing statement on conn. It adds ErrUnconfirmed if the server warned that it
// did not wait for its standby, or has been replaced. PostgreSQL reports such a commit as a success, but its durability is
// unknown.
func Confirmed(conn *pgx.Conn, err error) error {
	s := sessionOf(conn.PgConn())
	switch {
	case s == nil:
		return err
	case s.unconfirmed:
		s.unconfirmed = false
		return errors.Join(ErrUnconfirmed, err)
	case s.replaced.Load():
		return errors.Join(fmt.Errorf("%w: its server was replaced by a later primary", ErrUnconfirmed), err)
	}
	return err
}
