package auth

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strings"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// parseExternal verifies a token of an issuer of the request's tenant. If the known keys do not verify it, it fetches them and
// tries again. It holds no turn during the fetch.
func (v *Verifier) parseExternal(snap *plans.Snapshot, i *plans.Issuer, token string, r *Request) (*session, error) {
	src, err := v.external.of(snap, i, r.Now)
	if err != nil {
		return nil, err
	}
	generation, usable := src.keys.Generation(), src.keys.Usable(r.Now)
	parse := func() (*session, error) { return v.parseWithKnownKeys(i, src, token, r) }
	s, err := v.turns.run(i.Tenant, r, parse)
	if r.NoWait || !bearer.NeedsOtherKeys(err) {
		return s, err
	}
	src.keys.Refresh(r.Now)
	if src.keys.Generation() != generation || src.keys.Usable(r.Now) != usable {
		return v.turns.run(i.Tenant, r, parse)
	}
	if refusal, ok := errors.AsType[*bearer.Refusal](err); ok && refusal.Reason == bearer.KeysUnavailable {
		err = bearer.Refuse(bearer.KeysUnavailable, src.keys.Failure()) // err is from before the fetch
	}
	return nil, err
}

func (v *Verifier) parseWithKnownKeys(i *plans.Issuer, src *source, token string, r *Request) (*session, error) {
	tokens, err := bearer.New(bearer.Config{
		Algorithms: i.Algorithms, Keys: src.keys.Known(), Issuer: i.URL, Audiences: i.Audiences, Leeway: v.leeway,
	})
	if err != nil {
		return nil, err
	}
	generation := tokens.Generation() // before the keys are used: a change meanwhile makes this look old, never new
	c, err := tokens.Verify(token, r.Now)
	if err != nil {
		return nil, err
	}
	if !validSubject(i, c.Subject) {
		refusal := bearer.Refuse(bearer.BadClaims, errors.New("sub is missing, too long or has control characters"))
		refusal.Claims = c
		return nil, refusal
	}
	s := v.newSession(c)
	s.principal.JTI = issuedID(i, c.ID)
	f := &External{Issuer: i, Subject: c.Subject, qualified: qualifiedSubject(i, c.Subject), source: src, generation: generation}
	for n := range i.Rules {
		if rule := &i.Rules[n]; rule.Matches(c.At) {
			f.Rules = append(f.Rules, rule)
			f.notePartition(rule, c)
		}
	}
	s.principal.External = f
	return s, nil
}

// MeetsRequiredClaim tests a claim that single sign-on requires, as a rule's condition would. Its settings have only strings, so "true"
// and "false" also stand for the booleans. A string must match as a whole, whatever the claim's name.
func MeetsRequiredClaim(want string, claim any) bool {
	has := func(value any) bool { return plans.ClaimCondition{Value: value}.MetBy(claim) }
	return has(want) || want == "true" && has(true) || want == "false" && has(false)
}

func validSubject(i *plans.Issuer, subject string) bool {
	return subject != "" && len(i.Name)+1+len(subject) <= wire.MaxNameBytes && !strings.ContainsFunc(subject, isControl)
}

// issuedID is what a token of an issuer is revoked under (queengate.revoke_issuer_token): an id is its issuer's, and as
// long as it likes.
func issuedID(i *plans.Issuer, jti string) string {
	if jti == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(jti))
	return i.ID.String() + " " + hex.EncodeToString(sum[:])
}

func isControl(r rune) bool { return r < 0x20 || r == 0x7f }
