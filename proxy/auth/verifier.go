package auth

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// Config says which tokens are believed. Without Keys there are only API keys and the tokens of tenants' issuers.
type Config struct {
	Issuer   string          // "iss" of our own tokens, exactly; required when there are keys
	Audience string          // "aud" of our own tokens must contain it; if empty, they must have no "aud"
	Leeway   time.Duration   // clock difference granted to exp, nbf and iat; 0 means 30 s
	Keys     []KeyConfig     // several are valid at once, so that keys can be rotated
	Sessions int             // verified tokens remembered; 0 means 16384; rounded up to a power of two
	External *ExternalConfig // nil: tenants' issuers are not believed
}

const defaultSessions = 16384

// Verifier checks credentials. Run keeps the keys of tenants' issuers fresh. Safe for concurrent use.
type Verifier struct {
	issuer   string           // of our own tokens
	tokens   *bearer.Verifier // of our own; nil: there are none
	external *sources         // of keys of tenants' issuers; nil: there are none
	leeway   time.Duration
	sessions *bearer.Cache[session]
	turns    *turns

	dashboardKeys atomic.Pointer[map[string]ed25519.PublicKey]
}

// Request is a credential with what its judgement depends on.
type Request struct {
	Authorization []byte     // the header's value
	Remote        netip.Addr // where the request comes from
	// Claimed holds the addresses for which Remote, a proxy that is not trusted, says it forwards. A key must admit them too.
	Claimed []netip.Addr
	// Tenant is that of the cluster which the request names by its host, or on a shared host by the cluster it acts on; nil
	// for none. Tokens of that tenant's issuers are believed, and of nobody else's.
	Tenant uuid.UUID
	Now    time.Time
	// NoWait is for a credential that was accepted before: it waits neither for keys to be fetched nor for a turn.
	NoWait bool
	// CachedOnly refuses a token whose signature would have to be checked.
	CachedOnly bool
}

// New returns a Verifier, or all problems of the configuration joined.
func New(cfg Config) (*Verifier, error) {
	var errs []error
	tokens := bearer.Config{Issuer: cfg.Issuer, Audiences: bearer.OptionalAudience(cfg.Audience), Leeway: cfg.Leeway}
	if tokens.Leeway == 0 {
		tokens.Leeway = bearer.DefaultLeeway
	}
	if tokens.Leeway < 0 || tokens.Leeway > bearer.MaxLeeway {
		errs = append(errs, fmt.Errorf("jwt leeway = %s: want 0..%s", tokens.Leeway, bearer.MaxLeeway))
	}
	if len(cfg.Keys) > 0 && cfg.Issuer == "" {
		errs = append(errs, errors.New("jwt issuer is empty: set it, or tokens of any issuer would be accepted"))
	}
	ring := bearer.Ring{}
	for _, k := range cfg.Keys {
		key, err := k.parse()
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if _, twice := ring[k.KID]; twice {
			errs = append(errs, fmt.Errorf("jwt key %q is configured twice", k.KID))
		}
		ring[k.KID] = key
		if !slices.Contains(tokens.Algorithms, k.Alg) {
			tokens.Algorithms = append(tokens.Algorithms, k.Alg)
		}
	}
	tokens.Keys = ring
	size := cfg.Sessions
	if size == 0 {
		size = defaultSessions
	}
	sessions, err := bearer.NewCache[session](size)
	if err := errors.Join(append(errs, err)...); err != nil {
		return nil, err
	}
	v := &Verifier{issuer: cfg.Issuer, leeway: tokens.Leeway, sessions: sessions, turns: newTurns()}
	if cfg.External != nil {
		v.external = newSources(*cfg.External)
	}
	if len(ring) == 0 {
		return v, nil
	}
	v.tokens, err = bearer.New(tokens)
	return v, err
}

// Refusals that carry nothing of the request are made once; their texts do not tell an unknown key from a malformed one.
var (
	errUnauthorized = wire.Errorf(wire.Unauthorized, "")
	errKeyUnknown   = wire.Errorf(wire.Unauthorized, "")
	errKeyNotYet    = wire.Errorf(wire.Unauthorized, "the API key is not valid yet")
	errKeyExpired   = wire.Errorf(wire.KeyExpired, "")
	errAddress      = wire.Errorf(wire.Forbidden, "the API key may not be used from this address")
	errClaimed      = wire.Errorf(wire.Forbidden, "the API key may not be used from the address that a proxy reports")
)

// KeyUnknown reports whether e, which came of Verify, says that a key is not in the snapshot. It may be newer.
func KeyUnknown(e *wire.Error) bool { return e == errKeyUnknown }

// Run keeps the keys of tenants' issuers fresh until ctx ends. Without it they are fetched when a token asks for them, and
// used until they are too old.
func (v *Verifier) Run(ctx context.Context) error {
	if v.external != nil {
		v.external.run(ctx)
	}
	<-ctx.Done()
	return nil
}

// OnKeysChanged registers f to be called when the keys of a tenant's issuer have changed, without a lock held. Before the
// Verifier is used only.
func (v *Verifier) OnKeysChanged(f func()) {
	if v.external != nil {
		v.external.changed = f
	}
}

// Verify returns the principal of a credential. It fails with wire.Unauthorized, wire.KeyExpired or wire.Forbidden (address not
// allowed), and for a new token also with wire.KeysUnavailable or for lack of a turn. The cause of a token's refusal is a
// *TokenRefusal. Only a new token blocks, for its turn and for one fetch of keys, and never if the request has NoWait.
//
// A key, and a token that was verified before, cost no allocation; nothing returned aliases the request.
func (v *Verifier) Verify(snap *plans.Snapshot, r Request) (Principal, error) {
	credential := bearer.Credential(r.Authorization)
	if isKey(credential) {
		return verifyKey(snap, credential, &r)
	}
	return v.verifyToken(snap, credential, &r)
}

// StillValid reports whether a principal that was believed on a cluster of the tenant would be believed at a later time and by
// a later snapshot. If not, the credential must be verified again, which may find it good all the same. It does not block.
func (v *Verifier) StillValid(snap *plans.Snapshot, p *Principal, tenant uuid.UUID, now time.Time) bool {
	switch {
	case !p.Ends.IsZero() && !now.Before(p.Ends):
		return false
	case p.Key != nil:
		return snap.KeyByID(p.Key.ID) == p.Key
	}
	return p.current(snap, tenant, now) && !p.revoked(snap, tenant)
}

// KeyOf returns the API key in an Authorization header, or nil. It does not authenticate: the key may have expired.
func KeyOf(snap *plans.Snapshot, authorization []byte) *plans.Key {
	if credential := bearer.Credential(authorization); isKey(credential) {
		if hash, ok := hashKey(credential); ok {
			return snap.KeyByHash(hash)
		}
	}
	return nil
}

func verifyKey(snap *plans.Snapshot, credential []byte, r *Request) (Principal, error) {
	hash, ok := hashKey(credential)
	if !ok {
		return Principal{}, errUnauthorized
	}
	key := snap.KeyByHash(hash)
	switch {
	case key == nil:
		return Principal{}, errKeyUnknown
	case !key.NotBefore.IsZero() && r.Now.Before(key.NotBefore):
		return Principal{}, errKeyNotYet
	case !key.ExpiresAt.IsZero() && !r.Now.Before(key.ExpiresAt):
		return Principal{}, errKeyExpired
	case len(key.CIDRs) > 0 && !admits(key.CIDRs, r.Remote):
		return Principal{}, errAddress
	case len(key.CIDRs) > 0 && slices.ContainsFunc(r.Claimed, func(a netip.Addr) bool { return !admits(key.CIDRs, a) }):
		return Principal{}, errClaimed
	}
	return Principal{Key: key, Ends: key.ExpiresAt}, nil
}

// admits reports whether one of the networks holds the address. An IPv4 address mapped into IPv6 counts as IPv4: that
// is how a dual-stack socket shows it.
func admits(networks []netip.Prefix, remote netip.Addr) bool {
	remote = remote.Unmap().WithZone("")
	for _, n := range networks {
		if n.Contains(remote) {
			return true
		}
	}
	return false
}

func (v *Verifier) verifyToken(snap *plans.Snapshot, credential []byte, r *Request) (Principal, error) {
	if bytes.IndexByte(credential, '.') < 0 { // not a token at all
		return Principal{}, errUnauthorized
	}
	s := v.sessions.Get(credential)
	if s == nil || !s.principal.current(snap, r.Tenant, r.Now) {
		if r.CachedOnly {
			return Principal{}, errUnauthorized
		}
		token := string(credential)
		var e *wire.Error
		if s, e = v.parseToken(snap, token, r); e != nil {
			return Principal{}, e
		}
		var owner uuid.UUID // our own tokens are valid on any tenant's host, so they must not count as that tenant's
		if s.principal.External != nil {
			owner = r.Tenant
		}
		v.sessions.Put(owner, token, *s, r.Now, s.principal.Ends)
	}
	// Time and revocation are judged on every use; only the signature and the shape of the claims are remembered. The
	// comparisons are those of the parser, so that the first use and the next agree.
	p := s.principal
	switch {
	case !r.Now.Before(p.Ends):
		return Principal{}, refusePrincipal(&p, wire.TokenExpired)
	case !s.notBefore.IsZero() && r.Now.Before(s.notBefore):
		return Principal{}, refusePrincipal(&p, wire.TokenNotYetValid)
	case p.revoked(snap, r.Tenant):
		return Principal{}, refusePrincipal(&p, wire.TokenRevoked)
	}
	return p, nil
}

// current reports whether what a token was believed by is as it was: its issuer is the tenant's, with the same rules and
// the same keys. A token of ours depends on nothing of that kind.
func (p *Principal) current(snap *plans.Snapshot, tenant uuid.UUID, now time.Time) bool {
	f := p.External
	return f == nil || snap.Issuer(tenant, f.Issuer.URL) == f.Issuer && f.source.stillServes(f.generation, now)
}

// revoked reports whether the token, its session, or the tokens of its time were revoked. tenant is that of the cluster
// where it is used, as far as it is known.
func (p *Principal) revoked(snap *plans.Snapshot, tenant uuid.UUID) bool {
	if p.JTI != "" && snap.Revoked(p.JTI) || p.SID != "" && snap.Revoked(p.SID) {
		return true
	}
	if p.Cluster != uuid.Nil {
		if c := snap.ClusterByID(p.Cluster); c != nil {
			tenant = c.TenantID
		}
	}
	if p.issuedBefore(snap.TokensSince(tenant, "")) {
		return true
	}
	if f := p.External; f != nil {
		return p.issuedBefore(snap.TokensSince(f.Issuer.ID, "")) || p.issuedBefore(snap.TokensSince(f.Issuer.ID, f.Subject))
	}
	return p.issuedBefore(snap.TokensSince(p.User, ""))
}
