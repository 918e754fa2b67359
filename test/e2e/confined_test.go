//go:build system

package e2e

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

// usersRule returns a rule that confines the subjects user-*, with changes. A nil value removes a field.
func usersRule(changes m) m {
	rule := m{
		"name": "users", "claim": "sub", "prefix": "user-", "scopes": []string{"produce", "consume"},
		"only": m{"produce": []string{"commands"}, "consume": []string{"events"}}, "partition_claim": "sub", "group": "web",
	}
	maps.Copy(rule, changes)
	maps.DeleteFunc(rule, func(_ string, value any) bool { return value == nil })
	return rule
}

func (w *issuerTenant) asUser(name string) adminClient { return w.as(w.key, m{"sub": name}) }

func (w *issuerTenant) asBackend() adminClient { return w.op.with(key(w.cluster.full)) }

// TestConfinedTokens uses real brokers. The packages proxy and broker each test their own checks in detail.
func TestConfinedTokens(t *testing.T) {
	// Not parallel, because its subtests are: see stack.ReserveCore.
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}, Env: []string{localIssuers}})
	for name, test := range map[string]func(*issuerTenant){
		"validation":  confinedRulesAreChecked,
		"warnings":    overlappingRulesGetAWarning,
		"old client":  confinementIsNotDroppedByAccident,
		"storage":     storageRefusalHidesTheUsage,
		"every route": confinedTokenOnEveryRoute,
		"group":       confinedUsersShareAGroup,
		"size":        confinementFitsACellToken,
		"limits":      confinedUsersShareTheLimitsOfTheirRule,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newIssuerTenant(t, s))
		})
	}
}

func confinedRulesAreChecked(w *issuerTenant) {
	for _, c := range []struct {
		changes m
		field   string
	}{
		{m{"only": nil}, "rules[0].partition_claim"},
		{m{"only": m{"consume": []string{"events"}, "kv": []string{"a"}}}, "rules[0].partition_claim"},
		{m{"scopes": []string{"consume", "read"}}, "rules[0].partition_claim"},
		{m{"roles": []string{"viewer"}}, "rules[0].partition_claim"},
		{m{"roles": []string{"admin"}}, "rules[0].partition_claim"},
		{m{"partition_claim": nil}, "rules[0].group"},
		{m{"group": ".."}, "rules[0].group"},
		{m{"group": strings.Repeat("g", 513)}, "rules[0].group"},
		{m{"partition_claim": ""}, "rules[0].partition_claim"},
		{m{"partition_claim": []string{}}, "rules[0].partition_claim"},
		{m{"partition_claim": false}, "rules[0].partition_claim"},
		{m{"scopes": nil}, "rules[0].roles"},
	} {
		w.op.want(400, "PUT "+w.path(), w.settings(m{"rules": []m{usersRule(c.changes)}})).has(`{"field": %q}`, c.field)
	}
	nested := usersRule(m{"partition_claim": []string{"org", "id"}, "scopes": nil, "roles": []string{"producer", "consumer"}})
	w.put(m{"rules": []m{nested}}).warnsOf("")
	w.op.get(w.path()).has(`{"rules": [{"partition_claim": ["org", "id"], "group": "web", "roles": ["producer", "consumer"]}]}`)
	member := w.as(w.key, m{"sub": "user-ann", "org": m{"id": "acme"}})
	member.want(204, "GET /api/v1/pop/queue/events/partition/acme", nil)
	member.want(403, "GET /api/v1/pop/queue/events/partition/user-ann", nil)
	w.asUser("user-ann").want(403, "GET /api/v1/pop/queue/events/partition/acme", nil).has(`{"reason": "no_rule"}`)
}

func overlappingRulesGetAWarning(w *issuerTenant) {
	const overlap = "rules[0]: a token that also matches rules[1] gets those rights too"
	for _, c := range []struct {
		other   m
		warning string
	}{
		{m{"claim": "groups", "value": "staff", "roles": []string{"viewer"}}, overlap},
		{m{"claim": []string{"sub"}, "value": "user-root", "roles": []string{"admin"}}, overlap},
		{m{"claim": "sub", "prefix": "u", "roles": []string{"viewer"}}, overlap},
		{usersRule(m{"name": nil, "partition_claim": "org"}), overlap},
		{usersRule(m{"name": nil, "prefix": "x", "partition_claim": "org.id"}), `["org", "id"]`},
		{m{"claim": "sub", "value": "backend", "roles": []string{"admin"}}, ""},
		{m{"claim": "groups", "value": "staff", "when": []m{{"claim": "sub", "prefix": "staff-"}}, "roles": []string{"viewer"}}, ""},
		{usersRule(m{"name": nil, "partition_claim": []string{"sub"}}), ""},
	} {
		w.op.want(200, "PUT "+w.path(), w.settings(m{"rules": []m{usersRule(nil), c.other}})).warnsOf(c.warning)
	}
	second := uniqueSlug()
	w.op.want(201, "POST /clusters", m{"tenant": w.cluster.slug, "slug": second, "plan": "free"})
	apart := []m{usersRule(m{"clusters": []string{w.cluster.slug}}), {"claim": "a", "value": "b", "roles": []string{"admin"}}}
	apart[1]["clusters"] = []string{second}
	w.op.want(200, "PUT "+w.path(), w.settings(m{"rules": apart})).warnsOf("")
}

// confinedTokenOnEveryRoute aims every route at another user's live lease, with a rule that covers all queues.
func confinedTokenOnEveryRoute(w *issuerTenant) {
	t, c := w.t, w.cluster
	all := m{"produce": []string{"*"}, "consume": []string{"*"}}
	w.put(m{"rules": []m{usersRule(m{"only": all, "scopes": nil, "roles": []string{"producer", "consumer"}})}})
	c.push(t, items("events", "user-bob", "secret", 2))
	ann, bob := w.asUser("user-ann"), w.asUser("user-bob")
	leased := c.pop(t, "events/partition/user-bob", "wait=true&batch=1", bob.opts...).Messages[0]

	requests := map[wire.Op]struct {
		body   any
		status int
	}{
		wire.OpPush:            {items("events", "user-bob", "secret", 1), 403},
		wire.OpAck:             {ackOf(leased, "dlq"), 200},
		wire.OpAckBatch:        {m{"acknowledgments": []m{ackOf(leased, "completed")}}, 200},
		wire.OpExtend:          {nil, 200},
		wire.OpReleaseLostPops: {m{"queue": "events", "popIds": []string{leased.LeaseID}}, 200},
	}
	refusedByID := regexp.MustCompile(`"success":false|"released":0`)
	names := strings.NewReplacer(":queue", "events", ":partition", "user-bob", ":lease", leased.LeaseID)
	for _, route := range wire.Routes {
		if route.Class == wire.ClassBlocked || route.Access == wire.AccessPublic {
			continue
		}
		path := regexp.MustCompile(`:\w+`).ReplaceAllString(names.Replace(route.Pattern), leased.PartitionID)
		if route.Op == wire.OpEphemeralPop {
			path += "?queue=events"
		}
		request, listed := requests[route.Op]
		if !listed {
			request.status = 403
		}
		r := ann.do(route.Method+" "+path, request.body)
		if r.status != request.status || r.status == 200 && !refusedByID.Match(r.body) {
			t.Errorf("%s: got %d %s, want %d without effect", route.Name(), r.status, r.body, request.status)
		}
	}
	for _, path := range []string{"limits", "metrics"} {
		ann.want(403, "GET /api/console/"+path, nil)
	}
	k := newKafkaCluster(t, c)
	login := oauth.Auth{Token: w.token(w.key, m{"sub": "user-ann"}), Extensions: map[string]string{"cluster": c.slug}}
	k.wantErr("a Kafka login", k.dialWith(kgo.SASL(login.AsMechanism())).Ping(k.ctx), kerr.SaslAuthenticationFailed)
	ann.want(403, "POST /api/v1/push", items("missing", "user-ann", "a", 1))

	w.asBackend().want(404, "GET /api/v1/resources/queues/missing", nil)
	next := "POST /api/v1/ack?next=true&queue=events&partition=user-bob"
	bob.want(200, next, ackOf(leased, "completed")).has(`{"result": [{"success": true, "noop": false}], "messages": [{"offset": 1}]}`)
}

// A broker would answer an oversized token with 401, and the gateway would then avoid that broker for all tenants.
func confinementFitsACellToken(w *issuerTenant) {
	rule := func(queues int) m {
		return usersRule(m{"name": nil, "only": m{"consume": slices.Repeat([]string{strings.Repeat("q", 128)}, queues)}})
	}
	user := w.as(w.key, m{"sub": "user-" + strings.Repeat("<", 500), "user": "ann"}) // JSON escapes each of these in six bytes
	for queues, status := range map[int]int{29: 200, 32: 403} {
		rules := []m{rule(32), rule(queues)}
		rules[0]["partition_claim"], rules[1]["partition_claim"] = "user", "user"
		w.put(m{"rules": rules})
		user.want(status, "POST /api/v1/lease/l/extend", nil)
	}
}

func confinedUsersShareAGroup(w *issuerTenant) {
	t, c := w.t, w.cluster
	w.put(m{"rules": []m{usersRule(nil)}})
	c.push(t, items("events", "user-ann", "a", 2))
	c.push(t, items("events", "user-bob", "b", 2))
	for user, query := range map[string]string{
		"user-ann": "consumerGroup=web&subscriptionMode=new&conflation=true", "user-bob": "consumerGroup=web&subscriptionFrom=now",
	} {
		caller := w.asUser(user)
		got := c.pop(t, "events/partition/"+user, "wait=true&"+query, caller.opts...).Messages
		if len(got) != 2 || got[0].Partition != user {
			t.Fatalf("%s got %+v", user, got)
		}
		caller.want(200, "POST /api/v1/ack", ackOf(got[1], "completed")).has(`[{"success": true}]`)
	}
	backend := w.asBackend()
	backend.get("/api/v1/resources/queues/events/depth?group=web").has(`{"pending": 0}`)
	if got := c.pop(t, "events", "wait=true&partitions=2").Messages; len(got) != 4 {
		t.Errorf("the backend, which has no group, got %d of 4 messages", len(got))
	}
}

func confinementIsNotDroppedByAccident(w *issuerTenant) {
	opened := usersRule(m{"partition_claim": nil, "group": nil})
	backend := usersRule(m{"name": "backend", "prefix": "service-", "partition_claim": nil, "group": nil})
	w.put(m{"rules": []m{usersRule(nil), backend}})
	for _, rules := range [][]m{{opened, backend}, {opened}} {
		w.op.want(409, "PUT "+w.path(), w.settings(m{"rules": rules})).has(`{"field": "rules"}`)
	}
	w.asUser("user-ann").want(403, "GET /api/v1/pop/queue/events/partition/user-bob", nil)

	w.put(m{"rules": []m{usersRule(m{"group": "other"}), backend}})
	w.put(m{"rules": []m{backend}})
	w.put(m{"rules": []m{opened, backend}})
	w.asUser("user-ann").want(204, "GET /api/v1/pop/queue/events/partition/user-bob", nil)
}

func storageRefusalHidesTheUsage(w *issuerTenant) {
	w.put(m{"rules": []m{usersRule(nil)}})
	w.cluster.override(w.t, `{"max_retained_bytes": 1000}`)
	w.cluster.settle(w.t)
	w.cluster.push(w.t, items("commands", "user-bob", "b", 1))
	large := m{"items": []m{{"queue": "commands", "payload": strings.Repeat("x", 2000)}}}
	const want = `{"error": "the cluster has no storage left for this request", "limit": {"name": "storage", "limit": 1000, "used": 1000}}`
	w.asUser("user-ann").want(403, "POST /api/v1/push", large).has(want)
}

func confinedUsersShareTheLimitsOfTheirRule(w *issuerTenant) {
	w.put(m{"rules": []m{usersRule(m{"limits": m{"max_msgs_per_sec": 0.001, "msgs_burst": 2}})}})
	w.cluster.override(w.t, `{"max_queues": 1, "max_partitions_per_queue": 2}`)
	w.cluster.settle(w.t)
	w.asBackend().want(200, "POST /api/v1/configure", m{"queue": "commands"})
	command := m{"items": []m{{"queue": "commands", "payload": 1}}}
	w.asUser("user-ann").want(201, "POST /api/v1/push", command)
	w.asUser("user-bob").want(201, "POST /api/v1/push", command)
	w.asUser("user-ann").want(429, "POST /api/v1/push", command).has(`{"limit": {"name": "key_msgs"}}`)

	w.put(m{"rules": []m{usersRule(nil)}})
	w.asUser("user-ann").want(201, "POST /api/v1/push", command)
	w.asUser("user-eve").want(403, "POST /api/v1/push", command).has(`{"limit": {"name": "partitions"}}`)
}
