package config

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestFetchedKeysOfABrokerExpire(t *testing.T) {
	t.Parallel()
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `{"keys":[]}`) }))
	defer provider.Close()
	for refresh, want := range map[time.Duration]time.Duration{time.Hour: 24 * time.Hour, 48 * time.Hour: 96 * time.Hour} {
		c := defaultJWT()
		c.Algorithm, c.JWKSURL, c.JWKSRefresh, c.Issuer, c.Audience = "RS256", provider.URL, refresh, "issuer", "queues"
		options, err := c.Options(nil, false)
		if err != nil {
			t.Fatal(err)
		}
		now := time.Now()
		options.Keys.Refresh(now)
		if !options.Keys.Usable(now.Add(want)) || options.Keys.Usable(now.Add(want+time.Second)) {
			t.Errorf("with a refresh every %v, the keys do not last exactly %v", refresh, want)
		}
	}
}
