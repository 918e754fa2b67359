package migrations_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
)

// TestIssuersAreHeldToTheirBounds states what an issuer may be: each refusal by its SQLSTATE, "" for what is accepted.
func TestIssuersAreHeldToTheirBounds(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const (
		unknown, taken, invalid, check, state = "P0002", "23505", "22023", "23514", "55000"
		missing                               = "23502"
	)
	put := func(name, issuer, audience, rules, keysURL, algorithms string) string {
		return fmt.Sprintf("SELECT queengate.put_issuer($1, '%s', '%s', to_jsonb(%s::text), %s, %s, '%s', NULL)",
			name, issuer, audience, rules, keysURL, algorithms)
	}
	named := func(name, issuer string) string { return put(name, issuer, "'a'", "'[]'", "NULL", "{RS256}") }
	set := func(audience, rules, keysURL, algorithms string) string {
		return put("x", "https://x.example", audience, rules, keysURL, algorithms)
	}
	w.exec(named("known", "https://known.example"), w.acme)
	rules := func(text string) string { return set("'a'", "'"+text+"'", "NULL", "{RS256}") }
	rule := func(text string) string { return rules("[" + text + "]") }
	with := func(member string) string {
		return rule(`{"claim": "c", "value": "v", "roles": ["viewer"], ` + member + `}`)
	}
	for what, c := range map[string]struct {
		want, sql string
		tenant    uuid.UUID
	}{
		"an issuer":                              {"", named("x", "https://x.example/realms/a"), w.acme},
		"with a key set of its own":              {"", set("'a'", "'[]'", "'https://keys.example:8443/k?v=1'", "{RS256}"), w.acme},
		"with one algorithm":                     {"", set("'a'", "'[]'", "NULL", "{ES256}"), w.acme},
		"the same issuer of another tenant":      {"", named("known", "https://known.example"), w.rival},
		"of nobody":                              {unknown, named("x", "https://x.example"), uuid.New()},
		"under a second name":                    {taken, named("x", "https://known.example"), w.acme},
		"with a name that is no slug":            {check, named("X:Y", "https://x.example"), w.acme},
		"with a file":                            {check, named("x", "file:///etc/passwd"), w.acme},
		"with another protocol":                  {check, named("x", "gopher://x.example"), w.acme},
		"with a password":                        {check, named("x", "https://ann:pw@x.example"), w.acme},
		"with a query":                           {check, named("x", "https://x.example?a"), w.acme},
		"with a blank":                           {check, named("x", "https://x.example/a b"), w.acme},
		"with keys in a file":                    {check, set("'a'", "'[]'", "'file:///etc/passwd'", "{RS256}"), w.acme},
		"without an audience":                    {missing, set("NULL", "'[]'", "NULL", "{RS256}"), w.acme},
		"with an empty audience":                 {check, set("''", "'[]'", "NULL", "{RS256}"), w.acme},
		"without algorithms":                     {check, set("'a'", "'[]'", "NULL", "{}"), w.acme},
		"with the algorithm none":                {check, set("'a'", "'[]'", "NULL", "{none}"), w.acme},
		"with a shared secret's algorithm":       {check, set("'a'", "'[]'", "NULL", "{RS256,HS256}"), w.acme},
		"with an algorithm of null":              {check, set("'a'", "'[]'", "NULL", "{NULL}"), w.acme},
		"without rules":                          {invalid, set("'a'", "NULL", "NULL", "{RS256}"), w.acme},
		"a rule with roles":                      {"", rule(`{"claim": "c", "value": "v", "roles": ["admin", "viewer"]}`), w.acme},
		"a rule with scopes":                     {"", rule(`{"claim": "c", "value": "v", "scopes": ["produce"]}`), w.acme},
		"a rule with a path":                     {"", rule(`{"claim": ["realm_access", "roles"], "value": "v", "roles": ["viewer"]}`), w.acme},
		"a rule with clusters":                   {"", with(`"clusters": ["acme-main"]`), w.acme},
		"a boolean in an extended rule":          {"", rule(`{"extended": {"claim": "c", "value": false, "roles": ["viewer"]}}`), w.acme},
		"a boolean as a prefix":                  {invalid, rule(`{"extended": {"claim": "c", "prefix": true, "roles": ["viewer"]}}`), w.acme},
		"rules that are an object":               {invalid, rules(`{}`), w.acme},
		"a rule that is a text":                  {invalid, rule(`"x"`), w.acme},
		"a rule that gives nothing":              {invalid, rule(`{"claim": "c", "value": "v"}`), w.acme},
		"a rule that gives an empty list":        {invalid, rule(`{"claim": "c", "value": "v", "roles": [], "scopes": []}`), w.acme},
		"a rule without a claim":                 {invalid, rule(`{"value": "v", "roles": ["viewer"]}`), w.acme},
		"a rule with an empty claim":             {invalid, rule(`{"claim": "", "value": "v", "roles": ["viewer"]}`), w.acme},
		"a rule with an empty path":              {invalid, rule(`{"claim": [], "value": "v", "roles": ["viewer"]}`), w.acme},
		"a rule with a number in its path":       {invalid, rule(`{"claim": [1], "value": "v", "roles": ["viewer"]}`), w.acme},
		"a rule without a value":                 {invalid, rule(`{"claim": "c", "roles": ["viewer"]}`), w.acme},
		"a rule with an empty value":             {invalid, rule(`{"claim": "c", "value": "", "roles": ["viewer"]}`), w.acme},
		"a rule with a value of another type":    {invalid, rule(`{"claim": "c", "value": true, "roles": ["viewer"]}`), w.acme},
		"a rule with a role that does not exist": {invalid, rule(`{"claim": "c", "value": "v", "roles": ["owner"]}`), w.acme},
		"a rule with a role that is no list":     {invalid, rule(`{"claim": "c", "value": "v", "roles": "admin"}`), w.acme},
		"a rule with a scope of the operators":   {invalid, with(`"scopes": ["internal"]`), w.acme},
		"a rule with clusters of none":           {invalid, with(`"clusters": []`), w.acme},
		"a rule with a cluster that is no slug":  {invalid, with(`"clusters": ["*"]`), w.acme},
		"a rule with something else":             {invalid, with(`"unless": "x"`), w.acme},
		"too many rules": {
			invalid, rules("[" + strings.TrimSuffix(strings.Repeat(`{"claim": "c", "value": "v", "roles": ["viewer"]},`, 65), ",") + "]"), w.acme,
		},
		"switching an unknown one":         {unknown, "SELECT queengate.set_issuer_active($1, 'known', true)", w.rival},
		"deleting another tenant's":        {unknown, "SELECT queengate.delete_issuer($1, 'known')", w.rival},
		"revoking another tenant's tokens": {unknown, "SELECT queengate.revoke_issuer_tokens($1, 'known')", w.rival},
		"revoking a token without an id":   {invalid, "SELECT queengate.revoke_issuer_token($1, 'known', '', now())", w.acme},
		"revoking nobody's tokens":         {unknown, "SELECT queengate.revoke_tenant_tokens($1)", uuid.New()},
		"a cut-off of a user that is none": {check, "SELECT queengate.cut_off($1, NULL, NULL, 'ann', now())", w.acme},
	} {
		// Each in a transaction that is given up: what is accepted leaves nothing for the next.
		tx, err := w.pool.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		_, err = tx.Exec(t.Context(), c.sql, c.tenant)
		if got := pg.State(err); got != c.want || (err == nil) != (c.want == "") {
			t.Errorf("%s: %v, want %q", what, err, c.want)
		}
		if err := tx.Rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 7 {
		w.exec(named(fmt.Sprintf("i%d", i), fmt.Sprintf("https://i%d.example", i)), w.acme)
	}
	_, err := w.pool.Exec(t.Context(), named("x", "https://x.example"), w.acme)
	if got := pg.State(err); got != state {
		t.Errorf("the ninth issuer: %v", err)
	}
}

// TestCutOffsOnlyMoveForward: a late word about an earlier instant must not revive tokens.
func TestCutOffsOnlyMoveForward(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	noon := time.Date(2026, 11, 29, 12, 0, 0, 0, time.UTC)
	for _, step := range []struct{ before, want time.Time }{
		{noon, noon}, {noon.Add(-time.Hour), noon}, {noon.Add(time.Hour), noon.Add(time.Hour)},
	} {
		w.exec("SELECT queengate.revoke_user_tokens('ann@acme.example', $1)", step.before)
		if got := scan[time.Time](w, "SELECT not_before FROM queengate.token_cutoffs"); !got.Equal(step.want) {
			t.Errorf("after %v: %v, want %v", step.before, got, step.want)
		}
	}
}
