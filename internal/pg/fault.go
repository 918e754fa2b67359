package pg

import (
	"errors"
	"time"

	"github.com/queengate/queengate/internal/dbfault"
)

const (
	stateDiskFull           = "53100"
	stateTooManyConnections = "53300"
)

// faultOf returns the cause of err, if it has a name.
func faultOf(err error) dbfault.Fault {
	switch state := State(err); {
	case state == stateDiskFull:
		return dbfault.DiskFull
	case state == stateReadOnly, errors.Is(err, errReadOnly):
		return dbfault.ReadOnly
	case state == stateTooManyConnections:
		return dbfault.NoConnections
	case errors.Is(err, errStandbyStalled):
		return dbfault.StandbyStalled
	}
	return dbfault.None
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
