package auth

import (
	"crypto/ed25519"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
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
