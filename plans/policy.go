package plans

import (
	"sync"
	"time"
	_ "time/tzdata" // all gateways must agree on months, even those without zone files
)

// Unbounded is the policy for a queue without retention, under a plan that limits retention.
type Unbounded uint8

// The database's values allow, ceiling and refuse.
const (
	AllowUnbounded  Unbounded = iota // keep messages forever
	GiveCeiling                      // set the queue's retention to the plan's limit
	RefuseUnbounded                  // refuse with 403
)

// ParseUnbounded parses the database's value; an unknown one is AllowUnbounded.
func ParseUnbounded(s string) Unbounded {
	switch s {
	case "ceiling":
		return GiveCeiling
	case "refuse":
		return RefuseUnbounded
	}
	return AllowUnbounded
}

// Basis says what the monthly allowance counts.
type Basis uint8

// The database's values push and push+delivery.
const (
	CountPushes     Basis = iota // messages stored
	CountDeliveries              // and messages delivered for the first time
)

// ParseBasis parses the database's value; an unknown one is CountPushes.
func ParseBasis(s string) Basis {
	if s == "push+delivery" {
		return CountDeliveries
	}
	return CountPushes
}

// policies are a cluster's non-numeric overrides; nil follows the plan.
type policies struct {
	unbounded *Unbounded
	basis     *Basis
}

// parsePolicies reads the columns of a cluster.
func parsePolicies(unbounded, basis *string) (p policies) {
	if unbounded != nil {
		p.unbounded = new(ParseUnbounded(*unbounded))
	}
	if basis != nil {
		p.basis = new(ParseBasis(*basis))
	}
	return p
}

// applyTo sets the policies and the tenant's zone in the effective limits.
func (p policies) applyTo(l *Limits, zone Zone) {
	if p.unbounded != nil {
		l.Unbounded = *p.unbounded
	}
	if p.basis != nil {
		l.Basis = *p.basis
	}
	l.Zone = zone
}

// Zone names a time zone as the IANA database does. The zero value is UTC.
type Zone string

// zones caches locations by name.
var zones sync.Map

// Location returns the zone's location, or UTC for an unknown name, which a newer PostgreSQL may accept.
func (z Zone) Location() *time.Location {
	if found, ok := zones.Load(z); ok {
		return found.(*time.Location)
	}
	zone, err := time.LoadLocation(string(z))
	if err != nil || z == "Local" {
		zone = time.UTC
	}
	zones.Store(z, zone)
	return zone
}
