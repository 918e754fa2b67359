//go:build compat

package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// writeIssuer saves an issuer with two audiences, an inline key and a rule with a further condition. The check pushes two items with
// several tokens through a gateway. A token that may push gets 413, which needs no broker.
func writeIssuer(t *testing.T, s *system) (check func(addr string)) {
	w, inline := newIssuerTenant(t, s), newSigningKey(t)
	w.cluster.override(t, `{"max_batch_items": 1}`)
	w.put(m{"audience": []string{"q", "second"}, "jwks": m{"keys": []m{inline.jwk()}}, "rules": []m{taggedReleases}})

	return func(addr string) {
		for name, c := range map[string]struct {
			key           signingKey
			audience, ref string
			want          int
		}{
			"the first audience":       {inline, "q", "refs/tags/v1", 413},
			"the second audience":      {inline, "second", "refs/tags/v1", 413},
			"another audience":         {inline, "third", "refs/tags/v1", 401},
			"an unmet condition":       {inline, "q", "refs/heads/main", 403},
			"a key that is not inline": {w.key, "q", "refs/tags/v1", 401},
		} {
			client := w.as(c.key, m{"aud": c.audience, "repository": "acme/orders", "ref": c.ref}).at(addr)
			if r := client.do("POST /api/v1/push", items("q", "p", "a", 2)); r.status != c.want {
				t.Errorf("%s: got %d %s, want %d", name, r.status, r.body, c.want)
			}
		}
	}
}

func TestReleasedGatewayAppliesTodaysIssuers(t *testing.T) {
	rel := lastRelease(t)
	s := start(t, stack.Options{Env: []string{localIssuers}})
	check := writeIssuer(t, s)
	old := s.stack.NewGateway(t)
	old.Binary = rel.server()
	stack.StartServers(t, old)
	check(old.Addr)
}

// A gateway of 0.11.0 must neither skip a condition on a boolean nor read it as a string.
func TestReleasedGatewayDropsARuleWithABoolean(t *testing.T) {
	rel := lastRelease(t)
	s := start(t, stack.Options{Env: []string{localIssuers}})
	w, producer := newIssuerTenant(t, s), []string{"producer"}
	w.cluster.override(t, `{"max_batch_items": 1}`)
	w.put(m{"issuer": "sts.example.com", "jwks_url": w.url, "algorithms": []string{"ES384", "EdDSA"}, "rules": []m{
		{"claim": "verified", "value": true, "roles": producer},
		{"claim": "sub", "value": "job", "when": []m{{"claim": "verified", "value": true}}, "roles": producer},
		{"claim": "sub", "value": "plain", "roles": producer},
	}})
	old := s.stack.NewGateway(t)
	old.Binary = rel.server()
	stack.StartServers(t, old)
	push := func(status int, subject string, verified any) {
		client := w.as(w.key, m{"iss": "sts.example.com", "sub": subject, "verified": verified}).at(old.Addr)
		client.want(status, "POST /api/v1/push", items("q", "p", "a", 2))
	}
	push(413, "plain", nil)
	for _, verified := range []any{true, "true", false, nil} {
		push(403, "job", verified)
	}
	if shown := w.op.at(old.Addr).do("GET "+w.path(), nil); shown.status == 200 {
		t.Errorf("saving what 0.11.0 shows could widen the rules: %s", shown.body)
	}
}

func TestReleaseReadsTheIssuersOfTodaysSnapshot(t *testing.T) {
	rel := lastRelease(t)
	snapshotKeepsAnIssuer(t, stack.Binary(t), rel.server())
}

func snapshotKeepsAnIssuer(t *testing.T, writer, reader string) {
	s := start(t, stack.Options{Binary: writer, PrivatePostgres: true, Env: []string{localIssuers}})
	check := writeIssuer(t, s)
	g := s.stack.NewGateway(t)
	g.Binary = writer
	stack.StartServers(t, g)
	testkit.Eventually(t, testkit.Patience, "the snapshot file", func() bool {
		_, err := os.Stat(filepath.Join(g.Dir, "control.book"))
		return err == nil
	})
	g.Kill()
	s.stop(t)

	g.Binary = reader
	stack.StartServers(t, g)
	check(g.Addr)
}
