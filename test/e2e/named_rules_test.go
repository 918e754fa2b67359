//go:build system

package e2e

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

const loopbackIssuers = "QUEENGATE_GATEWAY_ISSUER_NETWORKS=127.0.0.0/8"

// teamProvider is an identity provider whose tokens list teams.
type teamProvider struct {
	t       *testing.T
	url     string
	private ed25519.PrivateKey
}

func newTeamProvider(t *testing.T) teamProvider {
	public, private, err := ed25519.GenerateKey(nil)
	noError(t, err)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, `{"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": %q}]}`, base64.RawURLEncoding.EncodeToString(public))
	}))
	t.Cleanup(server.Close)
	return teamProvider{t, server.URL, private}
}

// token returns a token with a subject of its own.
func (p teamProvider) token(teams ...string) string {
	claims := jwt.MapClaims{"iss": p.url, "aud": "q", "sub": uniqueSlug(), "teams": teams, "exp": time.Now().Add(time.Hour).Unix()}
	unsigned := jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims)
	unsigned.Header["kid"] = "k"
	token, err := unsigned.SignedString(p.private)
	noError(p.t, err)
	return token
}

func (p teamProvider) config(rules ...wire.ClaimRule) wire.IssuerConfig {
	return wire.IssuerConfig{Issuer: p.url, JWKSURL: p.url, Audience: "q", Rules: rules}
}

// teamRule makes a team admin. With a burst, the team can push so many messages, and then none for the rest of the test.
func teamRule(team, name string, burst float64) wire.ClaimRule {
	rule := wire.ClaimRule{Name: name, Claim: "teams", Value: team, Roles: []string{"admin"}}
	if burst > 0 {
		rule.Limits = wire.Limits{"max_msgs_per_sec": new(0.0001), "msgs_burst": &burst}
	}
	return rule
}

// ruleCluster is a cluster whose tenant has the same slug, with a provider.
type ruleCluster struct {
	*kafkaCluster
	teamProvider
	op adminClient
}

func (r ruleCluster) setRules(rules ...wire.ClaimRule) {
	r.op.want(200, "PUT /tenants/"+r.c.slug+"/issuers/corp", r.config(rules...))
	r.c.settle(r.t)
}

func (r ruleCluster) as(token, cluster string) adminClient {
	return r.op.with(key(token), host(cluster+".localhost"))
}

// push pushes n messages, and expects a status and a part of the response.
func (r ruleCluster) push(token string, n, status int, part string) adminReply {
	r.Helper()
	reply := r.as(token, r.c.slug).want(status, "POST /api/v1/push", items("t", "p", uniqueSlug(), n))
	if !strings.Contains(string(reply.body), part) {
		r.Errorf("want %q in %s", part, reply.body)
	}
	return reply
}

// wantStored compares the messages that each key or rule has pushed to a cluster.
func (r ruleCluster) wantStored(cluster, filter string, want map[string]int64) {
	r.Helper()
	got := map[string]int64{}
	report := r.op.get("/usage?group=month&by=key&op=push&cluster=" + cluster + filter)
	for _, row := range decode[wire.List[wire.UsageRow]](r.t, report.body).Items {
		got[row.Key] += row.Stored
	}
	if diff := cmp.Diff(want, got); diff != "" {
		r.Errorf("usage of %s%s (-want +got):\n%s", cluster, filter, diff)
	}
}

// awaitStored is wantStored for usage that the gateway may not have saved yet.
func (r ruleCluster) awaitStored(cluster string, want map[string]int64) {
	r.Helper()
	var total int64
	for _, n := range want {
		total += n
	}
	testkit.Eventually(r.t, testkit.Patience, "the usage to be saved", func() bool {
		stored := r.op.get("/usage?group=month&op=push&cluster=" + cluster).column("messages_stored")
		return len(stored) == 1 && stored[0] == fmt.Sprint(total)
	})
	r.wantStored(cluster, "", want)
}

func rulesHaveAByteRate(r ruleCluster) {
	rule := teamRule("a", "uploads", 0)
	rule.Limits = wire.Limits{"max_bytes_per_sec": new(0.0001), "bytes_burst": new(100.0)}
	r.setRules(rule)
	app := r.as(r.token("a"), r.c.slug)
	app.want(201, "POST /api/v1/push", pushOfSize(100))
	app.want(429, "POST /api/v1/push", pushOfSize(3)).has(`{"limit":{"name":"key_bytes"}}`)
}

func TestNamedRules(t *testing.T) {
	// Not parallel, because its subtests are: see stack.ReserveCore.
	avoidMonthEnd()
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}, Env: []string{loopbackIssuers}})
	for name, test := range map[string]func(ruleCluster){
		"validation":    ruleNamesAndLimitsAreValidated,
		"reports":       rulesHaveTheirOwnLimitsAndRows,
		"several rules": tokenMatchesSeveralRules,
		"edits":         ruleEditsKeepBalancesAndUsage,
		"same name":     equalRuleNamesStayApart,
		"redrive":       redriveIsBilledToTheRule,
		"kafka":         kafkaPaysTheRules,
		"byte rate":     rulesHaveAByteRate,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(ruleCluster{newKafkaCluster(t, s.newCluster(t, "")), newTeamProvider(t), s.asOperator(t)})
		})
	}
}

func ruleNamesAndLimitsAreValidated(r ruleCluster) {
	for fields, field := range map[string]string{
		`"limits": {"max_req_per_sec": 1}`:                                "rules[1].name",
		`"name": "First"`:                                                 "rules[1].name",
		`"name": "a\nb"`:                                                  "rules[1].name",
		`"name": "b", "limits": {"max_queues": 1}`:                        "rules[1].limits.max_queues",
		`"name": "b", "limits": {"max_req_per_sec": -1}`:                  "rules[1].limits.max_req_per_sec",
		`"name": "b", "limits": {"max_req_per_sec": 1, "req_burst": 0.5}`: "rules[1].limits.req_burst",
	} {
		const rule = `"claim": "a", "value": "b", "roles": ["viewer"]`
		body := fmt.Sprintf(`{"issuer": %q, "audience": "q", "rules": [{%s, "name": "first"}, {%[2]s, %s}]}`, r.url, rule, fields)
		r.op.want(400, "PUT /tenants/"+r.c.slug+"/issuers/corp", body).has(`{"field": %q}`, field)
	}
}

func rulesHaveTheirOwnLimitsAndRows(r ruleCluster) {
	const odd = `=a;=b "c\"`
	r.setRules(teamRule("noisy", "noisy", 3), teamRule("quiet", odd, 0), teamRule("rest", "", 0))
	r.push(r.token("noisy"), 4, 413, "the rule corp/noisy's burst")
	for range 3 {
		r.push(r.token("noisy"), 1, 201, "")
	}
	refused := r.push(r.token("noisy"), 1, 429, "the rule corp/noisy's message rate").has(`{"limit": {"name": "key_msgs"}}`)
	r.push(r.token("quiet"), 5, 201, "")
	r.push(r.token("rest"), 7, 201, "")

	r.awaitStored(r.c.slug, map[string]int64{"corp/noisy": 3, "corp/" + odd: 5, "": 7})
	r.wantStored(r.c.slug, "&key=NOISY", map[string]int64{"corp/noisy": 3})
	r.op.get("/usage?group=month&by=key&key=corp/noisy&tenant=" + r.c.slug).has(`{"items": [{"key_name": "noisy", "refusals": 2}]}`)
	lookup := "/refusals/" + refused.text("request_id")
	testkit.Eventually(r.t, testkit.Patience, "the refusal to be saved", func() bool { return r.op.do("GET "+lookup, nil).status == 200 })
	for _, view := range []struct {
		reply adminReply
		want  string
	}{
		{r.op.get(lookup), "the limits of the issuer's rule"},
		{r.op.get("/usage?by=key&format=csv&cluster=" + r.c.slug), `"corp/=a;'=b ""c\""","'=a;'=b ""c\"""`},
		{r.op.with(key(r.c.read)).get("/api/console/metrics"), `key="corp/=a;=b \"c\\\"",op="push"} 5`},
	} {
		if !strings.Contains(string(view.reply.body), view.want) {
			r.Errorf("want %s in:\n%s", view.want, view.reply.body)
		}
	}
}

func tokenMatchesSeveralRules(r ruleCluster) {
	blocked := teamRule("blocked", "blocked", 0)
	blocked.Limits = wire.Limits{"max_req_per_sec": new(0.0)}
	r.setRules(teamRule("free", "", 0), teamRule("open", "open", 0), teamRule("wide", "wide", 5), teamRule("tight", "tight", 2), blocked,
		teamRule("many", "a", 9), teamRule("many", "b", 9), teamRule("many", "c", 9), teamRule("many", "d", 9))
	all := r.token("tight", "wide", "open", "free")
	r.push(all, 2, 201, "")
	r.push(all, 1, 429, "corp/tight")
	r.push(r.token("wide", "blocked"), 1, 403, "the rule corp/blocked is allowed no requests")
	r.push(r.token("wide", "free"), 3, 201, "")
	r.push(r.token("wide"), 1, 429, "corp/wide")
	r.push(r.token("many"), 1, 201, "")
	r.push(r.token("many", "wide"), 1, 403, "more than 4 rules with limits")
	r.awaitStored(r.c.slug, map[string]int64{"corp/open": 2, "corp/wide": 3, "corp/a": 1})
}

// The gateway has cached the token when the rules change.
func ruleEditsKeepBalancesAndUsage(r ruleCluster) {
	token, other := r.token("a"), teamRule("b", "other", 9)
	r.setRules(teamRule("a", "old", 2), other)
	r.push(token, 2, 201, "")
	r.setRules(other, teamRule("a", "old", 3))
	r.push(token, 1, 429, "(burst 3)")
	r.setRules(teamRule("a", "new", 1))
	r.push(token, 1, 201, "")
	r.push(token, 1, 429, "corp/new")

	faster := teamRule("a", "new", 1)
	faster.Limits["max_msgs_per_sec"] = new(1e6)
	r.setRules(faster)
	r.push(token, 1, 201, "") // the new rate has counted since the edit, not since this request
	r.setRules(teamRule("a", "new", 0))
	r.push(token, 4, 201, "")

	r.op.want(200, "DELETE /tenants/"+r.c.slug+"/issuers/corp", nil)
	r.c.exec(r.t, "SELECT queengate.prune_usage()")
	r.awaitStored(r.c.slug, map[string]int64{"corp/old": 2, "corp/new": 6})
	r.setRules(teamRule("a", "old", 0))
	r.push(token, 1, 201, "")
	r.awaitStored(r.c.slug, map[string]int64{"corp/old": 3, "corp/new": 6})

	const ofTenant = "tenant_id = (SELECT id FROM queengate.tenants WHERE slug = $1)"
	r.c.exec(r.t, "UPDATE queengate.rule_names SET retired_at = retired_at - interval '8 years' WHERE "+ofTenant, r.c.slug)
	r.c.exec(r.t, "SELECT queengate.prune_usage()")
	r.op.want(404, "GET /usage?key=new&cluster="+r.c.slug, nil)
	r.wantStored(r.c.slug, "&key=old", map[string]int64{"corp/old": 3})
}

func equalRuleNamesStayApart(r ruleCluster) {
	staging, partner, neighbour := r.c.slug+"-staging", newTeamProvider(r.t), r.c.newCluster(r.t, "")
	r.op.want(201, "POST /clusters", m{"tenant": r.c.slug, "slug": staging, "plan": "pro"})
	rule, elsewhere := teamRule("a", "app", 4), teamRule("a", "elsewhere", 1)
	elsewhere.Clusters = []string{"another-cluster"}
	r.op.want(200, "PUT /tenants/"+r.c.slug+"/issuers/partner", partner.config(rule))
	r.op.want(200, "PUT /tenants/"+neighbour.slug+"/issuers/corp", r.config(rule, teamRule("b", "secret", 0)))
	r.setRules(elsewhere, rule)
	for _, client := range []adminClient{
		r.as(r.token("a"), r.c.slug), r.as(r.token("a"), staging), r.as(partner.token("a"), r.c.slug), r.as(r.token("a"), neighbour.slug),
	} {
		client.want(201, "POST /api/v1/push", items("t", "p", uniqueSlug(), 4))
		client.pushOne(429)
	}
	r.awaitStored(r.c.slug, map[string]int64{"corp/app": 4, "partner/app": 4})
	r.awaitStored(staging, map[string]int64{"corp/app": 4})
	r.awaitStored(neighbour.slug, map[string]int64{"corp/app": 4})
	_, member := r.op.newMember(r.c.slug, "admin")
	member.want(404, "GET /api/console/usage?key=secret", nil)
}

func redriveIsBilledToTheRule(r ruleCluster) {
	r.setRules(teamRule("a", "support", 0))
	r.c.push(r.t, items("q", "p", "a", 1))
	r.c.ack(r.t, []m{ackOf(r.c.pop(r.t, "q", "batch=1&wait=true").Messages[0], "dlq")}, nil)
	support := r.as(r.token("a"), r.c.slug)
	id := support.want(202, "POST /api/v1/dlq/redrive", m{"queue": "q"}).text("id")
	testkit.Eventually(r.t, time.Minute, "the redrive to be billed", func() bool {
		support.get("/api/v1/dlq/redrive/" + id)
		stored := r.op.get("/usage?group=month&op=replay&key=support&cluster=" + r.c.slug).column("messages_stored")
		return len(stored) == 1 && stored[0] == "1"
	})
}

func kafkaPaysTheRules(r ruleCluster) {
	r.create("t", 1)
	r.setRules(teamRule("a", "stream", 100), teamRule("b", "shared", 6))
	conn := r.connectTo(r.c.slug, r.token("a", "b"))
	produce := func(records int, want error) {
		r.Helper()
		resp := kafkaCall[*kmsg.ProduceResponse](conn, produceRequest(1, 20_000, rawBatch(-1, 0, records, "1")))
		r.wantCode("produce", resp.Topics[0].Partitions[0].ErrorCode, want)
	}
	produce(3, nil)
	r.push(r.token("b"), 3, 201, "")
	r.push(r.token("b"), 1, 429, "corp/shared")

	blocked := teamRule("b", "shared", 0)
	blocked.Limits = wire.Limits{"max_msgs_per_sec": new(0.0)}
	r.setRules(teamRule("a", "stream", 100), blocked)
	produce(1, kerr.PolicyViolation)
	r.awaitStored(r.c.slug, map[string]int64{"corp/stream": 3, "corp/shared": 3})
}

// ruleFleet is gateways with Redis, whose cluster orders accepts the tokens of a provider.
type ruleFleet struct {
	*stack.Stack
	teamProvider
	system *system
	api    *control.Client // of the last gateway
}

func startRuleFleet(t *testing.T, s *stack.Stack) ruleFleet {
	db, err := pgxpool.New(t.Context(), s.DSN)
	noError(t, err)
	t.Cleanup(db.Close)
	f := ruleFleet{Stack: s, teamProvider: newTeamProvider(t), system: &system{db: db}}
	operatorKey := "qa_" + uniqueSlug() + "-rules-0123456789abcdef0123456789"
	f.system.exec(t, "SELECT queengate.issue_operator_key('rules', sha256($1), 'rules000', '{tenants,clusters,cells,usage}')",
		[]byte(operatorKey))
	s.Start(t)
	f.api, err = control.New(control.Options{URL: "http://" + s.Gateways[len(s.Gateways)-1].Addr, Key: operatorKey})
	noError(t, err)
	return f
}

// setRules returns when every gateway knows a key that was created after the rules.
func (f ruleFleet) setRules(rules ...wire.ClaimRule) {
	_, err := f.api.PutIssuer(f.t.Context(), "acme", "corp", f.config(rules...), "")
	noError(f.t, err)
	probe := f.system.newKey(f.t, f.Cells[0].ClusterID, []string{"read"})
	for _, g := range f.Gateways {
		testkit.Eventually(f.t, testkit.Patience, "the gateway to have the rules", func() bool {
			return plainRequest(f.t, "GET", "http://"+g.Addr+"/api/v1/resources/queues", "Bearer "+probe, "").status == 200
		})
	}
}

func (f ruleFleet) push(gateway int, token string) reply {
	client := jsonClient("http://"+f.Gateways[gateway].Addr, http.DefaultClient, token, host("orders.localhost"))
	r, err := client.Try(f.t.Context(), "POST", "/api/v1/push", items("q", "p", uniqueSlug(), 1))
	if err != nil {
		f.t.Error(err)
	}
	return reply{r.Status, r.Header, r.Body}
}

func (f ruleFleet) awaitStored(rule string, want int64) {
	testkit.Eventually(f.t, time.Minute, fmt.Sprintf("the usage of %s to be %d", rule, want), func() bool {
		rows, err := control.Collect(f.api.Usage(f.t.Context(), control.Filter{"group": "month", "op": "push", "by": "key", "key": rule}))
		noError(f.t, err)
		return len(rows) == 1 && rows[0].Stored == want
	})
}

func TestGatewaysShareTheLimitOfARule(t *testing.T) {
	t.Parallel()
	f := startRuleFleet(t, stack.New(t, stack.Options{Gateways: 2, Redis: true, Env: []string{loopbackIssuers}}))
	f.setRules(teamRule("a", "checkout", 25), teamRule("b", "company", 1000))
	var (
		clients  sync.WaitGroup
		admitted atomic.Int64
	)
	for n := range 8 {
		token := f.token([]string{"a", "b"}[:1+n/4]...)
		clients.Go(func() {
			for range 6 {
				if f.push(n%2, token).status == 201 {
					admitted.Add(1)
				}
			}
		})
	}
	clients.Wait()
	if admitted.Load() != 25 {
		t.Errorf("the gateways admitted %d of 48 messages, want 25", admitted.Load())
	}
	f.awaitStored("checkout", 25)
}
