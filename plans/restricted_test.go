package plans

import (
	"os"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestRestrictedKeyHasNoScopesWithoutItsLists(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	f := setup(t, time.Hour)
	f.furnish()
	file := testFile(t)
	key := f.written(file).Snapshot().KeyByHash([32]byte(hash(30)))
	if key.Scopes != ScopeConsume || !cmp.Equal(key.Only, &wire.Restriction{Consume: []string{"a.*"}}) {
		t.Fatalf("got %+v", key)
	}

	// Earlier releases neither write nor read the rows of sqlRestrictedKeys.
	sealed, err := os.ReadFile(file.Path)
	if err != nil {
		t.Fatal(err)
	}
	d, err := unseal(sealed, file.Secret)
	if err != nil {
		t.Fatal(err)
	}
	delete(d.Rows, sqlRestrictedKeys)
	if err := d.Rows.upgrade(); err != nil {
		t.Fatal(err)
	}
	c, err := d.Rows.parse(&changes{all: true})
	if err != nil {
		t.Fatal(err)
	}
	if row, ok := c.keys[key.ID]; !ok || row.key.Scopes != 0 {
		t.Errorf("got %+v, want a key without scopes", row)
	}
}

func TestRestrictedRuleFailsClosed(t *testing.T) {
	t.Parallel()
	only := &wire.Restriction{KV: []string{"a"}}
	for grant, want := range map[string]ClaimRule{
		`{"roles": ["consumer"], "scopes": ["read"], "only": {"kv": ["a"]}}`: {Roles: []Role{RoleConsumer}, Scopes: ScopeRead, Only: only},
		`{"roles": ["admin"], "scopes": ["admin"], "only": {"kv": ["a"]}}`:   {Roles: []Role{}, Only: only},
		`{"scopes": ["read"], "only": {"kv": ["a"]}, "except": ["b"]}`:       {},
		`{"scopes": ["read"], "only": {"kv": "a"}}`:                          {},
		`{"scopes": ["read"]}`: {},
		`null`:                 {},
	} {
		want.Claim, want.Value = []string{"team"}, "a"
		rules, err := ParseClaimRules([]byte(`[{"claim": "team", "value": "a", "scopes": ["produce"], "restricted": ` + grant + `}]`))
		if diff := cmp.Diff([]ClaimRule{want}, rules); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", grant, err, diff)
		}
	}
}
