package auth

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func (w *externalWorld) expect(t *testing.T, what, token string, after time.Duration, want wire.Code) {
	t.Helper()
	if _, err := w.ask(token, now.Add(after)); codeOf(err) != want {
		t.Errorf("%s: got %v, want %q", what, err, want)
	}
}

func TestAKeyIsReplacedWithoutANewID(t *testing.T) {
	t.Parallel()
	for _, kid := range []string{"", "same"} {
		w := setupExternal(t)
		old, fresh := jwkOf(kid, &signers().es.PublicKey), jwkOf(kid, &signers().otherES.PublicKey)
		ofOld := sign(t, jwt.SigningMethodES256, kid, signers().es, w.claims())
		ofNew := sign(t, jwt.SigningMethodES256, kid, signers().otherES, w.claims())
		w.provider.serve(false, old)
		w.expect(t, "the first key", ofOld, 0, "")
		w.provider.serve(false, fresh)
		w.expect(t, "the new key within the pause", ofNew, issuerPause-1, wire.Unauthorized)
		w.expect(t, "the new key", ofNew, issuerPause, "")
		w.expect(t, "the removed key", ofOld, issuerPause, wire.Unauthorized)
		if n := w.provider.asked.Load(); n != 2 {
			t.Errorf("key id %q: %d fetches, want 2", kid, n)
		}
	}
}

func TestInlineKeysReplaceFetchedOnes(t *testing.T) {
	t.Parallel()
	w := setupExternal(t)
	exp := now.Add(100 * time.Hour).Unix()
	fetched, inline := w.es(t, "exp", exp), sign(t, jwt.SigningMethodES256, "es", signers().otherES, w.claims("exp", exp))
	w.expect(t, "a fetched key", fetched, 0, "")
	set, err := json.Marshal(map[string]any{"keys": []any{jwkOf("es", &signers().otherES.PublicKey)}})
	if err != nil {
		t.Fatal(err)
	}
	changed := *w.issuer
	changed.InlineKeys = string(set)
	w.contents.Issuers = []*plans.Issuer{&changed}
	r := Request{Authorization: []byte(inline), Tenant: changed.Tenant, Now: now, NoWait: true}
	if _, err := w.verifier.Verify(w.snapshot(), r); err != nil {
		t.Errorf("an inline key, without waiting: %v", err)
	}
	w.expect(t, "the fetched key", fetched, time.Minute, wire.Unauthorized)
	w.expect(t, "the inline key after days", inline, 99*time.Hour, "")
	if n := w.provider.asked.Load(); n != 1 {
		t.Errorf("%d fetches, want only the first", n)
	}
}

// flakyStore holds one set, and fails every other save.
type flakyStore struct {
	saved chan struct{}

	mu       sync.Mutex
	attempts int
	set      []byte
	age      time.Duration
}

func (s *flakyStore) Save(_ context.Context, _ *plans.Issuer, set []byte, _ time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.attempts++; s.attempts%2 == 1 {
		return errors.New("unavailable")
	}
	s.set = set
	s.saved <- struct{}{}
	return nil
}

func (*flakyStore) SaveFailure(context.Context, *plans.Issuer, string, time.Duration) error {
	return nil
}

func (s *flakyStore) Load(context.Context, *plans.Issuer) ([]byte, time.Duration, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.set, s.age, nil
}

func TestSavedKeysServeAfterARestart(t *testing.T) {
	t.Parallel()
	w, store := setupExternal(t), &flakyStore{saved: make(chan struct{}, 8), age: 23 * time.Hour}
	restart := func() {
		cfg := config()
		cfg.External = w.provider.external()
		cfg.External.Store = store
		w.verifier = mustNew(t, cfg)
		go w.verifier.external.saver.run(t.Context())
	}
	exp := now.Add(100 * time.Hour).Unix()
	ofOld, ofNew := w.es(t, "exp", exp), sign(t, jwt.SigningMethodES256, "new", signers().otherES, w.claims("exp", exp))

	restart()
	w.provider.serve(true)
	w.expect(t, "an outage without saved keys", ofOld, 0, wire.KeysUnavailable)
	w.provider.serve(false, jwkOf("es", &signers().es.PublicKey))
	w.expect(t, "after the outage", ofOld, issuerPause, "")
	<-store.saved

	restart()
	w.provider.serve(false, jwkOf("new", &signers().otherES.PublicKey))
	w.expect(t, "a saved key that the provider has removed", ofOld, 0, wire.Unauthorized)
	<-store.saved

	restart()
	w.provider.serve(true)
	w.expect(t, "a saved key in an outage", ofNew, 0, "")
	w.expect(t, "the removed key in an outage", ofOld, 0, wire.Unauthorized)
	store.age += 2 * time.Hour
	w.expect(t, "a saved key beyond the maximum age", ofNew, 2*time.Hour, wire.KeysUnavailable)
}
