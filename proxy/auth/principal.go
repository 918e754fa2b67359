package auth

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
)

// Principal is who asks. Exactly one of Key, User and External is set.
type Principal struct {
	Key      *plans.Key
	User     uuid.UUID
	External *External

	// Of tokens:
	JTI     string       // what its revocation is filed under; "" for a tenant's issuer that gives none
	SID     string       // JTI of the session that it was made of, or ""
	Cluster uuid.UUID    // cluster claim of a token of ours, or nil UUID
	Roles   []plans.Role // roles stated in a token of ours (a claim), or nil: then the snapshot's roles count
	Issued  time.Time    // zero: it does not say, so every cut-off counts

	Ends time.Time // when the credential ends, with the leeway of the clocks; zero: never

	Dashboard   bool // the credential is a DashboardToken; with it an operator is admin of every cluster
	OperatorKey bool // the credential is a token for one cluster, and User is the operator key that obtained it

	// Scope is set if that token is limited to the routes of a scope. It then has no role, so Allow refuses every class.
	Scope string
}

// External is the bearer of a token by an issuer of the tenant's own. Immutable.
type External struct {
	Issuer  *plans.Issuer
	Subject string             // "sub" of the token
	Rules   []*plans.ClaimRule // that the token meets

	partitions map[*plans.ClaimRule]string // of the Rules with a partition_claim for which the token has a valid name

	qualified  string // see Principal.Subject
	source     *source
	generation uint64 // of the keys that verified it
}

// RuleNames names the rules that the token matches on a cluster. A rule without a name is given by its position.
func (f *External) RuleNames(c *plans.Cluster) (names []string) {
	for n := range f.Issuer.Rules {
		rule := &f.Issuer.Rules[n]
		if slices.Contains(f.Rules, rule) && rule.Covers(c) {
			names = append(names, cmp.Or(rule.Name, fmt.Sprintf("rules[%d]", n)))
		}
	}
	return names
}

// Subject is what a broker stores as a message's producer: the key's public id, the user, or the issuer's name with the
// token's subject. The colon in the last keeps an issuer from naming our keys or users.
func (p *Principal) Subject() string {
	switch {
	case p.Key != nil:
		return p.Key.PublicID
	case p.External != nil:
		return p.External.qualified
	}
	return p.User.String()
}

func qualifiedSubject(i *plans.Issuer, subject string) string { return i.Name + ":" + subject }

// issuedBefore reports whether a token came into being before an instant, zero being none. One that does not say when is
// always that old.
func (p *Principal) issuedBefore(instant time.Time) bool {
	return !instant.IsZero() && p.Issued.Before(instant)
}
