package upstream

import (
	"crypto/ed25519"
	"crypto/rand"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func TestTokenClaimsAndRenewal(t *testing.T) {
	t.Parallel()
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	keys := map[string]ed25519.PublicKey{wire.KeyID(pub): pub}
	tokens := NewTokens(key)
	c := &plans.Cluster{ID: uuid.New(), Slug: "acme", BrokerTenant: uuid.New(), Cell: "c1", Limits: plans.Limits{
		MaxQueues: new(int64(7)), MaxPartitionsPerQueue: new(int64(9)), RequestsPerSecond: new(40.0),
		Modes: map[string]plans.Mode{plans.LimitPartitions: plans.Shadow, plans.LimitRequests: plans.Shadow},
	}}
	now := time.Now()
	tok, err := tokens.Get(c, wire.AccessWriteOnly, "key1", false, now)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(string(tok.Headers), "\r\n")
	text := strings.TrimPrefix(lines[0], "Authorization: Bearer ")
	claims, err := wire.VerifyCell(keys, "c1", text, now)
	if err != nil {
		t.Fatal(err)
	}
	if claims.Subject != "key1" || claims.Tenant != c.BrokerTenant || claims.Access != wire.AccessWriteOnly || claims.MaxQueues == nil || *claims.MaxQueues != 7 {
		t.Errorf("the token states %+v", claims)
	}
	if claims.MaxPartitions != nil {
		t.Error("a shadowed cap is enforced by the broker")
	}
	if claims.RetentionCeiling != nil || claims.RefuseUnbounded {
		t.Errorf("a plan that allows queues without retention states a ceiling: %+v", claims)
	}
	if r := claims.RequestsPerSecond; r == nil || *r != 40 {
		t.Error("the token does not state the rate, which is the tenant's weight even where it is only watched")
	}
	if lines[1] != "X-Queen-Tenant: "+c.BrokerTenant.String() {
		t.Errorf("got %q", lines)
	}
	if claims.WithholdPayloads {
		t.Error("payloads are withheld from who may see them")
	}
	again := func(c *plans.Cluster, a wire.Access, subject string, at time.Time, blind ...bool) *Token {
		tok, err := tokens.Get(c, a, subject, blind != nil, at)
		if err != nil {
			t.Fatal(err)
		}
		return tok
	}
	if again(c, wire.AccessWriteOnly, "key1", now.Add(tokenRenew-time.Second)) != tok {
		t.Error("a token is minted twice")
	}
	edited := *c
	for name, other := range map[string]func() *Token{
		"another level":   func() *Token { return again(c, wire.AccessReadWrite, "key1", now) },
		"another subject": func() *Token { return again(c, wire.AccessWriteOnly, "key2", now) },
		"a later time":    func() *Token { return again(c, wire.AccessWriteOnly, "key1", now.Add(2*tokenRenew)) },
		"an edited plan":  func() *Token { return again(&edited, wire.AccessWriteOnly, "key1", now) },
		"a blind bearer":  func() *Token { return again(c, wire.AccessWriteOnly, "key1", now, true) },
	} {
		if before := again(c, wire.AccessWriteOnly, "key1", now); other() == before {
			t.Errorf("%s gets the same token", name)
		}
	}
}

// TestCellTokensAreBounded: an issuer with subjects without end fills no memory, and is served all the same.
func TestCellTokensAreBounded(t *testing.T) {
	t.Parallel()
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tokens := NewTokens(key)
	c := &plans.Cluster{ID: uuid.New(), Slug: "acme", Cell: "c1"}
	now := time.Now()
	mint := func(subject string, at time.Time) int {
		if tok, err := tokens.Get(c, wire.AccessReadWrite, subject, false, at); err != nil || tok == nil {
			t.Fatalf("%s: %v", subject, err)
		}
		return tokens.byKey.Len()
	}
	for i := range maxTokens {
		tokens.byKey.Put(uuid.Nil, tokenKey{subject: strconv.Itoa(i)}, &Token{renew: now.Add(tokenRenew)}, 1)
	}
	first, _ := tokens.Get(c, wire.AccessReadWrite, "first", false, now)
	if again, err := tokens.Get(c, wire.AccessReadWrite, "first", false, now); err != nil || again != first {
		t.Errorf("the token is signed again because another cluster has filled the cache: %v", err)
	}
	if n := mint("one more", now); n != maxTokens {
		t.Errorf("%d tokens are remembered", n)
	}
	if n := mint("one more", now.Add(sweepInterval-1)); n != maxTokens {
		t.Errorf("%d tokens are remembered a moment later", n)
	}
	if n := mint("one more", now.Add(tokenRenew+1)); n != 1 {
		t.Errorf("%d tokens are remembered when the rest is stale", n)
	}
}

// What a plan says of queues without retention goes to the broker with its ceiling, and only where that is enforced.
func TestCellTokensCarryTheRetentionCeiling(t *testing.T) {
	t.Parallel()
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	shadow := map[string]plans.Mode{plans.LimitRetention: plans.Shadow}
	for rule, c := range map[string]struct {
		limits  plans.Limits
		ceiling int64 // 0: none is stated
		refuse  bool
	}{
		"allow":               {plans.Limits{MaxRetentionSeconds: new(int64(60))}, 0, false},
		"ceiling":             {plans.Limits{MaxRetentionSeconds: new(int64(60)), Unbounded: plans.GiveCeiling}, 60, false},
		"refuse":              {plans.Limits{MaxRetentionSeconds: new(int64(60)), Unbounded: plans.RefuseUnbounded}, 60, true},
		"there is no ceiling": {plans.Limits{Unbounded: plans.RefuseUnbounded}, 0, false},
		"shadowed":            {plans.Limits{MaxRetentionSeconds: new(int64(60)), Unbounded: plans.RefuseUnbounded, Modes: shadow}, 0, false},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			now := time.Now()
			tok, err := NewTokens(key).Get(&plans.Cluster{ID: uuid.New(), BrokerTenant: uuid.New(), Cell: "c1", Limits: c.limits}, wire.AccessWriteOnly, "k", false, now)
			if err != nil {
				t.Fatal(err)
			}
			text, _, _ := strings.Cut(strings.TrimPrefix(string(tok.Headers), "Authorization: Bearer "), "\r\n")
			claims, err := wire.VerifyCell(map[string]ed25519.PublicKey{wire.KeyID(pub): pub}, "c1", text, now)
			if err != nil {
				t.Fatal(err)
			}
			var ceiling int64
			if claims.RetentionCeiling != nil {
				ceiling = *claims.RetentionCeiling
			}
			if ceiling != c.ceiling || claims.RefuseUnbounded != c.refuse {
				t.Errorf("the token states %d and %v, want %d and %v", ceiling, claims.RefuseUnbounded, c.ceiling, c.refuse)
			}
		})
	}
}
