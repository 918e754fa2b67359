// Package dbfault names the reasons why a database cannot be used. Brokers, gateways and SDKs report the same phrases.
package dbfault

// Fault is a fixed phrase without names, addresses or secrets.
type Fault string

// The faults. Unavailable stands for every cause that has no name of its own.
const (
	None           Fault = ""
	Unavailable    Fault = "the database is unavailable"
	DiskFull       Fault = "the database's disk is full"
	ReadOnly       Fault = "the database is read-only"
	NoConnections  Fault = "the database has no free connections"
	StandbyStalled Fault = "the database is waiting for a synchronous standby"
	LoginRefused   Fault = "the database refuses the login"
)

// Public returns the phrase for clients, and for routes that need no credentials. Only operators learn of a refused login.
func (f Fault) Public() Fault {
	if f == LoginRefused {
		return Unavailable
	}
	return f
}

// Labels has the metric label of each fault.
var Labels = map[Fault]string{
	Unavailable: "unavailable", DiskFull: "disk_full", ReadOnly: "read_only", NoConnections: "no_connections",
	StandbyStalled: "standby_stalled", LoginRefused: "login_refused",
}

// MinFreeBytes is the free space below which a disk counts as full. PostgreSQL needs that much for one WAL segment.
const MinFreeBytes = 16 << 20
