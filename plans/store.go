package plans

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// catalogue holds the rows of the control database that a gateway reads.
type catalogue struct {
	tenants   map[uuid.UUID]tenantRow
	cells     map[string]*Cell
	plans     map[string]*Plan
	clusters  map[uuid.UUID]clusterRow
	operators map[uuid.UUID]bool
	roles     userGrants
	keys      map[uuid.UUID]keyRow
	revoked   map[string]time.Time
	issuers   map[uuid.UUID]*Issuer // active ones
	cutoffs   map[uuid.UUID]Cutoff
	domains   map[string]uuid.UUID // verified custom domains and their clusters

	restrictedKeys map[uuid.UUID]restrictedGrant
}

type tenantRow struct {
	slug   string
	status Status
	zone   Zone
}

type clusterRow struct {
	slug         string
	tenant       uuid.UUID
	brokerTenant uuid.UUID
	cell         string
	spread       int
	corsOrigins  []string
	plan         string
	status       Status
	overrides    Overrides
	policies     policies
	modes        map[string]Mode
	storageBlock *int64
}

type keyRow struct {
	key     *Key // shared with the snapshot once it has its Cluster
	cluster uuid.UUID
}

// changes lists the rows to read again, by kind.
type changes struct {
	all                                   bool
	tenants, clusters, users, roles, keys []uuid.UUID
	issuers, cutoffs                      []uuid.UUID
	cells, plans, sessions, domains       []string
}

// add records a change log row. An id that cannot be parsed comes from a newer release, and forces a full reload.
func (c *changes) add(kind, id string) {
	var ids *[]uuid.UUID
	switch kind {
	case "cell":
		c.cells = append(c.cells, id)
		return
	case "plan":
		c.plans = append(c.plans, id)
		return
	case "domain":
		c.domains = append(c.domains, id)
		return
	case "session":
		c.sessions = append(c.sessions, id)
		return
	case "tenant":
		ids = &c.tenants
	case "cluster":
		ids = &c.clusters
	case "user":
		ids = &c.users
	case "role":
		ids = &c.roles
	case "key":
		ids = &c.keys
	case "issuer":
		ids = &c.issuers
	case "cutoff":
		ids = &c.cutoffs
	default:
		c.all = true
		return
	}
	u, err := uuid.Parse(id)
	if err != nil {
		c.all = true
		return
	}
	*ids = append(*ids, u)
}

// The statements that read the catalogue. Each is run whole, or with " WHERE <key> = ANY ($1)" for what changed; the
// keys are primary keys, except that of roles, which leads the primary key. No locks: they run in one read-only
// snapshot.
const (
	sqlTenants  = `SELECT id, slug, status, time_zone, delete_at FROM queengate.tenants`
	sqlCells    = `SELECT slug, base_url, status FROM queengate.cells`
	sqlClusters = `SELECT id, slug, tenant_id, broker_tenant_uuid, cell, spread, plan_code, status, overrides,
	unbounded_retention, monthly_basis, modes, cors_origins, delete_at
	FROM queengate.clusters`
	sqlOperators = `SELECT id FROM (SELECT id FROM queengate.users WHERE is_operator) AS operators`
	sqlRoles     = `SELECT user_id, cluster_id, role FROM queengate.cluster_roles`
	sqlKeys      = `SELECT id, cluster_id, hash, public_id, name, scopes, not_before, expires_at, allowed_cidrs,
	max_req_per_sec, req_burst, max_msgs_per_sec, msgs_burst, coalesce(limited_as, id)
	FROM (SELECT * FROM queengate.api_keys WHERE revoked_at IS NULL) AS live`
	sqlRevoked = `SELECT jti, expires_at FROM queengate.revoked_tokens`
	sqlIssuers = `SELECT id, tenant_id, name, issuer, coalesce(jwks_url, ''), audience, algorithms, rules
	FROM (SELECT * FROM queengate.issuers WHERE active) AS active`
	sqlCutoffs = `SELECT id, tenant_id, issuer_id, cluster_id, coalesce(subject, ''), not_before FROM queengate.token_cutoffs`
)

// sqlCellDatabases is not part of sqlCells, because snapshot files store their rows by statement.
const sqlCellDatabases = `SELECT slug, database_id FROM (SELECT * FROM queengate.cells WHERE database_id IS NOT NULL) AS contacted`

// sqlIssuerExtras is not part of sqlIssuers for the same reason. Without its row, an issuer admits less.
const sqlIssuerExtras = `SELECT id, audiences, coalesce(jwks::text, '')
	FROM (SELECT * FROM queengate.issuers WHERE active AND (audiences IS NOT NULL OR jwks IS NOT NULL)) AS extras`

// sqlChanges reads the change log from the row that was seen last, that row included, at most limit rows.
const sqlChanges = `SELECT seq, at, kind, id FROM queengate.inval_log WHERE seq >= $1 ORDER BY seq LIMIT $2`

const sqlNewest = `SELECT seq, at FROM queengate.inval_log ORDER BY seq DESC LIMIT 1`

// newQueries returns an empty catalogue, and the queries that fill it with the rows that ch names.
func newQueries(ch *changes) (*catalogue, queryList) {
	c := &catalogue{
		tenants: map[uuid.UUID]tenantRow{}, cells: map[string]*Cell{}, plans: map[string]*Plan{},
		clusters: map[uuid.UUID]clusterRow{}, operators: map[uuid.UUID]bool{},
		roles: userGrants{}, keys: map[uuid.UUID]keyRow{}, revoked: map[string]time.Time{},
		issuers: map[uuid.UUID]*Issuer{}, cutoffs: map[uuid.UUID]Cutoff{}, domains: map[string]uuid.UUID{},
		restrictedKeys: map[uuid.UUID]restrictedGrant{},
	}
	var b queryList
	queue(&b, ch, sqlTenants, "tenant", "id", ch.tenants, c.scanTenant)
	queue(&b, ch, sqlCells, "cell", "slug", ch.cells, c.scanCell)
	queue(&b, ch, sqlCellDatabases, "cell", "slug", ch.cells, c.scanCellDatabase)
	queue(&b, ch, sqlPlans, "plan", "code", ch.plans, c.scanPlan)
	queue(&b, ch, sqlLaterPlanLimits, "plan", "code", ch.plans, c.scanLaterPlanLimits)
	queue(&b, ch, sqlClusters, "cluster", "id", ch.clusters, c.scanCluster)
	queue(&b, ch, sqlStorageBlocks, "cluster", "id", ch.clusters, c.scanStorageBlock)
	queue(&b, ch, sqlOperators, "user", "id", ch.users, c.scanOperator)
	queue(&b, ch, sqlRoles, "role", "user_id", ch.roles, c.scanRole)
	queue(&b, ch, sqlKeys, "key", "id", ch.keys, c.scanKey)
	queue(&b, ch, sqlKeyByteRates, "key", "id", ch.keys, c.scanKeyByteRate)
	queue(&b, ch, sqlRestrictedKeys, "key", "id", ch.keys, c.scanRestrictedKey)
	queue(&b, ch, sqlRevoked, "session", "jti", ch.sessions, c.scanRevoked)
	queue(&b, ch, sqlIssuers, "issuer", "id", ch.issuers, c.scanIssuer)
	queue(&b, ch, sqlIssuerExtras, "issuer", "id", ch.issuers, c.scanIssuerExtras)
	queue(&b, ch, sqlCutoffs, "cutoff", "id", ch.cutoffs, c.scanCutoff)
	queue(&b, ch, sqlDomains, "domain", "name", ch.domains, c.scanDomain)
	return c, b
}

// fetch reads the rows that ch names in one round trip, or two on a statement's first use on a connection. It reserves room
// for as many as expected has, which may be nil.
func fetch(ctx context.Context, tx pgx.Tx, ch *changes, expected rawRows, onRow func()) (rawRows, error) {
	_, asked := newQueries(ch)
	found := rawRows{}
	var b pgx.Batch
	for _, q := range asked {
		found[q.sql] = expected[q.sql].emptyLike()
		q.send(&b, found[q.sql], onRow)
	}
	if err := tx.SendBatch(ctx, &b).Close(); err != nil {
		return nil, fmt.Errorf("read catalogue: %w", err)
	}
	return found, nil
}

// parse returns a catalogue of the rows that ch names.
func (r rawRows) parse(ch *changes) (*catalogue, error) {
	c, asked := newQueries(ch)
	for _, q := range asked {
		if err := q.parse(r); err != nil {
			return nil, err
		}
	}
	c.roles.sort()
	return c, nil
}

// enforcedStatus stops the writes of a tenant or cluster whose deletion is scheduled.
func enforcedStatus(stored string, deleteAt *time.Time) Status {
	if deleteAt != nil {
		return max(ParseStatus(stored), ExportOnly)
	}
	return ParseStatus(stored)
}

func (c *catalogue) scanTenant(rows pgx.Rows) error {
	var id uuid.UUID
	var r tenantRow
	var status, zone string
	var deleteAt *time.Time
	if err := rows.Scan(&id, &r.slug, &status, &zone, &deleteAt); err != nil {
		return err
	}
	r.status, r.zone = enforcedStatus(status, deleteAt), Zone(zone)
	c.tenants[id] = r
	return nil
}

func (c *catalogue) scanCell(rows pgx.Rows) error {
	var cell Cell
	if err := rows.Scan(&cell.Slug, &cell.BaseURL, &cell.Status); err != nil {
		return err
	}
	c.cells[cell.Slug] = &cell
	return nil
}

func (c *catalogue) scanCellDatabase(rows pgx.Rows) error {
	var slug, id string
	if err := rows.Scan(&slug, &id); err != nil {
		return err
	}
	if cell := c.cells[slug]; cell != nil {
		cell.DatabaseID = id
	}
	return nil
}

func (c *catalogue) scanPlan(rows pgx.Rows) error {
	var p Plan
	var features, modes []byte
	var unbounded, basis string
	l := &p.Limits
	limits := l.scanTargets()
	err := rows.Scan(slices.Concat([]any{&p.Code, &p.Name, &p.CellClass, &p.Active}, limits[:leadingLimits],
		[]any{&unbounded, &basis, &features, &modes}, limits[leadingLimits:firstLaterLimit])...)
	if err != nil {
		return err
	}
	l.Unbounded, l.Basis = ParseUnbounded(unbounded), ParseBasis(basis)
	if err := json.Unmarshal(features, &p.Features); err != nil {
		return fmt.Errorf("plan %s: features: %w", p.Code, err)
	}
	if l.Modes, err = ParseModes(modes); err != nil {
		return fmt.Errorf("plan %s: %w", p.Code, err)
	}
	c.plans[p.Code] = &p
	return nil
}

func (c *catalogue) scanCluster(rows pgx.Rows) error {
	var id uuid.UUID
	var r clusterRow
	var status string
	var overrides, modes []byte
	var unbounded, basis *string
	var deleteAt *time.Time
	err := rows.Scan(&id, &r.slug, &r.tenant, &r.brokerTenant, &r.cell, &r.spread, &r.plan, &status, &overrides,
		&unbounded, &basis, &modes, &r.corsOrigins, &deleteAt)
	if err != nil {
		return err
	}
	if len(r.corsOrigins) == 0 {
		r.corsOrigins = nil
	}
	r.status, r.policies = enforcedStatus(status, deleteAt), parsePolicies(unbounded, basis)
	// Most clusters have neither, and at ten thousand of them the parser would be half the cost of a load.
	if len(overrides) > len("{}") {
		if r.overrides, err = ParseOverrides(overrides); err != nil {
			return fmt.Errorf("cluster %s: %w", r.slug, err)
		}
	}
	if len(modes) > len("{}") {
		if r.modes, err = ParseModes(modes); err != nil {
			return fmt.Errorf("cluster %s: %w", r.slug, err)
		}
	}
	c.clusters[id] = r
	return nil
}

func (c *catalogue) scanOperator(rows pgx.Rows) error {
	var id uuid.UUID
	if err := rows.Scan(&id); err != nil {
		return err
	}
	c.operators[id] = true
	return nil
}

func (c *catalogue) scanRole(rows pgx.Rows) error {
	var user, cluster uuid.UUID
	var name string
	if err := rows.Scan(&user, &cluster, &name); err != nil {
		return err
	}
	if role := ParseRole(name); role != RoleNone {
		c.roles[user] = append(c.roles[user], Grant{user, cluster, []Role{role}})
	}
	return nil
}

func (c *catalogue) scanKey(rows pgx.Rows) error {
	r := keyRow{key: new(Key)}
	var hash []byte
	var scopes []string
	var notBefore, expiresAt *time.Time
	var cidrs []netip.Prefix
	k := r.key
	var rates [6]*float64 // of keyColumns; scanKeyByteRate reads the last two
	err := rows.Scan(&k.ID, &r.cluster, &hash, &k.PublicID, &k.Name, &scopes, &notBefore, &expiresAt, &cidrs,
		&rates[0], &rates[1], &rates[2], &rates[3], &k.LimitedAs)
	if err != nil {
		return err
	}
	if len(hash) != sha256.Size {
		return fmt.Errorf("key %s: hash of %d bytes", k.PublicID, len(hash))
	}
	k.Hash = [sha256.Size]byte(hash)
	k.Scopes = ParseScopes(scopes)
	if notBefore != nil {
		k.NotBefore = *notBefore
	}
	if expiresAt != nil {
		k.ExpiresAt = *expiresAt
	}
	k.CIDRs = cidrs
	k.Limits = newKeyLimits(rates[:])
	c.keys[k.ID] = r
	return nil
}

func (c *catalogue) scanRevoked(rows pgx.Rows) error {
	var jti string
	var expires time.Time
	if err := rows.Scan(&jti, &expires); err != nil {
		return err
	}
	c.revoked[jti] = expires
	return nil
}

func (c *catalogue) scanIssuer(rows pgx.Rows) error {
	i := Issuer{Audiences: make([]string, 1)}
	var rules []byte
	if err := rows.Scan(&i.ID, &i.Tenant, &i.Name, &i.URL, &i.KeysURL, &i.Audiences[0], &i.Algorithms, &rules); err != nil {
		return err
	}
	var err error
	if i.Rules, err = ParseClaimRules(rules); err != nil {
		return fmt.Errorf("issuer %s: %w", i.ID, err)
	}
	i.setRuleAccounts()
	c.issuers[i.ID] = &i
	return nil
}

func (c *catalogue) scanIssuerExtras(rows pgx.Rows) error {
	var id uuid.UUID
	var audiences []string
	var keys string
	if err := rows.Scan(&id, &audiences, &keys); err != nil {
		return err
	}
	i := c.issuers[id]
	if i == nil {
		return nil
	}
	if len(audiences) > 0 {
		i.Audiences = audiences
	}
	i.InlineKeys = keys
	return nil
}

func (c *catalogue) scanCutoff(rows pgx.Rows) error {
	var id, tenant uuid.UUID
	var issuer, cluster *uuid.UUID
	var subject string
	var cut Cutoff
	if err := rows.Scan(&id, &tenant, &issuer, &cluster, &subject, &cut.Before); err != nil {
		return err
	}
	switch {
	case issuer != nil:
		cut.Of, cut.Subject = *issuer, subject
	case subject == "":
		cut.Of = tenant
	default:
		user, err := uuid.Parse(subject)
		if err != nil {
			return fmt.Errorf("cut-off %s: the subject is no user id", id)
		}
		if cut.Of = user; cluster != nil {
			cut.Of, cut.User = *cluster, user
		}
	}
	c.cutoffs[id] = cut
	return nil
}
