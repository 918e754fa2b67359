package authn

import (
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/wire"
)

func TestRememberedTokensEnd(t *testing.T) {
	t.Parallel()
	c := newJWTVerifier(testJWT(t), uuid.New())
	now := time.Now()
	token := adminToken(t, now)
	first, err := c.verify(token, now)
	if err != nil {
		t.Fatal(err)
	}
	if second, err := c.verify(token, now); err != nil || second.subject != first.subject || c.cache.Get(token) != second {
		t.Errorf("the second use: %+v, %v", second, err)
	}
	end := time.Unix(now.Add(time.Minute).Unix(), 0).Add(bearer.DefaultLeeway)
	if _, err := c.verify(token, end.Add(-time.Nanosecond)); err != nil {
		t.Errorf("within the leeway: %v", err)
	}
	if _, err := c.verify(token, end); wire.AsError(err).Text() != "Token has expired" {
		t.Errorf("at its end: %v", err)
	}
	if _, err := c.verify(token, now.Add(-bearer.DefaultLeeway-time.Second)); wire.AsError(err).Text() != "Token not yet valid" {
		t.Errorf("before its time: %v", err)
	}
	bad := []byte(string(token) + "A")
	if _, err := c.verify(bad, now); err == nil || c.cache.Get(bad) != nil {
		t.Error("a refused token is remembered")
	}
}

func TestRememberedTokensEndWithTheirKeys(t *testing.T) {
	t.Parallel()
	private := ed25519.NewKeyFromSeed([]byte(testSecret))
	public := base64.RawURLEncoding.EncodeToString(private.Public().(ed25519.PublicKey))
	var outage error
	source := func(context.Context) ([]byte, error) {
		return fmt.Appendf(nil, `{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`, public), outage
	}
	algorithms, now := []string{"EdDSA"}, time.Now()
	keys, keysErr := bearer.NewRemote(bearer.RemoteConfig{Source: source, Algorithms: algorithms, MaxAge: time.Hour})
	tokens, tokensErr := bearer.New(bearer.Config{Algorithms: algorithms, Keys: keys})
	claims := jwt.MapClaims{"sub": "a", "exp": now.Add(48 * time.Hour).Unix()}
	token, err := jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims).SignedString(private)
	if err := errors.Join(keysErr, tokensErr, err); err != nil {
		t.Fatal(err)
	}
	c := newJWTVerifier(&JWT{Tokens: tokens, Keys: keys}, uuid.New())
	keys.Refresh(now)
	outage = errors.New("status 404")
	if _, err := c.verify([]byte(token), now.Add(time.Hour)); err != nil {
		t.Errorf("during the outage: %v", err)
	}
	if _, err := c.verify([]byte(token), now.Add(2*time.Hour)); err == nil || wire.AsError(err).Code != wire.KeysUnavailable {
		t.Errorf("after the keys have expired: %v", err)
	}
}

func BenchmarkRememberedToken(b *testing.B) {
	c := newJWTVerifier(testJWT(b), uuid.New())
	now := time.Now()
	token := adminToken(b, now)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := c.verify(token, now); err != nil {
			b.Fatal(err)
		}
	}
}

const testSecret = "0123456789abcdef0123456789abcdef"

func testJWT(t testing.TB) *JWT {
	t.Helper()
	secret, err := bearer.Secret(testSecret)
	if err != nil {
		t.Fatal(err)
	}
	tokens, err := bearer.New(bearer.Config{Algorithms: []string{"HS256"}, Keys: bearer.Fixed{Key: secret}, Leeway: bearer.DefaultLeeway})
	if err != nil {
		t.Fatal(err)
	}
	return &JWT{Tokens: tokens, RoleClaim: "role", Roles: []Role{{"admin", wire.AccessAdmin}}}
}

// adminToken is valid for one minute from now.
func adminToken(t testing.TB, now time.Time) []byte {
	t.Helper()
	claims := jwt.MapClaims{"sub": "ann", "role": "admin", "nbf": now.Unix(), "exp": now.Add(time.Minute).Unix()}
	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString([]byte(testSecret))
	if err != nil {
		t.Fatal(err)
	}
	return []byte(token)
}
