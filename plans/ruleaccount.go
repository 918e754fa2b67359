package plans

import (
	"crypto/sha256"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

func (i *Issuer) setRuleAccounts() {
	for n := range i.Rules {
		if rule := &i.Rules[n]; rule.Name != "" {
			rule.Account = i.ruleAccount(rule.Name, rule.Limits)
		}
	}
}

// ruleAccount returns the account under which the tokens of an issuer's named rule are limited and metered on each cluster.
// Its id depends only on the names, so that it survives every other edit. queengate.record_rule_names computes the same id.
func (i *Issuer) ruleAccount(name string, limits wire.Limits) *Key {
	publicID := i.Name + "/" + name
	hash := sha256.Sum256([]byte(i.Tenant.String() + "/" + publicID))
	id := uuid.UUID(hash[:16])
	var values []*float64
	for _, column := range keyColumns {
		values = append(values, limits[column])
	}
	return &Key{ID: id, LimitedAs: id, PublicID: publicID, Name: name, OfRule: true, Limits: newKeyLimits(values)}
}

// AccountByID returns the API key with this id, or the account of a named rule of the tenant's issuers, or nil.
func (s *Snapshot) AccountByID(tenant, id uuid.UUID) *Key {
	if key := s.KeyByID(id); key != nil {
		return key
	}
	for _, issuer := range s.issuers[tenant] {
		for n := range issuer.Rules {
			if account := issuer.Rules[n].Account; account != nil && account.ID == id {
				return account
			}
		}
	}
	return nil
}
