package authn

import (
	"errors"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/wire"
)

// JWT configures tokens that clients send directly. broker.JWT documents the fields.
type JWT struct {
	Tokens                *bearer.Verifier
	Keys                  *bearer.Remote
	RoleClaim, RolesClaim string
	Roles                 []Role
	SkipPaths             []string
}

// Role maps a role name in a token to an access level.
type Role struct {
	Word   string
	Access wire.Access
}

// client holds the claims of a verified token. It is immutable.
type client struct {
	subject    string
	grants     grants
	notBefore  time.Time // zero: none
	expires    time.Time // zero: never
	generation uint64    // of the keys that verified it
}

// grants is a set of wire.Access levels that may be used.
type grants uint8

func (g grants) allow(need wire.Access) bool { return g&(1<<need) != 0 }

// grantsOf returns the levels that a role admits. Without a gateway, admins may also use the internal routes.
func grantsOf(role wire.Access) (g grants) {
	for need := wire.AccessPublic; need <= wire.AccessInternal; need++ {
		if role.Admits(need) {
			g |= 1 << need
		}
	}
	if role == wire.AccessAdmin {
		g |= 1 << wire.AccessInternal
	}
	return g
}

// jwtVerifier authenticates clients that send their own tokens.
type jwtVerifier struct {
	cfg    *JWT
	tenant uuid.UUID
	grants map[string]grants // by role name
	cache  *bearer.Cache[client]
}

func newJWTVerifier(cfg *JWT, tenant uuid.UUID) *jwtVerifier {
	c := &jwtVerifier{cfg: cfg, tenant: tenant, grants: map[string]grants{}, cache: newCache[client](maxCachedTokens)}
	for _, r := range cfg.Roles {
		if r.Word != "" {
			c.grants[r.Word] |= grantsOf(r.Access)
		}
	}
	return c
}

// Errors that do not depend on the request are allocated once.
var (
	errNoCredential   = wire.Errorf(wire.Unauthorized, "Authentication required")
	errTwoCredentials = wire.Errorf(wire.InvalidRequest, "the request carries more than one credential")
	errNoPermission   = wire.Errorf(wire.Forbidden, "Insufficient permissions")
	errTokens         = func() (errs [256]*wire.Error) {
		for _, r := range bearer.Reasons {
			errs[r] = wire.Errorf(wire.Unauthorized, "%v", r)
		}
		errs[bearer.KeysUnavailable] = &wire.Error{Code: wire.KeysUnavailable}
		return errs
	}()
)

// identify authenticates and authorizes a request, and may block while keys are fetched. An unknown route (r is nil)
// needs read-write access, so that other callers cannot probe for routes.
func (c *jwtVerifier) identify(h *fasthttp.RequestHeader, path []byte, r *wire.Route, now time.Time) (Identity, error) {
	need := wire.AccessReadWrite
	if r != nil {
		need = r.Access
	}
	if need == wire.AccessPublic || c.skips(path) {
		return Identity{Tenant: c.tenant, access: need}, nil
	}
	credential, err := credentialOf(h)
	if err != nil {
		return Identity{}, err
	}
	who, err := c.verify(credential, now)
	if err != nil {
		return Identity{}, err
	}
	if !who.grants.allow(need) {
		return Identity{}, errNoPermission
	}
	return Identity{Tenant: c.tenant, Subject: who.subject, access: need}, nil
}

func (c *jwtVerifier) skips(path []byte) bool {
	for _, skip := range c.cfg.SkipPaths {
		below := len(skip) > 1 && skip[len(skip)-1] == '/' && len(path) >= len(skip) && string(path[:len(skip)]) == skip
		if below || string(path) == skip {
			return true
		}
	}
	return false
}

// credentialOf returns the one credential of a request, without its scheme.
func credentialOf(h *fasthttp.RequestHeader) ([]byte, error) {
	switch sent := h.PeekAll(fasthttp.HeaderAuthorization); len(sent) {
	case 0:
		return nil, errNoCredential
	case 1:
		if credential := bearer.Credential(sent[0]); len(credential) > 0 {
			return credential, nil
		}
		return nil, errNoCredential
	}
	return nil, errTwoCredentials
}

// verify returns a token's claims. The signature check is cached until the keys change or expire. Validity times are checked on
// every use, with the same comparisons as package bearer.
func (c *jwtVerifier) verify(credential []byte, now time.Time) (*client, error) {
	if len(credential) > bearer.MaxTokenBytes {
		return nil, tokenError(bearer.Refuse(bearer.BadHeader, errors.New("the token is too long")))
	}
	tokens := c.cfg.Tokens
	generation := tokens.Generation() // read first, so that a concurrent key change makes the entry stale
	keysExpired := c.cfg.Keys != nil && !c.cfg.Keys.Usable(now)
	if who := c.cache.Get(credential); who != nil && who.generation == generation && !keysExpired {
		switch {
		case !who.expires.IsZero() && !now.Before(who.expires.Add(tokens.Leeway())):
			return nil, tokenError(bearer.Refuse(bearer.Expired, nil))
		case !who.notBefore.IsZero() && now.Before(who.notBefore.Add(-tokens.Leeway())):
			return nil, tokenError(bearer.Refuse(bearer.NotYetValid, nil))
		}
		return who, nil
	}
	token := string(credential)
	claims, err := tokens.Verify(token, now)
	if err != nil {
		return nil, tokenError(err)
	}
	who := client{subject: claims.Subject, notBefore: claims.NotBefore, expires: claims.Expires, generation: generation}
	if err := checkSubject(who.subject); err != nil {
		return nil, tokenError(bearer.Refuse(bearer.BadClaims, err))
	}
	who.grants = c.grantsOf(claims)
	c.cache.Put(c.tenant, token, who, now, who.expires)
	return &who, nil
}

// grantsOf combines the roles of both claims. Unknown roles and claims of another type are ignored, because providers
// use these claim names for other purposes too.
func (c *jwtVerifier) grantsOf(claims *bearer.Claims) (g grants) {
	if word, err := claims.Text(c.cfg.RoleClaim); err == nil {
		g |= c.grants[word]
	}
	if words, err := claims.Texts(c.cfg.RolesClaim); err == nil {
		for _, word := range words {
			g |= c.grants[word]
		}
	}
	return g
}

// checkSubject applies the rules for names to the subject, which is stored as the producer of messages.
func checkSubject(sub string) error {
	if len(sub) > wire.MaxNameBytes || strings.ContainsFunc(sub, func(r rune) bool { return r < 0x20 || r == 0x7f }) {
		return errors.New("the subject is too long or has control characters")
	}
	return nil
}

// tokenError wraps a verification failure in its API error.
func tokenError(err error) error {
	var r *bearer.Refusal
	if !errors.As(err, &r) {
		return err
	}
	return errTokens[r.Reason].Because(r)
}
