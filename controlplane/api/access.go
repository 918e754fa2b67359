package control

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"golang.org/x/time/rate"

	"github.com/queengate/queengate/internal/credentials/keyrules"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// scope is a set of areas of the admin API.
type scope uint8

const (
	scopePlans scope = 1 << iota
	scopeTenants
	scopeClusters
	scopeCells
	scopeUsers
	scopeAudit
	scopeUsage
	// scopeAll is required wherever a caller could otherwise gain scopes: for operators and operator keys.
	scopeAll scope = 1<<iota - 1
)

var scopeNames = []string{"plans", "tenants", "clusters", "cells", "users", "audit", "usage"}

func parseScopes(names []string) (s scope) {
	for i, name := range scopeNames {
		if slices.Contains(names, name) {
			s |= 1 << i
		}
	}
	return s
}

func (s scope) names() []string {
	names := []string{}
	for i, name := range scopeNames {
		if s&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// role is a console user's level of access. Each includes those before it.
type role uint8

const (
	roleMember role = iota + 1
	roleAdmin
	roleTenantAdmin
	roleOwner // its routes work without a cluster, and while suspended

	// roleBilling is outside that order: requireBilling decides, whatever the user's role on the cluster.
	roleBilling
)

var roleDescriptions = map[role]string{
	roleMember:      "a role on the cluster",
	roleAdmin:       "the admin role on the cluster",
	roleTenantAdmin: "the admin role on every cluster of the tenant",
	roleOwner:       "ownership of the tenant",
	roleBilling:     "the admin role on every cluster of the tenant or, if the owners have switched it on, the billing role instead",
}

// caller is an authenticated user, operator key or API key.
type caller struct {
	user, key uuid.UUID // one of them is set
	scopes    scope     // an operator's session has all
	role      role      // in the console
	roleName  string    // in the console: the highest role on the cluster
	consumer  bool      // in the console: the user has the role consumer, which need not be the highest

	clusterKey bool         // key is an API key that may use this route
	apiKey     *wire.APIKey // that key, on a route with keyManagers or keyScope

	ownRequestsOnly bool // key may not read the whole cluster

	token bool // the caller has a bearer token that may use this route; user and key are not set
}

func (c caller) has(s scope) bool { return c.scopes&s == s }

// keyHas reports whether the caller is an API key with a scope.
func (c caller) keyHas(scope string) bool {
	return c.apiKey != nil && keyrules.HasScope(c.apiKey.Scopes, scope)
}

// seesPayloads reports whether the caller may read the cluster's payloads, and so the error texts of its jobs.
func (c caller) seesPayloads() bool {
	if c.apiKey != nil {
		return c.keyHas("read:payload") || c.keyHas("consume")
	}
	return c.consumer || c.roleName == plans.RoleAdmin.String()
}

// actor returns the caller as the audit log names it.
func (c caller) actor() (kind string, id uuid.UUID) {
	if c.key != uuid.Nil {
		return "api_key", c.key
	}
	return "user", c.user
}

// The budget of a user who is not an operator, in tokens, at each gateway. A read costs one.
const (
	userRate      = 50
	userBurst     = 500
	userWriteCost = 5
)

var errUnauthenticated = wire.Errorf(wire.Unauthorized, "log in, or send a valid operator key (qa_...) as a bearer token")

// authenticate reads credentials and rights from the database, not the cache, so revocation applies at once.
// rt is nil if no route matches.
func (c *call) authenticate(rt *route) (err error) {
	scheme, token, _ := strings.Cut(c.r.Header.Get("Authorization"), " ")
	if token = strings.TrimSpace(token); strings.EqualFold(scheme, "Bearer") {
		hash := sha256.Sum256([]byte(token))
		if strings.HasPrefix(token, auth.OperatorKeyPrefix) {
			return c.authenticateKey(hash[:])
		}
		if c.api.opts.Cache.Snapshot().KeyByHash(hash) != nil {
			if c.console && rt != nil && (rt.apiKeys || rt.keyManagers || rt.keyScope != "") {
				return c.authenticateClusterKey(rt)
			}
			return wire.Errorf(wire.Forbidden, "a cluster's API key does not work on this route; log in or use an operator key (qa_...)")
		}
	}
	if c.caller.user, err = c.api.opts.Login.Authenticate(c.r); err != nil {
		// The session comes first, because a proxy in front of the dashboard may add a token of its own.
		if c.console && rt != nil && rt.tokens && strings.Contains(token, ".") {
			return c.authenticateToken()
		}
		return err
	}
	var operator bool
	err = c.db.QueryRow(c.ctx, "SELECT is_operator FROM queengate.users WHERE id = $1", c.caller.user).Scan(&operator)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return errUnauthenticated
	case err != nil:
		return err
	case operator:
		c.caller.scopes = scopeAll
	case c.console:
		return c.spendBudget(c.caller.user)
	}
	return nil
}

func (c *call) authenticateKey(hash []byte) error {
	var scopes []string
	var expired bool
	err := c.db.QueryRow(c.ctx, `SELECT id, scopes, coalesce(expires_at <= now(), false)
		FROM queengate.operator_keys WHERE hash = $1 AND revoked_at IS NULL`, hash).Scan(&c.caller.key, &scopes, &expired)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return errUnauthenticated
	case expired:
		return wire.Errorf(wire.KeyExpired, "the operator key has expired")
	}
	c.caller.scopes = parseScopes(scopes)
	return err
}

// authenticateClusterKey checks an API key as the queue routes do, and makes it a member of its own cluster.
func (c *call) authenticateClusterKey(rt *route) error {
	gateway, snap := c.api.opts.Gateway, c.api.opts.Cache.Snapshot()
	client, _ := netip.ParseAddrPort(c.r.RemoteAddr) // an invalid address matches no CIDR
	p, err := gateway.Verifier().Verify(snap, auth.Request{
		Authorization: []byte(c.r.Header.Get("Authorization")), Remote: client.Addr(), Claimed: proxy.ClaimedAddrs(c.r), Now: time.Now(),
	})
	if err != nil || p.Key == nil {
		return cmp.Or[error](err, errUnauthenticated)
	}
	own := p.Key.Cluster
	host, shared := gateway.HostCluster(c.r.Host)
	switch ref := c.r.Header.Get(wire.HeaderActCluster); {
	case !shared && (host == nil || host.ID != own.ID), ref != "" && ref != own.Slug && asID(ref) != own.ID:
		return errNoRole
	case own.Status == plans.Suspended && !rt.whileSuspended, own.Status == plans.Deleting:
		return closedError(own.Status)
	}
	switch {
	case rt.keyManagers && p.Key.Scopes.Has(plans.ScopeKeys):
	case rt.keyScope != "": // see authorizeClusterKey
	case rt.apiKeys:
		err := auth.Allow(snap, &p, own, wire.ClassRead)
		if err != nil && !rt.ownRequests {
			return err
		}
		c.caller.ownRequestsOnly = err != nil
	default:
		return wire.Errorf(wire.Forbidden, "managing keys needs the scope keys, which this API key lacks")
	}
	c.tenant, c.cluster, c.caller.key, c.caller.clusterKey = own.TenantID, own.ID, p.Key.ID, true
	return c.spendBudget(own.ID)
}

// authenticateToken checks a bearer token as a queue route that reads the whole cluster does.
func (c *call) authenticateToken() error {
	cluster, err := c.api.opts.Gateway.AuthorizeReader(c.r)
	if err != nil {
		return err
	}
	if cluster.Status == plans.Suspended || cluster.Status == plans.Deleting {
		return closedError(cluster.Status)
	}
	c.tenant, c.cluster, c.caller.token = cluster.TenantID, cluster.ID, true
	return c.spendBudget(cluster.ID)
}

func (c *call) spendBudget(id uuid.UUID) error {
	cost := userWriteCost
	if c.r.Method == http.MethodGet {
		cost = 1
	}
	budget, _ := c.api.budgets.LoadOrStore(id, rate.NewLimiter(userRate, userBurst))
	if !budget.(*rate.Limiter).AllowN(time.Now(), cost) {
		return wire.Errorf(wire.RateLimited, "too many console requests; retry in a second")
	}
	return nil
}

func (c *call) authorize() error {
	switch {
	case c.caller.token: // authenticateToken has checked its rights
		return nil
	case c.caller.clusterKey:
		return c.authorizeClusterKey()
	case c.console:
		return c.authorizeConsole()
	case c.caller.scopes == 0:
		return wire.Errorf(wire.Forbidden, "the admin API is for operators only")
	case c.route.orScope != 0 && c.caller.has(c.route.orScope):
		return nil
	}
	return c.require(c.route.scope)
}

// authorizeClusterKey checks route.keyScope in the database, since the cache does not hold the scopes that only read reports.
func (c *call) authorizeClusterKey() error {
	needed := c.route.keyScope
	if needed == "" {
		return nil
	}
	if err := c.loadAPIKey(); err != nil || c.caller.keyHas(needed) {
		return err
	}
	return wire.Errorf(wire.Forbidden, "this needs the scope %s, which this API key lacks", needed)
}

// require refuses a caller who lacks any of the scopes.
func (c *call) require(s scope) error {
	if missing := s &^ c.caller.scopes; missing != 0 {
		return wire.Errorf(wire.Forbidden, "the operator key lacks these scopes: %s", strings.Join(missing.names(), ", "))
	}
	return nil
}

// Each is the same for an unknown cluster and for another tenant's.
var (
	errNoRole   = wire.Errorf(wire.Forbidden, "you have no role on this cluster")
	errNotOwner = wire.Errorf(wire.Forbidden, "this needs %s", roleDescriptions[roleOwner])
)

func (c *call) authorizeConsole() error {
	if c.caller.user == uuid.Nil {
		return wire.Errorf(wire.Forbidden, "the console API needs a login; operator keys work under %s", wire.AdminPrefix)
	}
	needed := c.route.role
	if c.route.clusterAdmins && !c.caller.has(scopeAll) {
		if owner, err := value[bool](c, "", "SELECT queengate.is_owner($1)", c.caller.user); err != nil {
			return err
		} else if !owner {
			needed = roleAdmin
		}
	}
	if needed == roleOwner {
		return c.authorizeOwner()
	}
	if c.route.withoutCluster && !c.caller.has(scopeAll) {
		tenant, err := value[uuid.NullUUID](c, "", "SELECT queengate.tenant_without_clusters($1)", c.caller.user)
		if err != nil || tenant.Valid {
			c.tenant, c.caller.role = tenant.UUID, roleMember
			return err
		}
	}
	if err := c.selectCluster(); err != nil {
		return err
	}
	var roles []string
	var tenantAdmin bool
	var status, reason string
	err := c.db.QueryRow(c.ctx, `SELECT t.id, queengate.effective_status(c.status, t.status),
			coalesce(queengate.cluster_status_reason(c, t), ''),
			ARRAY(SELECT role FROM queengate.cluster_roles WHERE user_id = $2 AND cluster_id = c.id),
			queengate.administers_tenant($2)
		FROM queengate.clusters c JOIN queengate.tenants t ON t.id = c.tenant_id WHERE c.id = $1`,
		c.cluster, c.caller.user).Scan(&c.tenant, &status, &reason, &roles, &tenantAdmin)
	if errors.Is(err, pgx.ErrNoRows) {
		return errNoRole
	} else if err != nil {
		return err
	}
	highest := plans.RoleNone
	for _, name := range roles {
		highest = max(highest, plans.ParseRole(name))
	}
	switch {
	case c.caller.has(scopeAll):
		c.caller.role, highest = roleTenantAdmin, plans.RoleAdmin
	case highest == plans.RoleNone:
		return errNoRole
	case plans.ParseStatus(status) >= plans.Suspended && !c.route.whileSuspended:
		return c.suspendedError(plans.ParseStatus(status), reason)
	case tenantAdmin && highest == plans.RoleAdmin: // a released cluster keeps its own admins
		c.caller.role = roleTenantAdmin
	case highest == plans.RoleAdmin:
		c.caller.role = roleAdmin
	default:
		c.caller.role = roleMember
	}
	c.caller.roleName = highest.String()
	c.caller.consumer = slices.Contains(roles, plans.RoleConsumer.String())
	if needed == roleBilling {
		return c.requireBilling()
	}
	if c.caller.role < needed {
		return wire.Errorf(wire.Forbidden, "this needs %s", roleDescriptions[needed])
	}
	return nil
}

// closedError returns a copy of the queue routes' refusal for a cluster that is suspended or being deleted.
func closedError(status plans.Status) *wire.Error {
	return new(*quota.CheckState(status, wire.FlowRead))
}

// suspendedError is for members. An API key does not learn the reason, which may concern money.
func (c *call) suspendedError(status plans.Status, reason string) error {
	var members []string
	for _, m := range [][2]string{{`"status_reason":`, reason}, {`"support_url":`, c.api.opts.SupportURL}} {
		if m[1] != "" {
			members = append(members, string(wire.AppendString([]byte(m[0]), m[1])))
		}
	}
	refusal := closedError(status)
	refusal.Members = strings.Join(members, ",")
	return refusal
}

// authorizeOwner selects the owner's tenant. A cluster that the request names must belong to it. An operator has to name one.
func (c *call) authorizeOwner() error {
	operator := c.caller.has(scopeAll)
	if _, shared := c.api.opts.Gateway.HostCluster(c.r.Host); operator || !shared || c.r.Header.Get(wire.HeaderActCluster) != "" {
		if err := c.selectCluster(); errors.Is(err, errNoRole) {
			return c.ownerRefusal()
		} else if err != nil {
			return err
		}
	}
	err := c.db.QueryRow(c.ctx, `SELECT tenant_id FROM queengate.clusters WHERE id = $2 AND $3
		UNION ALL SELECT o.tenant_id FROM queengate.tenant_owners o WHERE user_id = $1 AND NOT $3
			AND ($2::uuid IS NULL OR EXISTS (SELECT FROM queengate.clusters WHERE id = $2 AND tenant_id = o.tenant_id))`,
		c.caller.user, optionalID(c.cluster), operator).Scan(&c.tenant)
	if errors.Is(err, pgx.ErrNoRows) {
		return c.ownerRefusal()
	} else if err != nil {
		return err
	}
	if c.caller.role = roleOwner; c.route.freshLogin {
		return c.api.opts.Login.RequireFreshLogin(c.r)
	}
	return nil
}

// ownerRefusal tells an owner that the fault is in the cluster's name. It does not look that name up, so an unknown cluster and
// another tenant's get the same response.
func (c *call) ownerRefusal() error {
	ref := c.r.Header.Get(wire.HeaderActCluster)
	owner, err := value[bool](c, "", "SELECT queengate.is_owner($1)", c.caller.user)
	host, shared := c.api.opts.Gateway.HostCluster(c.r.Host)
	switch operator := c.caller.has(scopeAll); {
	case err != nil:
		return err
	case ref == "", !owner && !operator:
		return errNotOwner
	case !shared && host != nil && host.ID != c.cluster:
		return wire.Errorf(wire.Forbidden, "%.64q is not the cluster of this host; check %s", ref, wire.HeaderActCluster)
	}
	return wire.Errorf(wire.Forbidden, "you have no cluster %.64q; check %s", ref, wire.HeaderActCluster)
}

// selectCluster finds the cluster of a console request: the host's, the one in the header, or the user's only one.
func (c *call) selectCluster() (err error) {
	ref := c.r.Header.Get(wire.HeaderActCluster)
	if ref != "" {
		if c.cluster, err = c.findCluster(ref); isNotFound(err) {
			return errNoRole
		} else if err != nil {
			return err
		}
	}
	own, shared := c.api.opts.Gateway.HostCluster(c.r.Host)
	switch {
	case shared && ref != "":
	case shared:
		ids, err := value[[]uuid.UUID](c, "",
			"SELECT ARRAY(SELECT DISTINCT cluster_id FROM queengate.cluster_roles WHERE user_id = $1 LIMIT 2)", c.caller.user)
		if err != nil {
			return err
		}
		if len(ids) != 1 {
			return wire.Errorf(wire.Forbidden, "name the cluster to act on with %s", wire.HeaderActCluster)
		}
		c.cluster = ids[0]
	case own == nil:
		return &wire.Error{Code: wire.ClusterUnknown}
	case ref != "" && c.cluster != own.ID:
		return errNoRole
	default:
		c.cluster = own.ID
	}
	return nil
}
