package auth

import (
	"math"
	"strings"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/restrict"
	"github.com/queengate/queengate/wire"
)

// grants says who may use each class of data route: an API key with one of the scopes, or a user with one of the roles. A JWT from
// a tenant's own identity provider gets either from that tenant's rules. Every route has one class, in the route table of package
// wire. Nobody may use a class that is missing here. The console API has its own table, in controlplane/api/access.go.
//
// Roles are not ranked: a producer may not consume, and a consumer may not push. The admin role may do everything, but the
// admin scope allows neither producing nor consuming.
//
// An operation in a body also needs its own class. For example, a transaction that acknowledges needs ClassConsume too, and a
// stream cycle that pushes needs ClassProduce.
var grants = [...]grant{
	// Push, which may create the queue, also to an ephemeral queue or through Kafka; run a transaction; schedule a timer; write a
	// KV key; acquire or renew a lock.
	wire.ClassProduce: {
		scopes: plans.ScopeProduce,
		roles:  rolesOf(plans.RoleAdmin, plans.RoleProducer),
	},
	// Cancel a timer; delete a KV key; release a lock.
	wire.ClassProduceOrAdmin: {
		scopes: plans.ScopeProduce | plans.ScopeAdmin,
		roles:  rolesOf(plans.RoleAdmin, plans.RoleProducer),
	},
	// Pop, fetch, acknowledge and extend a lease; consume through Kafka; run a stream query; add a trace event.
	wire.ClassConsume: {
		scopes: plans.ScopeConsume,
		roles:  rolesOf(plans.RoleAdmin, plans.RoleConsumer),
	},
	// Retry or cancel a job.
	wire.ClassConsumeOrAdmin: {
		scopes: plans.ScopeConsume | plans.ScopeAdmin,
		roles:  rolesOf(plans.RoleAdmin, plans.RoleConsumer),
	},
	// Configure, clear or delete a queue; seek, pause or delete a consumer group; dead-letter a message; replay or delete dead
	// letters; change or run a schedule; delete a stream query.
	wire.ClassQueueAdmin: {
		scopes: plans.ScopeAdmin,
		roles:  rolesOf(plans.RoleAdmin),
	},
	// List and inspect queues, groups, messages, jobs, dead letters, timers, schedules, traces and statistics. Payloads are
	// hidden without payloadGrant.
	wire.ClassRead: {
		scopes: readScopes,
		roles:  everyRole,
	},
	// Read Kafka offsets and groups.
	wire.ClassConsumeOrRead: {
		scopes: readScopes | plans.ScopeConsume,
		roles:  everyRole,
	},
	// Read KV keys and locks; log in to the Kafka listener and list its topics.
	wire.ClassAnyRole: {
		scopes: readScopes | plans.ScopeProduce | plans.ScopeConsume,
		roles:  everyRole,
	},
}

// payloadGrant says who sees payloads in the responses of read routes. Consumers do, because a pop shows them the same payloads.
// Producers do not, but the gateway lets them see KV values, which compare-and-set needs.
var payloadGrant = grant{
	scopes: plans.ScopeReadPayload | plans.ScopeConsume,
	roles:  rolesOf(plans.RoleAdmin, plans.RoleConsumer),
}

const readScopes = plans.ScopeRead | plans.ScopeReadPayload | plans.ScopeAdmin

var everyRole = rolesOf(plans.RoleAdmin, plans.RoleProducer, plans.RoleConsumer, plans.RoleViewer)

// grant lists the scopes and the roles that allow something. Any one of them is enough.
type grant struct {
	scopes plans.Scope
	roles  roleSet
}

func (g grant) givenBy(r *plans.ClaimRule) bool {
	return r.Scopes.Has(g.scopes) || rolesOf(r.Roles...)&g.roles != 0
}

// roleSet has a bit for each plans.Role.
type roleSet uint8

func rolesOf(roles ...plans.Role) (set roleSet) {
	for _, r := range roles {
		set |= 1 << r
	}
	return set
}

// grantFor returns the grant of a class, or false if nobody may use the class.
func grantFor(class wire.Class) (grant, bool) {
	if int(class) >= len(grants) {
		return grant{}, false
	}
	found := grants[class]
	return found, found != grant{}
}

// Allow returns nil if the principal may use a route of that class on the cluster, and otherwise wire.Forbidden. A blocked or
// unknown class is never allowed. Safe for concurrent use; it does not allocate.
func Allow(snap *plans.Snapshot, p *Principal, c *plans.Cluster, class wire.Class) error {
	need, ok := grantFor(class)
	if !ok {
		return errNeverAllowed
	}
	return p.holds(snap, c, need)
}

// SeesPayloads reports whether the principal may see payloads on the cluster. Safe for concurrent use; it does not allocate.
func SeesPayloads(snap *plans.Snapshot, p *Principal, c *plans.Cluster) bool {
	return p.holds(snap, c, payloadGrant) == nil
}

// holds returns nil if the principal has one of the grant's scopes or roles on the cluster, and otherwise wire.Forbidden.
func (p *Principal) holds(snap *plans.Snapshot, c *plans.Cluster, need grant) error {
	if p.Key != nil || p.External != nil { // their rights may be restricted to some queues; see restricted.go
		return p.holdsNamed(c, need, restrict.Need{List: restrict.Unrestricted})
	}
	if p.Cluster != uuid.Nil && p.Cluster != c.ID {
		return errOtherCluster
	}
	if p.Dashboard && snap.Operator(p.User) { // in the dashboard, an operator is admin of every cluster
		return nil
	}
	if p.rolesOn(snap, c)&need.roles == 0 {
		return errNoRole
	}
	return nil
}

// rolesOn returns a user's roles on the cluster: those that the token claims, or those in the snapshot if the token has no such
// claim or predates a change of the user's roles.
func (p *Principal) rolesOn(snap *plans.Snapshot, c *plans.Cluster) roleSet {
	if p.Roles != nil && !p.issuedBefore(snap.RolesSince(p.User, c.ID)) {
		return rolesOf(p.Roles...)
	}
	return rolesOf(snap.RoleOf(p.User, c.ID)...)
}

// The refusals are shared, since they contain nothing of the request.
var (
	errOtherCluster = wire.Errorf(wire.Forbidden, "the credential does not belong to this cluster")
	errNoRole       = wire.Errorf(wire.Forbidden, "the user lacks the role for this")
	errNeverAllowed = wire.Errorf(wire.Forbidden, "no credential allows this route")
)

// missingScopeErrors holds the refusal for each set of accepted scopes, so that refusing a key does not allocate.
var missingScopeErrors = func() (errs [math.MaxUint8 + 1]error) {
	for set := range errs {
		accepted := strings.Join(plans.Scope(set).Names(), " or ")
		errs[set] = wire.Errorf(wire.Forbidden, "the API key lacks the scope for this; use a key with the scope %s", accepted)
	}
	return errs
}()
