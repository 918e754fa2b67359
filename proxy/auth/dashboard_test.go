package auth

import (
	"crypto/ed25519"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func TestDashboardTokensNeedATrustedKeyAndExpire(t *testing.T) {
	t.Parallel()
	public, trusted, _ := ed25519.GenerateKey(nil)
	_, untrusted, _ := ed25519.GenerateKey(nil)
	v, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	v.SetDashboardKeys([]ed25519.PublicKey{public})
	issued := time.Now()
	for name, c := range map[string]struct {
		key   ed25519.PrivateKey
		age   time.Duration
		valid bool
	}{
		"valid":              {trusted, 0, true},
		"expired":            {trusted, time.Minute, false},
		"unknown key":        {untrusted, 0, false},
		"a trusted key's id": {append(untrusted.Seed(), public...), 0, false},
	} {
		token, err := DashboardToken{User: uuid.New(), Session: uuid.New(), Issued: issued, Expires: issued.Add(time.Minute)}.Sign(c.key)
		if err != nil {
			t.Fatal(err)
		}
		p, err := v.Verify(new(plans.Snapshot), Request{Authorization: []byte("Bearer " + token), Now: issued.Add(c.age)})
		if (err == nil) != c.valid || p.Dashboard != c.valid {
			t.Errorf("%s: got %+v, %v", name, p, err)
		}
	}
}

func TestScopedTokenHasNoRole(t *testing.T) {
	t.Parallel()
	public, key, _ := ed25519.GenerateKey(nil)
	v, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	v.SetDashboardKeys([]ed25519.PublicKey{public})
	snap, cluster, now := new(plans.Snapshot), &plans.Cluster{ID: uuid.New()}, time.Now()
	token, err := DashboardToken{User: uuid.New(), Cluster: cluster.ID, Scope: wire.TokenScopeConfiguration, Issued: now, Expires: now.Add(time.Minute)}.Sign(key)
	if err != nil {
		t.Fatal(err)
	}
	p, err := v.Verify(snap, Request{Authorization: []byte("Bearer " + token), Now: now})
	if err != nil || p.Scope != wire.TokenScopeConfiguration || SeesPayloads(snap, &p, cluster) {
		t.Fatalf("got %+v, %v", p, err)
	}
	for class := range grants {
		if Allow(snap, &p, cluster, wire.Class(class)) == nil {
			t.Errorf("class %d is allowed", class)
		}
	}
}
