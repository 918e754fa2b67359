package pg

import (
	"errors"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/protocol/dbfault"
)

const (
	stateDiskFull           = "53100"
	stateTooManyConnections = "53300"
)

// poolerLoginRefusal matches PgBouncer's refusals, and those that it passes on from the server. They all have the same SQLSTATE.
var poolerLoginRefusal = regexp.MustCompile(`authentication failed|login (failed|rejected)|no such (user|database)|is disabled|` +
	`pg_hba|not permitted to log in|permission denied for database|does not exist|not currently accepting connections`)

// loginFault returns the cause of an error that ended a new session, if it has a name.
func loginFault(e *pgconn.PgError) dbfault.Fault {
	pooler := e.Code == "08P01"
	switch {
	case e.Code == stateTooManyConnections, pooler && strings.Contains(e.Message, "no more connections allowed"):
		return dbfault.NoConnections
	case strings.HasPrefix(e.Code, "28"), e.Code == "3D000", pooler && poolerLoginRefusal.MatchString(e.Message),
		e.SeverityUnlocalized == "FATAL" && (e.Code == "42501" || e.Code == "55000"): // no CONNECT privilege; ALLOW_CONNECTIONS false
		return dbfault.LoginRefused
	}
	return dbfault.None
}

// connectFault is loginFault for any error.
func connectFault(err error) dbfault.Fault {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && connecting(err) {
		return loginFault(e)
	}
	return dbfault.None
}

func connecting(err error) bool {
	_, ok := errors.AsType[*pgconn.ConnectError](err)
	return ok
}

// FaultOf returns the cause of err, if it has a name.
func FaultOf(err error) dbfault.Fault {
	switch state := State(err); {
	case state == stateDiskFull:
		return dbfault.DiskFull
	case state == stateReadOnly, errors.Is(err, errReadOnly):
		return dbfault.ReadOnly
	case errors.Is(err, errStandbyStalled):
		return dbfault.StandbyStalled
	}
	return connectFault(err)
}

// refusal is why the server last refused a session or a write.
type refusal struct {
	fault dbfault.Fault
	at    time.Time
}

// refusalMaxAge is how long a refusal explains an outage. A broker retries every second, which renews it.
const refusalMaxAge = 5 * time.Second

// noteFault records the fault of an error on any session.
func (f *fence) noteFault(fault dbfault.Fault) {
	if fault == dbfault.DiskFull {
		f.disk.noteFull()
	} else if fault != dbfault.None {
		f.refusal.Store(&refusal{fault, time.Now()})
	}
}

// noteLoginError records the fault of a session that is not established yet. It logs a refused login once a minute, because nothing
// else fails until the open sessions end.
func (f *fence) noteLoginError(e *pgconn.PgError) {
	fault := loginFault(e)
	f.noteFault(fault)
	next, now := f.nextLoginLog.Load(), stamp(time.Now())
	if fault == dbfault.LoginRefused && now >= next && f.nextLoginLog.CompareAndSwap(next, now+int64(time.Minute)) {
		f.log.Error("the database refuses the login; cannot open new connections", "err", e)
	}
}

// Fault returns the reason that the server last gave for refusing work, without I/O. DiskFull holds until the disk has room
// again, and StandbyStalled until commits complete. The other faults only explain an outage that the caller has noticed:
// open sessions may work despite them.
func (w *Watch) Fault() dbfault.Fault {
	if w.fence.standby.stalled.Load() {
		return dbfault.StandbyStalled
	}
	fault := dbfault.None
	if r := w.fence.refusal.Load(); r != nil && time.Since(r.at) < refusalMaxAge {
		fault = r.fault
	}
	// The disk of a read-only database cannot be tested, and may have been enlarged already.
	if fault != dbfault.ReadOnly && w.fence.disk.full() {
		return dbfault.DiskFull
	}
	return fault
}

// NoteDiskFull reports a full disk that the caller has seen itself. A server that has stopped for lack of space cannot.
func (w *Watch) NoteDiskFull() { w.fence.disk.noteFull() }
