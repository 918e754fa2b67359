package upstream

import (
	"crypto/ed25519"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// GatewaySubject is the token subject of the gateway's own requests.
const GatewaySubject = "gateway"

// Tokens are renewed well before they expire, to tolerate clock skew between gateway and broker.
const (
	tokenLife  = 120 * time.Second
	tokenRenew = 60 * time.Second
)

// Token is a signed cell token, formatted as request headers.
type Token struct {
	cluster  *plans.Cluster
	Headers  []byte // "Authorization: …\r\nX-Queen-Tenant: …\r\n"
	renew    time.Time
	lineage  string
	database string
}

type tokenKey struct {
	cluster          uuid.UUID
	access           wire.Access
	subject          string
	withholdPayloads bool
	confinement      string
}

// Tokens signs and caches cell tokens. Safe for concurrent use.
type Tokens struct {
	// Lineage returns wire.CellClaims.Lineage. Set it before the first Get.
	Lineage func() string
	// Database returns wire.CellClaims.Database for a cell. Set it before the first Get.
	Database func(cell string) string

	key ed25519.PrivateKey

	// mu guards what follows.
	mu    sync.RWMutex
	byKey *fair.Map[uuid.UUID, tokenKey, *Token]
	swept time.Time // time of the last sweep
}

// Cache limits, needed because a tenant's issuer can create any number of subjects. From sweepTokens entries on, stale
// tokens are swept once per sweepInterval. Beyond maxTokens, the cluster with the most loses its oldest.
const (
	sweepTokens   = 4096
	maxTokens     = 65536
	sweepInterval = 10 * time.Second
)

// NewTokens returns a cache of tokens signed with key.
func NewTokens(key ed25519.PrivateKey) *Tokens {
	return &Tokens{
		Lineage: func() string { return "" }, Database: func(string) string { return "" },
		key: key, byKey: fair.NewMap[uuid.UUID, tokenKey, *Token](maxTokens, 0),
	}
}

// Get returns a token for the cluster's tenant and limits, the subject and the access level. A plan change creates a new
// *plans.Cluster, which invalidates the cached token.
func (t *Tokens) Get(c *plans.Cluster, access wire.Access, subject string, withholdPayloads bool, now time.Time) (*Token, error) {
	return t.GetConfined(c, access, subject, withholdPayloads, nil, now)
}

// GetConfined is Get for a caller that may have a confinement.
func (t *Tokens) GetConfined(
	c *plans.Cluster, access wire.Access, subject string, withholdPayloads bool, confinement wire.Confinement, now time.Time,
) (*Token, error) {
	key := tokenKey{c.ID, access, subject, withholdPayloads, confinement.String()}
	t.mu.RLock()
	cached := t.byKey.Get(key)
	t.mu.RUnlock()
	lineage := t.Lineage()
	database := t.Database(c.Cell)
	if cached != nil {
		if tok := *cached; tok.cluster == c && tok.lineage == lineage && tok.database == database && now.Before(tok.renew) {
			return tok, nil
		}
	}
	claims := wire.CellClaims{
		Subject: subject, Tenant: c.BrokerTenant, Cluster: c.Slug, Access: access, WithholdPayloads: withholdPayloads, Expires: now.Add(tokenLife),
		RequestsPerSecond: c.Limits.RequestsPerSecond, // whatever its mode: it is the tenant's weight
		Grants:            c.Grants(),
		Confinement:       confinement,
		Lineage:           lineage,
		Database:          database,
	}
	if c.Limits.Mode(plans.LimitQueues) == plans.Enforce {
		claims.MaxQueues = c.Limits.MaxQueues
	}
	if c.Limits.Mode(plans.LimitPartitions) == plans.Enforce {
		claims.MaxPartitions = c.Limits.MaxPartitionsPerQueue
	}
	if ceiling := c.Limits.MaxRetentionSeconds; c.Limits.Unbounded != plans.AllowUnbounded && ceiling != nil && *ceiling > 0 &&
		c.Limits.Mode(plans.LimitRetention) == plans.Enforce {
		claims.RetentionCeiling, claims.RefuseUnbounded = ceiling, c.Limits.Unbounded == plans.RefuseUnbounded
	}
	claims.CompletedRetention = defaultRetention(&c.Limits)
	signed, err := wire.SignCell(t.key, c.Cell, claims, now)
	if err != nil {
		return nil, fmt.Errorf("sign for cell %s: %w", c.Cell, err)
	}
	lines := fmt.Appendf(nil, "Authorization: Bearer %s\r\n%s: %s\r\n", signed, wire.HeaderTenant, c.BrokerTenant)
	tok := &Token{cluster: c, Headers: lines, renew: now.Add(tokenRenew), lineage: lineage, database: database}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byKey.Len() >= sweepTokens && now.Sub(t.swept) >= sweepInterval {
		t.swept = now
		t.byKey.RemoveIf(func(old **Token) bool { return now.After((*old).renew) })
	}
	t.byKey.Put(c.ID, key, tok, 1)
	return tok, nil
}

// defaultRetention returns the completed retention for new queues in seconds, shortened to the longest that a queue may set.
func defaultRetention(l *plans.Limits) int32 {
	if l.DefaultCompletedRetentionSeconds == nil {
		return 0
	}
	seconds := min(*l.DefaultCompletedRetentionSeconds, math.MaxInt32)
	if l.MaxRetentionSeconds != nil && l.Mode(plans.LimitRetention) == plans.Enforce {
		seconds = min(seconds, *l.MaxRetentionSeconds)
	}
	return int32(seconds)
}
