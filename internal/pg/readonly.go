package pg

import (
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// stateReadOnly is the SQLSTATE of a write to a read-only database. Managed services make a primary read-only when its
// disk is full, and operators do so for a move.
const stateReadOnly = "25006"

var errReadOnly = errors.New("the database is read-only (default_transaction_read_only = on)")

// readOnlyLifetime is how long a session that began read-only is reused. If the setting came from ALTER DATABASE or
// ALTER ROLE, only a new session sees it lifted.
const readOnlyLifetime = time.Second

// reportsReadOnly returns the value that the server sent last. Only a change is meaningful: a pooler greets new sessions
// with a cached value.
func reportsReadOnly(c *pgconn.PgConn) bool {
	return c.ParameterStatus("default_transaction_read_only") == "on"
}

// reusable reports whether an open session may serve another statement. Once one session finds the database read-only,
// all older ones are dropped, so that the pool does not have to fail once per session.
func (f *fence) reusable(c *pgconn.PgConn) bool {
	s := sessionOf(c)
	switch {
	case s == nil:
		return true
	case s.replaced.Load():
		return false
	case s.readOnly:
		return time.Since(s.began) < readOnlyLifetime
	case stamp(s.began) <= f.readOnlyAt.Load():
		return false
	case reportsReadOnly(c) && !s.greetedReadOnly:
		f.readOnlyAt.Store(stamp(time.Now()))
		return false
	}
	return true
}
