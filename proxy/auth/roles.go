package auth

import (
	"math"
	"strings"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/restrict"
	"github.com/queengate/queengate/wire"
)

// Refusals are made once: they carry nothing of the request.
var (
	errOtherCluster = wire.Errorf(wire.Forbidden, "the credential does not belong to this cluster")
	errNoRole       = wire.Errorf(wire.Forbidden, "the user lacks the role for this")
	errNoRule       = wire.Errorf(wire.Forbidden, "no rule of the issuer gives this token the role for this")
	errNeverAllowed = wire.Errorf(wire.Forbidden, "no credential allows this route")
)

// missingScopeErrors holds the refusal for each set of accepted scopes, so that refusing a key does not allocate.
var missingScopeErrors = func() (errs [math.MaxUint8 + 1]error) {
	for set := range errs {
		errs[set] = wire.Errorf(wire.Forbidden, "the API key lacks the scope for this; use a key with the scope %s",
			strings.Join(plans.Scope(set).Names(), " or "))
	}
	return errs
}()

// grant is what a class asks for: any one of the scopes of a key, or any one of the roles of a user.
type grant struct {
	scopes plans.Scope
	roles  roleSet
}

type roleSet uint8

func rolesOf(roles ...plans.Role) (set roleSet) {
	for _, r := range roles {
		set |= 1 << r
	}
	return set
}

// grants lists what each route class requires. The admin scope implies reading, but neither producing nor consuming. A class
// that is not here asks for what nobody has.
var grants = [...]grant{
	wire.ClassProduce:    {plans.ScopeProduce, rolesOf(plans.RoleAdmin, plans.RoleProducer)},
	wire.ClassConsume:    {plans.ScopeConsume, rolesOf(plans.RoleAdmin, plans.RoleConsumer)},
	wire.ClassQueueAdmin: {plans.ScopeAdmin, rolesOf(plans.RoleAdmin)},
	wire.ClassRead: {
		plans.ScopeRead | plans.ScopeReadPayload | plans.ScopeAdmin,
		rolesOf(plans.RoleAdmin, plans.RoleProducer, plans.RoleConsumer, plans.RoleViewer),
	},
	wire.ClassAnyRole: {
		plans.ScopeRead | plans.ScopeReadPayload | plans.ScopeAdmin | plans.ScopeProduce | plans.ScopeConsume,
		rolesOf(plans.RoleAdmin, plans.RoleProducer, plans.RoleConsumer, plans.RoleViewer),
	},
	wire.ClassConsumeOrRead: {
		plans.ScopeRead | plans.ScopeReadPayload | plans.ScopeAdmin | plans.ScopeConsume,
		rolesOf(plans.RoleAdmin, plans.RoleProducer, plans.RoleConsumer, plans.RoleViewer),
	},
	wire.ClassProduceOrAdmin: {plans.ScopeProduce | plans.ScopeAdmin, rolesOf(plans.RoleAdmin, plans.RoleProducer)},
	wire.ClassConsumeOrAdmin: {plans.ScopeConsume | plans.ScopeAdmin, rolesOf(plans.RoleAdmin, plans.RoleConsumer)},
}

// payloads is what shows its holder the payloads of messages where a route of reading answers with messages. Payloads are what
// consuming is about, so who may consume may see them there too, and nobody else but by a scope for it.
var payloads = grant{plans.ScopeReadPayload | plans.ScopeConsume, rolesOf(plans.RoleAdmin, plans.RoleConsumer)}

// Allow decides whether the principal may use a route of that class on the cluster; nil or wire.Forbidden. A blocked or
// unknown class is never allowed. Safe for concurrent use; it does not allocate.
func Allow(snap *plans.Snapshot, p *Principal, c *plans.Cluster, class wire.Class) error {
	if int(class) >= len(grants) || grants[class] == (grant{}) {
		return errNeverAllowed
	}
	return p.holds(snap, c, grants[class])
}

// SeesPayloads reports whether the principal may see payloads on the cluster. Safe for concurrent use; it does not allocate.
func SeesPayloads(snap *plans.Snapshot, p *Principal, c *plans.Cluster) bool {
	return p.holds(snap, c, payloads) == nil
}

// holds decides whether the principal has on the cluster what is asked for; nil or wire.Forbidden.
func (p *Principal) holds(snap *plans.Snapshot, c *plans.Cluster, need grant) error {
	if p.Key != nil || p.Foreign != nil {
		return p.holdsNamed(c, need, restrict.Need{List: restrict.Unrestricted})
	}
	if p.Cluster != uuid.Nil && p.Cluster != c.ID {
		return errOtherCluster
	}
	if p.Dashboard && snap.Operator(p.User) {
		return nil
	}
	roles := p.Roles
	if roles == nil || p.issuedBefore(snap.RolesSince(p.User, c.ID)) {
		roles = snap.RoleOf(p.User, c.ID)
	}
	if rolesOf(roles...)&need.roles == 0 {
		return errNoRole
	}
	return nil
}
