// Package lineage is what gateways and brokers exchange to tell a control database from its copies:
// docs/design/restores.md.
package lineage

import (
	"math"
	"slices"
	"strconv"
	"strings"
)

// MaxLength is the number of incarnations that a token names.
const MaxLength = 6

// Followed replaces the heartbeat of an incarnation that the gateway itself used before a restart or failover. It is never
// stored in the control database, so no backup has it.
const Followed = math.MaxInt64

// Incarnation is one incarnation of a control database.
type Incarnation struct {
	ID        string `json:"id"`        // pg.Fingerprint
	Heartbeat int64  `json:"heartbeat"` // the last that gateways wrote in it; 0: none
}

// Lineage is the current incarnation of a control database, and then the earlier ones, newest first.
type Lineage []Incarnation

// ID returns the id of the current incarnation, or "" for an empty lineage.
func (l Lineage) ID() string {
	if len(l) == 0 {
		return ""
	}
	return l[0].ID
}

// Heartbeat returns the last heartbeat of an incarnation, or 0.
func (l Lineage) Heartbeat(id string) int64 {
	if i := l.index(id); i >= 0 {
		return l[i].Heartbeat
	}
	return 0
}

// Has reports whether l names the incarnation.
func (l Lineage) Has(id string) bool { return l.index(id) >= 0 }

func (l Lineage) index(id string) int {
	return slices.IndexFunc(l, func(in Incarnation) bool { return in.ID == id })
}

// Merge returns l with the later heartbeats of other, and with its further incarnations as far as MaxLength allows.
func (l Lineage) Merge(other Lineage) Lineage {
	l = slices.Clone(l)
	for _, in := range other {
		if i := l.index(in.ID); i >= 0 {
			l[i].Heartbeat = max(l[i].Heartbeat, in.Heartbeat)
		} else if len(l) < MaxLength {
			l = append(l, in)
		}
	}
	return l
}

// String returns the form in wire.CellClaims.Lineage.
func (l Lineage) String() string {
	parts := make([]string, len(l))
	for i, in := range l {
		parts[i] = in.ID + ":" + strconv.FormatInt(in.Heartbeat, 36)
	}
	return strings.Join(parts, ",")
}

// Parse reverses String. It returns nil for an empty or malformed text.
func Parse(text string) (l Lineage) {
	for part := range strings.SplitSeq(text, ",") {
		id, number, _ := strings.Cut(part, ":")
		heartbeat, err := strconv.ParseInt(number, 36, 64)
		if err != nil || id == "" {
			return nil
		}
		l = append(l, Incarnation{id, heartbeat})
	}
	return l
}

// IDOf is Parse(text).ID() for a well-formed text, without an allocation.
func IDOf(text string) string {
	id, _, _ := strings.Cut(text, ":")
	return id
}

// Header carries the Reason in a /livez request with a token, and the Verdict in the broker's response.
const Header = "X-Queengate-Lineage"

// Reason says why a lineage is announced.
type Reason string

// Reasons.
const (
	Running  Reason = ""
	Starting Reason = "starting"  // the gateway waits for the verdict, which may be Moved
	ReadOnly Reason = "read-only" // the gateway's database answers, but refuses heartbeats
	TakeOver Reason = "take-over" // the operator says that this database replaces the one that the cell serves
)

// Verdict is a broker's decision on a lineage.
type Verdict string

// Verdicts.
const (
	Unknown  Verdict = ""         // the broker is unreachable or without its database
	Accepted Verdict = "accepted" // the cell serves this control database
	Moved    Verdict = "moved"    // Accepted, and it has the last heartbeat of the database that running gateways used before
	Waiting  Verdict = "waiting"  // it may, if the gateways of the one that it serves stay silent
	Refused  Verdict = "refused"  // it serves another, and only the operator can change that
	Copy     Verdict = "copy"     // Refused, and this database is an older state of that one
)

// Refusal is the error text for a token that a broker has not accepted.
const Refusal = "the cell serves another control database, of which this one may be a restored copy; " +
	"to replace the other, stop its gateways and run `queengate reconcile --take-over`; to test a backup, run `queengate rehearse`"
