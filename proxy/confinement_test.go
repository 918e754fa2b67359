package proxy

import (
	"crypto/ed25519"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// userRule confines a token to the partition in its claim "user".
func userRule() plans.ClaimRule {
	return plans.ClaimRule{
		Claim: []string{"job"}, Value: "orders", Roles: []plans.Role{plans.RoleProducer, plans.RoleConsumer},
		Only: &wire.Restriction{Produce: []string{"out"}, Consume: []string{"in.*"}}, PartitionClaim: []string{"user"}, Group: "web",
	}
}

// setupConfined returns a world whose requests have the token of the user ann.
func setupConfined(t *testing.T, broker fasthttp.RequestHandler, rules ...plans.ClaimRule) (*world, *provider) {
	w, p := setupIssuer(t, options{broker: broker})
	w.enableFeatures()
	w.key = p.userToken("ann")
	w.setRules(rules...)
	return w, p
}

func (w *world) setRules(rules ...plans.ClaimRule) {
	issuer := *w.contents.Issuers[0]
	issuer.Rules = rules
	w.contents.Issuers = []*plans.Issuer{&issuer}
	w.publish()
}

// renewCluster gives the cluster a new id, because one with many refused bodies is throttled.
func (w *world) renewCluster() {
	cluster := *w.cluster
	cluster.ID, w.contents.Clusters, w.contents.Keys = uuid.New(), []*plans.Cluster{&cluster}, nil
	w.publish()
}

func (p *provider) userToken(user any) string {
	claims := jwt.MapClaims{"iss": p.URL, "aud": "queengate", "sub": "s", "job": "orders", "exp": time.Now().Add(time.Hour).Unix()}
	if user != nil {
		claims["user"] = user
	}
	t := jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims)
	t.Header["kid"] = "k"
	text, err := t.SignedString(p.private)
	if err != nil {
		p.t.Fatal(err)
	}
	return text
}

func (w *world) confinementOf(request seen) wire.Confinement {
	w.t.Helper()
	key := w.gateway.cfg.CellKey.Public().(ed25519.PublicKey)
	token := strings.TrimPrefix(request.header("Authorization"), "Bearer ")
	claims, err := wire.VerifyCell(map[string]ed25519.PublicKey{wire.KeyID(key): key}, w.cluster.Cell, token, time.Now())
	if err != nil {
		w.t.Fatal(err)
	}
	return claims.Confinement
}

const (
	leasedAck = `{"transactionId":"t","partitionId":"p","leaseId":"l"}`
	ackBatch  = `{"acknowledgments":[` + leasedAck + `]}`
	popIDs    = `"popIds":["3f1c9a52-7b0e-4d68-9c41-e25a80d7b6f3"]}`
)

// confinedRequests has what the token of ann may and may not send under userRule. Every other route must refuse it.
var confinedRequests = map[wire.Op]struct{ allowed, forbidden []string }{
	wire.OpPush: {
		[]string{`/api/v1/push {"items":[{"queue":"out","partition":"ann","payload":1},{"queue":"out","payload":1}]}`},
		[]string{
			`/api/v1/push {"items":[{"queue":"out","payload":1},{"queue":"out","partition":"bob","payload":1}]}`,
			`/api/v1/push {"items":[{"Partition":"bob","queue":"out","payload":1}]}`,
			`/api/v1/push {"items":[{"queue":"out","partition":"Default","payload":1}]}`,
			`/api/v1/push {"items":[{"queue":"out","partition":"Ann","payload":1}]}`,
			`/api/v1/push {"items":[{"queue":"in.a","partition":"ann","payload":1}]}`,
		},
	},
	wire.OpPop: {nil, []string{`/api/v1/pop/queue/in.a`, `/api/v1/pop/queue/in.a?partition=ann&consumerGroup=web`}},
	wire.OpPopPartition: {
		[]string{`/api/v1/pop/queue/in.a/partition/ann`, `/api/v1/pop/queue/in.b/partition/ann?consumerGroup=web&wait=true`},
		[]string{
			`/api/v1/pop/queue/in.a/partition/bob`, `/api/v1/pop/queue/in.a/partition/Default`, `/api/v1/pop/queue/out/partition/ann`,
			`/api/v1/pop/queue/in.a/partition/ann?consumerGroup=backend`,
		},
	},
	wire.OpAck: {
		[]string{`/api/v1/ack ` + leasedAck, `/api/v1/ack?next=true&queue=in.a&partition=ann ` + leasedAck},
		[]string{
			`/api/v1/ack {"transactionId":"t","partitionId":"p"}`,
			`/api/v1/ack {"transactionId":"t","partitionId":"p","leaseId":"l","consumerGroup":"backend"}`,
			`/api/v1/ack?next=true&queue=in.a&partition=bob ` + leasedAck,
			`/api/v1/ack?next=true&queue=in.a ` + leasedAck,
			`/api/v1/ack?next=true&namespace=in ` + leasedAck,
			`/api/v1/ack?next=true&queue=in.a&partition=ann&consumerGroup=backend ` + leasedAck,
		},
	},
	wire.OpAckBatch: {
		[]string{`/api/v1/ack/batch {"consumerGroup":"web","acknowledgments":[` + leasedAck + `]}`},
		[]string{
			`/api/v1/ack/batch {"acknowledgments":[` + leasedAck + `,{"transactionId":"t","partitionId":"p"}]}`,
			`/api/v1/ack/batch {"consumerGroup":"backend","acknowledgments":[` + leasedAck + `]}`,
			`/api/v1/ack/batch?next=true&queue=out&partition=ann ` + ackBatch,
		},
	},
	wire.OpExtend: {[]string{`/api/v1/lease/l/extend`}, nil},
	wire.OpReleaseLostPops: {
		[]string{`/api/v1/lost-pops/release {"queue":"in.a",` + popIDs},
		[]string{
			`/api/v1/lost-pops/release {"queue":"out",` + popIDs,
			`/api/v1/lost-pops/release {"namespace":"in",` + popIDs,
			`/api/v1/lost-pops/release {"queue":"in.a","consumerGroup":"backend",` + popIDs,
		},
	},
}

func TestConfinedTokenOnEveryRoute(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, _ := setupConfined(t, respondOK)
	everything := userRule()
	everything.Only = &wire.Restriction{Produce: []string{"*"}, Consume: []string{"*"}, KV: []string{"*"}}
	parameter, placeholder := regexp.MustCompile(`:\w+`), regexp.MustCompile(`\{[A-Z]\}`)
	for i := range wire.Routes {
		route := &wire.Routes[i]
		if route.Class == wire.ClassBlocked || isPublic(route) {
			continue
		}
		w.renewCluster()
		requests, listed := confinedRequests[route.Op]
		if listed != route.Confinable() {
			t.Fatalf("%s: confinedRequests must have exactly the confinable routes", route.Name())
		}
		if !listed {
			w.setRules(everything)
			valid := namedRequests[route.Op] // a malformed query would get 400 before the token is checked
			if valid == nil {
				valid = []string{parameter.ReplaceAllString(route.Pattern, uuid.NewString())}
			}
			for _, text := range valid {
				w.wantForbidden(route.Method, placeholder.ReplaceAllString(text, "ann"))
			}
			continue
		}
		w.setRules(userRule())
		want := wire.Confinement{{Queues: []string{"in.*"}, Partition: "ann", Group: "web"}}
		if route.Op == wire.OpPush {
			want[0].Queues = []string{"out"}
		}
		for _, text := range requests.allowed {
			if d := cmp.Diff(want, w.confinementOf(w.wantForwarded(route.Method, text))); d != "" {
				t.Errorf("%s: the broker's token: %s", text, d)
			}
		}
		for _, text := range requests.forbidden {
			w.wantForbidden(route.Method, text)
		}
	}
}

func TestPartitionClaimMustBeOneValidName(t *testing.T) {
	t.Parallel()
	w, p := setupConfined(t, respondOK, userRule())
	const push = `/api/v1/push {"items":[{"queue":"out","payload":1}]}`
	longest := strings.Repeat("a", wire.MaxNameBytes)
	for _, user := range []any{nil, "", "Default", ".", "..", "a\n", "a\uFFFD", longest + "a", 7, true, []string{"ann"}, map[string]int{}} {
		w.key = p.userToken(user)
		if r := w.ask(w.request("POST", push)); r.StatusCode != 403 || !strings.Contains(r.body, "partition_claim") {
			t.Errorf("%#v: got %d %s", user, r.StatusCode, r.body)
		}
	}
	for _, user := range []string{"auth0|17", "a/b c", "ann@example.com", "default", "*", "Zoë", longest} { // all with the same sub
		w.key = p.userToken(user)
		if got := w.confinementOf(w.wantForwarded("POST", push)); got[0].Partition != user {
			t.Errorf("%q is confined to %v", user, got)
		}
	}
}

func TestConfinedPopCannotSetUpItsGroup(t *testing.T) {
	t.Parallel()
	w, _ := setupConfined(t, respondOK, userRule())
	for _, options := range []string{"subscriptionMode=new", "subscriptionFrom=now", "conflation=true"} {
		for request, method := range map[string]string{
			"/api/v1/pop/queue/in.a/partition/ann?consumerGroup=web&" + options:                             "GET",
			"/api/v1/ack?next=true&queue=in.a&partition=ann&consumerGroup=web&" + options + " " + leasedAck: "POST",
		} {
			warning := w.ask(w.request(method, request)).Header.Get(wire.HeaderWarning)
			target := await(t, w.broker.seen).target
			if !strings.HasSuffix(target, "consumerGroup=web&subscriptionMode=all") || !strings.Contains(warning, "are ignored") {
				t.Errorf("%s: the broker got %s, and the client the warning %q", request, target, warning)
			}
		}
	}
	withoutGroup := userRule()
	withoutGroup.Group = ""
	w.setRules(withoutGroup)
	w.wantForbidden("GET", "/api/v1/pop/queue/in.a/partition/ann?consumerGroup=web")
	if target := w.wantForwarded("GET", "/api/v1/pop/queue/in.a/partition/ann").target; strings.Contains(target, "consumerGroup") {
		t.Errorf("the broker got %s", target)
	}
}

func TestOtherRulesAddToAConfinedOne(t *testing.T) {
	t.Parallel()
	shared, bySubject, elsewhere, unrestricted := userRule(), userRule(), userRule(), userRule()
	shared.PartitionClaim, shared.Only = nil, &wire.Restriction{Produce: []string{"logs"}, Consume: []string{"news"}}
	bySubject.PartitionClaim, bySubject.Only = []string{"sub"}, &wire.Restriction{Consume: []string{"team"}}
	elsewhere.Only, elsewhere.Clusters = &wire.Restriction{Consume: []string{"secret"}}, []string{"another-cluster"}
	unrestricted.PartitionClaim, unrestricted.Only = nil, nil
	w, _ := setupConfined(t, respondOK, userRule(), shared, bySubject, elsewhere)

	const toLogs = `{"queue":"logs","partition":"bob","payload":1}`
	for items, target := range map[string]string{
		toLogs: "/api/v1/push", toLogs + `,{"queue":"out","payload":1}`: "/api/v1/push?spool=false",
	} {
		if got := w.wantForwarded("POST", `/api/v1/push {"items":[`+items+`]}`).target; got != target {
			t.Errorf("%s: the broker got %s, want %s", items, got, target)
		}
	}
	if got := w.wantForwarded("GET", "/api/v1/pop/queue/news?consumerGroup=g&subscriptionMode=new").target; !strings.HasSuffix(got, "=new") {
		t.Errorf("the broker got %s", got)
	}
	w.wantForwarded("GET", "/api/v1/pop/queue/team/partition/s")
	w.wantForwarded("GET", "/api/v1/resources/queues/news/depth")
	for _, path := range []string{"team/partition/ann", "in.a/partition/s", "in.a", "secret/partition/ann"} {
		w.wantForbidden("GET", "/api/v1/pop/queue/"+path)
	}
	w.wantForbidden("GET", "/api/v1/resources/queues/in.a/depth")
	w.wantForbidden("POST", `/api/v1/transaction {"operations":[{"type":"push","queue":"out"}]}`)

	w.setRules(userRule(), unrestricted)
	w.wantForwarded("POST", `/api/v1/push {"items":[{"queue":"out","partition":"bob","payload":1}]}`)
	if got := w.confinementOf(w.wantForwarded("POST", `/api/v1/ack {"transactionId":"t","partitionId":"p"}`)); got != nil {
		t.Errorf("an unrestricted consumer is confined to %v", got)
	}
}

func TestEditingAConfinedRuleEndsOnlyForbiddenPolls(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	defer close(release)
	open := userRule()
	open.PartitionClaim = nil
	w, _ := setupConfined(t, func(ctx *fasthttp.RequestCtx) {
		<-release
		ctx.SetStatusCode(204)
	}, open)
	wait := func(path string) *wireConn {
		c := w.dial()
		c.send(w.request("GET", "/api/v1/pop/queue/"+path+"?wait=true"))
		await(t, w.broker.seen)
		return c
	}
	wantEnded := func(polls map[string]*wireConn) {
		t.Helper()
		for _, name := range slices.Sorted(maps.Keys(polls)) {
			if r := polls[name].read(); r.StatusCode != 403 {
				t.Fatalf("%s: got %d %s, want 403", name, r.StatusCode, r.body)
			}
		}
	}
	polls := map[string]*wireConn{"another partition": wait("in.a/partition/bob"), "another group": wait("in.a/partition/ann")}
	w.setRules(userRule())
	wantEnded(polls)

	kept, dropped, edited := wait("in.a/partition/ann"), wait("in.b/partition/ann"), userRule()
	edited.Only.Consume = []string{"in.a", "more"}
	w.setRules(edited)
	wantEnded(map[string]*wireConn{"a removed queue": dropped})
	if n := w.slots(); n != 1 {
		t.Errorf("%v polls are waiting, want 1", n)
	}
	w.setRules()
	wantEnded(map[string]*wireConn{"a removed rule": kept})
}

func TestConfiningARuleEndsADelayedPush(t *testing.T) {
	t.Parallel()
	open := userRule()
	open.PartitionClaim = nil
	w, _ := setupConfined(t, respondOK, open)
	cluster := *w.cluster
	cluster.Limits.MessagesPerSecond, cluster.Limits.MessagesBurst, cluster.Limits.MaxDelayMillis = new(0.05), new(1.0), new(int64(25_000))
	w.contents.Clusters, w.contents.Keys = []*plans.Cluster{&cluster}, nil
	w.publish()
	const push = `/api/v1/push {"items":[{"queue":"out","partition":"bob","payload":1}]}`
	w.wantForwarded("POST", push)
	c := w.dial()
	c.send(w.request("POST", push))
	testkit.Eventually(t, testkit.Patience, "the push to wait", func() bool { return w.gateway.parked.Len() == 1 })
	w.setRules(userRule())
	if r := c.read(); r.StatusCode != 401 || len(w.broker.seen) > 0 {
		t.Fatalf("got %d %s, and the broker got %d requests; want 401 and none", r.StatusCode, r.body, len(w.broker.seen))
	}
}
