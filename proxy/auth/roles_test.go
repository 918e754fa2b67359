package auth

import (
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// TestAllowMatrix states the access rules independently, as a table of who may use which class, and runs it over every
// route of the protocol.
func TestAllowMatrix(t *testing.T) {
	t.Parallel()
	allowed := map[wire.Class]string{
		wire.ClassBlocked:    "",
		wire.ClassProduce:    "produce | admin producer",
		wire.ClassConsume:    "consume | admin consumer",
		wire.ClassQueueAdmin: "admin | admin",
		wire.ClassRead:       "read read:payload admin | admin producer consumer viewer",

		wire.ClassAnyRole:        "read read:payload admin produce consume | admin producer consumer viewer",
		wire.ClassProduceOrAdmin: "produce admin | admin producer",
		wire.ClassConsumeOrAdmin: "consume admin | admin consumer",
	}
	w := setup()
	user := uuid.New()
	for _, r := range wire.Routes {
		rule, known := allowed[r.Class]
		if !known {
			t.Errorf("%s %s: class %d is not in the matrix", r.Method, r.Pattern, r.Class)
			continue
		}
		scopes, roles, _ := strings.Cut(rule, " | ")
		for _, scope := range []string{"produce", "consume", "admin", "read", "read:payload"} {
			p := &Principal{Key: &plans.Key{Cluster: w.cluster, Scopes: plans.ParseScopes([]string{scope})}}
			err := Allow(w.snapshot(), p, w.cluster, r.Class)
			if got, want := err == nil, strings.Contains(" "+scopes+" ", " "+scope+" "); got != want {
				t.Errorf("%s %s with scope %s: %v", r.Method, r.Pattern, scope, err)
			}
			if err != nil && codeOf(err) != wire.Forbidden {
				t.Errorf("%s %s with scope %s: %v, want forbidden", r.Method, r.Pattern, scope, err)
			}
		}
		for _, role := range []string{"admin", "producer", "consumer", "viewer", "stranger"} {
			w.contents.Grants = []plans.Grant{{User: user, Cluster: w.cluster.ID, Roles: []plans.Role{plans.ParseRole(role)}}}
			err := Allow(w.snapshot(), &Principal{User: user}, w.cluster, r.Class)
			if got, want := err == nil, strings.Contains(" "+roles+" ", " "+role+" "); got != want {
				t.Errorf("%s %s with role %s: %v", r.Method, r.Pattern, role, err)
			}
			if err != nil && codeOf(err) != wire.Forbidden {
				t.Errorf("%s %s with role %s: %v, want forbidden", r.Method, r.Pattern, role, err)
			}
		}
	}
}

// TestWhoSeesPayloads is who may see what is in messages that a route of reading lists.
func TestWhoSeesPayloads(t *testing.T) {
	t.Parallel()
	const scopes, roles = " consume read:payload ", " admin consumer "
	w := setup()
	for _, scope := range []string{"produce", "consume", "admin", "read", "read:payload"} {
		p := &Principal{Key: &plans.Key{Cluster: w.cluster, Scopes: plans.ParseScopes([]string{scope})}}
		if got, want := SeesPayloads(w.snapshot(), p, w.cluster), strings.Contains(scopes, " "+scope+" "); got != want {
			t.Errorf("a key with scope %s sees payloads: %v", scope, got)
		}
		if SeesPayloads(w.snapshot(), p, w.other) {
			t.Errorf("a key with scope %s sees payloads of another cluster", scope)
		}
		rule := &plans.ClaimRule{Scopes: plans.ParseScopes([]string{scope})}
		p = &Principal{External: &External{Issuer: &plans.Issuer{Tenant: w.cluster.TenantID}, Rules: []*plans.ClaimRule{rule}}}
		if got, want := SeesPayloads(w.snapshot(), p, w.cluster), strings.Contains(scopes, " "+scope+" "); got != want {
			t.Errorf("a token whose rule gives scope %s sees payloads: %v", scope, got)
		}
	}
	user := uuid.New()
	for _, role := range []string{"admin", "producer", "consumer", "viewer", "stranger"} {
		w.contents.Grants = []plans.Grant{{User: user, Cluster: w.cluster.ID, Roles: []plans.Role{plans.ParseRole(role)}}}
		if got, want := SeesPayloads(w.snapshot(), &Principal{User: user}, w.cluster), strings.Contains(roles, " "+role+" "); got != want {
			t.Errorf("a user with role %s sees payloads: %v", role, got)
		}
	}
}

func TestRefusalNamesTheMissingScope(t *testing.T) {
	t.Parallel()
	cluster := &plans.Cluster{}
	reader := &Principal{Key: &plans.Key{Cluster: cluster, Scopes: plans.ScopeRead}}
	for class, want := range map[wire.Class]string{
		wire.ClassProduce:        "use a key with the scope produce",
		wire.ClassConsumeOrAdmin: "use a key with the scope consume or admin",
	} {
		if err := Allow(nil, reader, cluster, class); codeOf(err) != wire.Forbidden || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("class %v: got %v, want a refusal that ends with %q", class, err, want)
		}
	}
}

func TestAllow(t *testing.T) {
	t.Parallel()
	w := setup()
	user := uuid.New()
	w.contents.Grants = []plans.Grant{
		{User: user, Cluster: w.cluster.ID, Roles: []plans.Role{plans.RoleViewer, plans.RoleConsumer}},
		{User: user, Cluster: w.other.ID, Roles: []plans.Role{plans.RoleAdmin}},
	}
	full := plans.ScopeProduce | plans.ScopeConsume | plans.ScopeAdmin | plans.ScopeRead
	olderKey := &plans.Key{Cluster: &plans.Cluster{ID: w.cluster.ID}, Scopes: full}
	claiming := func(c *plans.Cluster, roles ...plans.Role) Principal {
		return Principal{User: user, Cluster: c.ID, Roles: roles}
	}
	for rule, c := range map[string]struct {
		p     Principal
		class wire.Class
		ok    bool
	}{
		"a key of another cluster":                       {Principal{Key: &plans.Key{Cluster: w.other, Scopes: full}}, wire.ClassRead, false},
		"a key of the cluster in an older snapshot":      {Principal{Key: olderKey}, wire.ClassRead, true},
		"a key without scopes":                           {Principal{Key: &plans.Key{Cluster: w.cluster}}, wire.ClassRead, false},
		"any of several roles is enough":                 {Principal{User: user}, wire.ClassConsume, true},
		"roles on another cluster do not count":          {Principal{User: user}, wire.ClassProduce, false},
		"a stranger":                                     {Principal{User: uuid.New()}, wire.ClassRead, false},
		"nobody":                                         {Principal{}, wire.ClassRead, false},
		"a token for this cluster":                       {Principal{User: user, Cluster: w.cluster.ID}, wire.ClassConsume, true},
		"a token for another cluster":                    {Principal{User: user, Cluster: w.other.ID}, wire.ClassConsume, false},
		"roles in the token count":                       {claiming(w.cluster, plans.RoleProducer), wire.ClassProduce, true},
		"roles in the token replace the snapshot's":      {claiming(w.cluster, plans.RoleProducer), wire.ClassConsume, false},
		"no roles in the token are none":                 {claiming(w.cluster, []plans.Role{}...), wire.ClassRead, false},
		"roles in the token do not reach other clusters": {claiming(w.other, plans.RoleAdmin), wire.ClassRead, false},
		"a class that does not exist":                    {Principal{Key: &plans.Key{Cluster: w.cluster, Scopes: full}}, wire.Class(200), false},
	} {
		err := Allow(w.snapshot(), &c.p, w.cluster, c.class)
		if (err == nil) != c.ok || err != nil && codeOf(err) != wire.Forbidden {
			t.Errorf("%s: %v", rule, err)
		}
	}
}

func BenchmarkAllow(b *testing.B) {
	w := setup()
	user := uuid.New()
	w.contents.Grants = []plans.Grant{{User: user, Cluster: w.cluster.ID, Roles: []plans.Role{plans.RoleProducer}}}
	snap, p := w.snapshot(), &Principal{User: user}
	b.ReportAllocs()
	for b.Loop() {
		if err := Allow(snap, p, w.cluster, wire.ClassProduce); err != nil {
			b.Fatal(err)
		}
	}
}
