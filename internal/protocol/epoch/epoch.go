// Package epoch describes the event that a database may have gone back or be a copy: docs/design/restores.md.
package epoch

import (
	"time"

	"github.com/google/uuid"
)

// Kind says how an epoch began.
type Kind string

// The kinds of epoch. First and Restart are reported only with a known loss.
const (
	First    Kind = "first"
	Restart  Kind = "restart"
	Recovery Kind = "recovery" // PostgreSQL cannot tell a crash from a restored snapshot
	Failover Kind = "failover"
	Switch   Kind = "switch"  // another server or timeline: maintenance and most restores look the same
	Restore  Kind = "restore" // a recovery that stopped before a commit; 0.7.0 also records a Switch so
)

var causes = map[Kind]string{
	First:    "was set up or upgraded",
	Restart:  "restarted",
	Recovery: "recovered from a crash or a snapshot",
	Failover: "failed over",
	Switch:   "was moved, upgraded, promoted or restored",
	Restore:  "was restored",
}

// Event is the start of an epoch. Its JSON names are the columns of the tables of epochs.
type Event struct {
	Kind        Kind      `json:"kind"`
	BeganAt     time.Time `json:"began_at"`
	LastWriteAt time.Time `json:"last_write_at,omitzero"` // the last one known to have survived
	LostUntil   time.Time `json:"lost_until,omitzero"`    // the time of a write that is known to be lost
	ReportID    uuid.UUID `json:"report_id,omitzero"`     // set in a cell until the event is in the audit log
	Confirmed   bool      `json:"confirmed,omitzero"`     // the operator says that writes are undone; only the audit log stores this
}

// Lost reports whether commits are known to be lost.
func (e Event) Lost() bool { return !e.LostUntil.IsZero() }

// WentBack reports whether writes are known to be undone, which concerns tenants.
func (e Event) WentBack() bool { return e.Lost() || e.Confirmed || e.Kind == Restore }

// Notable reports whether the event concerns operators.
func (e Event) Notable() bool { return e.Lost() || e.Kind != First && e.Kind != Restart }

// String completes a sentence that begins with the name of the database.
func (e Event) String() string {
	at := func(t time.Time) string { return t.UTC().Format(time.RFC3339) }
	text := causes[e.Kind] + " at " + at(e.BeganAt)
	if !e.LastWriteAt.IsZero() {
		text += "; it has the writes up to " + at(e.LastWriteAt)
	}
	switch {
	case e.Lost():
		return text + "; later commits were lost, at least until " + at(e.LostUntil)
	case e.WentBack():
		return text
	}
	return text + "; no loss is known"
}
