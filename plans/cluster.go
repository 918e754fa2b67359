package plans

import (
	"crypto/sha256"
	"net/netip"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// Status is the lifecycle state of a cluster or tenant, ordered from least to most restrictive. The stricter of the two
// applies. docs/reference/limits.md lists what each allows.
type Status uint8

const (
	Active      Status = iota
	PushBlocked        // no message is stored; a tenant's "grace"
	ExportOnly         // no writes; reading, consuming and deleting work
	Paused             // every request gets 429, which clients retry
	Suspended          // every request is refused; also any unknown state
	Deleting           // every request is refused, and the data is being deleted
)

var statusNames = [...]string{"active", "push_blocked", "export_only", "paused", "suspended", "deleting"}

// String returns the status as stored in the database.
func (s Status) String() string { return statusNames[s] }

// ParseStatus reads a status of a cluster or a tenant; an unknown one is Suspended.
func ParseStatus(s string) Status {
	if s == "grace" {
		return PushBlocked
	}
	for i, name := range statusNames {
		if s == name {
			return Status(i)
		}
	}
	return Suspended
}

// Cluster is one namespace of queues with its plan. Immutable.
type Cluster struct {
	ID           uuid.UUID
	Slug         string
	TenantID     uuid.UUID
	Tenant       string // slug
	BrokerTenant uuid.UUID
	Cell         string // slug
	Spread       int    // number of shares for spreading its queues over brokers; 0 and 1 mean one broker
	PlanCode     string
	Status       Status
	Limits       Limits
	Features     map[string]bool
	CORSOrigins  []string // browser origins that may call it; "*" is any

	// StorageBlockLimit is the storage limit that the cluster has reached. It is nil once the usage has fallen to 90% of it.
	StorageBlockLimit *int64
}

// StorageBlocked reports whether the last saved measurement has left pushes blocked. A change of the limit ends the block.
func (c *Cluster) StorageBlocked() bool {
	limit := c.Limits.MaxRetainedBytes
	return limit != nil && c.StorageBlockLimit != nil && *c.StorageBlockLimit == *limit
}

// Scope is what an API key may do. It omits members, audit, audit:tenant, usage and billing, which the console API reads from the database.
type Scope uint8

const (
	ScopeProduce Scope = 1 << iota
	ScopeConsume
	ScopeAdmin
	ScopeRead
	ScopeReadPayload // ScopeRead plus payloads, which ScopeConsume also shows
	ScopeKeys        // managing the keys that have no more rights; it opens no queue route
	ScopeWebhooks    // managing the cluster's webhooks; it opens no queue route
)

var scopeNames = [...]string{"produce", "consume", "admin", "read", "read:payload", "keys", "webhooks"}

// ParseScopes returns the set of the named scopes; unknown names grant nothing.
func ParseScopes(names []string) Scope {
	var set Scope
	for _, name := range names {
		for i, known := range scopeNames {
			if name == known {
				set |= 1 << i
			}
		}
	}
	return set
}

// Names returns the scopes of the set as stored in the database, in a fixed order.
func (s Scope) Names() []string {
	var names []string
	for i, name := range scopeNames {
		if s&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// Has reports whether the set and want have a scope in common.
func (s Scope) Has(want Scope) bool { return s&want != 0 }

// Key is an API key, or the account of an issuer's named rule. Its cluster never changes. Immutable.
type Key struct {
	ID        uuid.UUID
	Hash      [sha256.Size]byte // of the plaintext, which is never stored
	PublicID  string            // shown in lists and logs
	Name      string
	Cluster   *Cluster
	Scopes    Scope
	Only      *wire.Restriction // the names to which Scopes apply; nil: all
	NotBefore time.Time         // zero: none
	ExpiresAt time.Time         // zero: never
	CIDRs     []netip.Prefix
	Limits    *KeyLimits // nil if only the cluster's limits apply
	LimitedAs uuid.UUID  // the id that usage is counted under: the first key of its rotation chain
	OfRule    bool       // it is a ClaimRule.Account: no credential, with only ids, names and limits
}

// KeyLimits are the rates of one key, shared with the keys that replace it by rotation. They apply in addition to the plan.
// Only the rates with a Definition.Key are set, and the cluster's mode for that name applies. An unset burst stays nil, because
// its default depends on the cluster. Immutable.
type KeyLimits = Limits

// newKeyLimits returns a key's limits, or nil if it has none. values has one for each of keyColumns.
func newKeyLimits(values []*float64) *KeyLimits {
	limited := false
	for i := 0; i < len(values); i += 2 {
		limited = limited || values[i] != nil
	}
	if !limited {
		return nil
	}
	l := new(KeyLimits)
	for i, column := range keyColumns {
		*rateFields[column](l) = values[i]
	}
	return l
}

// Role is a user's role on a cluster.
type Role uint8

const (
	RoleNone Role = iota
	RoleViewer
	RoleConsumer
	RoleProducer
	RoleAdmin
)

var roleNames = [...]string{"", "viewer", "consumer", "producer", "admin"}

// String returns the role as stored in the database.
func (r Role) String() string { return roleNames[r] }

// ParseRole returns the named role; an unknown one is RoleNone.
func ParseRole(s string) Role {
	for i, name := range roleNames {
		if s == name {
			return Role(i)
		}
	}
	return RoleNone
}

// Cell is one broker pool.
type Cell struct {
	Slug    string
	BaseURL string // http://host:port of its brokers, separated by commas; dns+http:// for all addresses of a name
	Status  string // active, draining or dead

	DatabaseID string // of the database that its brokers must use; empty before the first contact
}
