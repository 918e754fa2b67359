// Package dbfault names the reasons why a database cannot be used. Brokers, gateways and SDKs report the same phrases.
package dbfault

// Fault is a fixed phrase that may be shown to any client.
type Fault string

// The faults. Unavailable stands for every cause that has no name of its own.
const (
	None           Fault = ""
	Unavailable    Fault = "the database is unavailable"
	DiskFull       Fault = "the database's disk is full"
	ReadOnly       Fault = "the database is read-only"
	NoConnections  Fault = "the database has no free connections"
	StandbyStalled Fault = "the database is waiting for a synchronous standby"
)

// Labels has the metric label of each fault.
var Labels = map[Fault]string{
	Unavailable: "unavailable", DiskFull: "disk_full", ReadOnly: "read_only", NoConnections: "no_connections",
	StandbyStalled: "standby_stalled",
}

// MinFreeBytes is the free space below which a disk counts as full. PostgreSQL needs that much for one WAL segment.
const MinFreeBytes = 16 << 20
