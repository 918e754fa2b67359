package plans

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestClaimRules(t *testing.T) {
	t.Parallel()
	viewer := ClaimRule{Claim: []string{"c"}, Value: "v", Roles: []Role{RoleViewer}}
	for text, want := range map[string][]ClaimRule{
		`[]`: {},
		`[{"claim":"c","value":"v","roles":["viewer"]}]`:                                                                     {viewer},
		`[{"claim":["c","d"],"value":"v","scopes":["produce","read"],"clusters":["a","b"]}]`:                                 {{Claim: []string{"c", "d"}, Value: "v", Scopes: ScopeProduce | ScopeRead, Clusters: []string{"a", "b"}}},
		`[{"claim":"c","value":"v","roles":["viewer","owner"],"scopes":["root"]}]`:                                           {viewer}, // what is not known grants nothing
		`[{"claim":"c","value":"v","roles":["admin"],"unless":"x"},{"claim":"c","value":"v","roles":["viewer"]}]`:            {viewer}, // it may be a condition
		`[{"value":"v","roles":["admin"]},{"claim":"","roles":["admin"]},{"claim":"c","roles":["admin"]}]`:                   {},
		`[{"claim":1,"value":"v","roles":["admin"]},{"claim":[],"value":"v"},{"claim":"c","value":"v","clusters":"a"},null]`: {},
	} {
		got, err := ParseClaimRules([]byte(text))
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%s: %v (-want +got):\n%s", text, err, diff)
		}
	}
	for _, text := range []string{`{}`, `"x"`, `[1]`, ``} {
		if got, err := ParseClaimRules([]byte(text)); err == nil {
			t.Errorf("%q: %v", text, got)
		}
	}
}

func TestARuleWithAnUnclearConditionIsDropped(t *testing.T) {
	t.Parallel()
	for _, rule := range []string{
		`{"claim":"c"}`,
		`{"claim":"c","prefix":""}`,
		`{"claim":"c","value":1}`,
		`{"claim":"c","value":["v"]}`,
		`{"claim":"c","value":["v"],"prefix":"p"}`,
		`{"claim":"c","value":false,"prefix":"p"}`,
		`{"claim":"c","value":"v","prefix":"p"}`,
		`{"claim":"c","value":"v","unless":"x"}`,
		`{"claim":"c","value":"v","when":{}}`,
		`{"claim":"c","value":"v","when":[null]}`,
		`{"claim":"c","value":"v","when":[{"claim":"d"}]}`,
		`{"claim":"c","value":"v","when":[{"claim":"d","value":"v","not":true}]}`,
		`{"claim":"c","value":"v"},"unless":"x"`,
	} {
		if got, err := ParseClaimRules([]byte(`[{"extended":` + rule + `}]`)); err != nil || len(got) != 0 {
			t.Errorf("%s: got %+v, %v", rule, got, err)
		}
	}
}

func TestSavedKeysBelongToTheIssuersSettings(t *testing.T) {
	t.Parallel()
	f := setup(t, time.Hour)
	store := NewIssuerKeyStore(f.pool)
	setURL := func(url string) *Issuer {
		i := &Issuer{URL: url, Algorithms: []string{"ES256"}}
		const set = "SELECT queengate.put_issuer($1, 'ci', $2, '\"a\"', '[]', NULL, $3, NULL)"
		if err := f.pool.QueryRow(t.Context(), set, f.tenant, url, i.Algorithms).Scan(&i.ID); err != nil {
			t.Fatal(err)
		}
		return i
	}
	save := func(i *Issuer, set string, age time.Duration) {
		if err := store.Save(t.Context(), i, []byte(set), age); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(what string, i *Issuer, want string) {
		set, age, err := store.Load(t.Context(), i)
		if err != nil || string(set) != want || set != nil && (age < time.Hour || age >= 2*time.Hour) {
			t.Errorf("%s: got %q of age %v, %v; want %q", what, set, age, err, want)
		}
	}
	first := setURL("https://first.example")
	save(first, "new", time.Hour)
	save(first, "old", 2*time.Hour)
	expect("after a late save and an edit", setURL(first.URL), "new")
	second := setURL("https://second.example")
	save(first, "late", time.Hour)
	expect("another URL", second, "")
	expect("the first URL again", setURL(first.URL), "")
	save(first, "new", time.Hour)
	f.exec("SELECT queengate.delete_issuer($1, 'ci')", f.tenant)
	save(first, "late", time.Hour)
	expect("a deleted issuer", first, "")
}

// Cached keys and tokens depend on the pointer, so a full reload must not make every gateway fetch every issuer's keys.
func TestUnchangedIssuerKeepsItsPointer(t *testing.T) {
	t.Parallel()
	f := setup(t, time.Hour)
	f.listening()
	rules := `[{"claim": "c", "value": "v", "roles": ["viewer"]}]`
	for _, name := range []string{"one", "two"} {
		f.exec(`SELECT queengate.put_issuer($1, $2, 'https://' || $2 || '.example', '"a"', $3, NULL, '{RS256}', NULL)`, f.tenant, name, rules)
	}
	one := func(s *Snapshot) *Issuer { return s.Issuer(f.tenant, "https://one.example") }
	two := func(s *Snapshot) *Issuer { return s.Issuer(f.tenant, "https://two.example") }
	f.await("the issuers", func(s *Snapshot) bool { return one(s) != nil && two(s) != nil })
	before := f.cache.Snapshot()
	f.exec(`SELECT queengate.put_issuer($1, 'one', 'https://one.example', '"b"', $2, NULL, '{RS256}', NULL)`, f.tenant, rules)
	f.await("the edit", func(s *Snapshot) bool { return one(s).Audiences[0] == "b" })
	edited := f.cache.Snapshot()
	if one(edited) == one(before) || two(edited) != two(before) {
		t.Error("an edit did not change its issuer and that alone")
	}
	seq := scan[int64](f, "INSERT INTO queengate.inval_log (kind, id) VALUES ('all', '') RETURNING seq")
	f.await("a load of everything", func(s *Snapshot) bool { return s.Seq() >= seq })
	if all := f.cache.Snapshot(); one(all) != one(edited) || two(all) != two(edited) {
		t.Error("a load of everything made new values of the same issuers")
	}
}

func TestPollAppliesARevocationWithinASecond(t *testing.T) {
	t.Parallel()
	if b := NewCache(nil, nil, 0); b.poll > time.Second/2 {
		t.Errorf("the poll's interval is %v", b.poll)
	}
}

func TestConditionsMatchWordsOnlyInScopes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		claim        string
		value, given any
		want         bool
	}{
		{"scope", "b", "a  b", true},
		{"scp", "a b", "a b", true},
		{"scope", "a b", "a b c", false},
		{"groups", "b", "a b", false},
		{"groups", true, []any{[]any{true}, map[string]any{}, "true"}, false},
		{"groups", false, nil, false},
	} {
		if got := (ClaimCondition{Claim: []string{c.claim}, Value: c.value}).MetBy(c.given); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
