package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/queengate/queengate/internal/poison"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

// The tenants use the same names for their queues and keys, and all scenarios run at once. Gateway and broker run in this
// process, so they share their pools and get the test's race detector and mutants.
func TestTenantsSeeOnlyTheirOwnBytes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	part(t, nil, "up", "--data", dir, "--postgres", pgtest.DSN(t, migrations.Broker, migrations.Gateway),
		"--http", freeAddr(t), "--https", "off", "--broker", freeAddr(t), "--kafka", freeAddr(t))
	base := taggedClient{T: t, echoed: new(sync.Map), transport: &http.Transport{MaxIdleConnsPerHost: 256}}
	defer base.transport.CloseIdleConnections()
	testkit.Eventually(t, testkit.Patience, "the credentials", func() bool {
		base.server, _ = readCredentialsFile(filepath.Join(dir, credentialsFile))
		return base.server != nil && base.server.KafkaAddr != ""
	})
	base.operator().call("POST /api/admin/v1/plans", `{"code":"all","name":"All",
		"features":{"kv":true,"timers":true,"ephemeral":true,"streams":true,"traces":true}}`)
	var tenants []taggedClient
	for _, tag := range []string{"tag-x", "tag-y", "tag-z"} {
		c := base
		c.tag = tag
		c.key = c.field("api_key", c.operator().call("POST /api/admin/v1/bootstrap",
			`{"tenant_slug":"$tag","plan":"all","admin_email":"$tag@example.com","password":"plum trellis 48 orbit"}`))
		tenants = append(tenants, c)
	}

	var wg sync.WaitGroup // t.Parallel would run only as many as there are cores
	for name, scenario := range taggedScenarios {
		for _, c := range tenants {
			wg.Go(func() {
				t.Run(name+"/"+c.tag, func(t *testing.T) {
					c.T, c.scenario = t, name
					scenario(c)
				})
			})
		}
	}
	wg.Wait()

	covered := routeFamilies(t, func(r *wire.Route) bool { _, ok := base.echoed.Load(r.Op); return ok })
	for family := range routeFamilies(t, func(r *wire.Route) bool { return r.Tenant }) {
		if !covered[family] {
			t.Errorf("no route of the family %q returned tagged data: add it to taggedScenarios", family)
		}
	}
}

// routeFamilies returns the OpenAPI tags that the route table gives to the selected routes.
func routeFamilies(t *testing.T, selected func(*wire.Route) bool) map[string]bool {
	type document struct {
		Paths map[string]map[string]struct{ Tags []string }
	}
	families := map[string]bool{}
	for _, methods := range apitest.Decode[document](t, wire.OpenAPI(wire.OpenAPIInfo{Serves: selected})).Paths {
		for _, operation := range methods {
			families[operation.Tags[0]] = true
		}
	}
	return families
}

var taggedScenarios = map[string]func(taggedClient){
	"ordered":   func(c taggedClient) { c.useQueue(`"unordered":false`) },
	"unordered": func(c taggedClient) { c.useQueue(`"unordered":true`) },
	"encrypted": func(c taggedClient) { c.useQueue(`"encryptionEnabled":true`) },
	"large": func(c taggedClient) { // the broker does not copy this body, and the gateway streams the response
		payload := "[" + strings.Repeat("$data,", 500) + "0]"
		c.call("POST /api/v1/transaction", `{"operations":[{"type":"push","queue":"$q","payload":`+payload+`}]}`, succeeded)
		c.call("GET /api/v1/pop/queue/$q?wait=true", "", payload)
	},
	"kv": func(c taggedClient) { // calls for one key share commits, and return each other's values
		var wg sync.WaitGroup
		for i := range 8 {
			wg.Go(func() {
				for range 20 {
					// The indentation makes even the same tenant's bodies differ.
					c.call("PUT /api/v1/kv/$q/k", strings.Repeat(" ", i)+`{"value":$data,"ttlSeconds":3600}`)
					c.call("GET /api/v1/kv/$q/k", "", "$data")
				}
			})
		}
		wg.Wait()
		c.call("POST /api/v1/locks", `{"operations":[{"op":"acquire","name":"l","owner":"$tag","ttlSeconds":60}]}`, `"acquired":true`)
	},
	"transaction": func(c taggedClient) {
		c.call("POST /api/v1/transaction", `{"operations":[{"type":"ack",`+c.pushAndPop()+`},{"type":"push","queue":"$q","payload":[$data]}],
			"kv":[{"op":"put","ns":"$q","key":"k","value":$data,"ttlSeconds":3600}]}`, succeeded)
		c.call("GET /api/v1/pop/queue/$q?wait=true", "", "[$data]")
		c.call("GET /api/v1/kv/$q/k", "", "$data")
	},
	"timers": func(c taggedClient) {
		payload := base64.StdEncoding.EncodeToString([]byte(c.expand("$data")))
		timer := `{"op":"schedule","queue":"$q","txn":"$tag","payload":"` + payload + `",`
		c.call("POST /api/v1/timers", `{"operations":[`+timer+`"timerKey":"now","delayMs":1},`+timer+`"timerKey":"later","delayMs":3600000}]}`)
		c.call("GET /api/v1/timers/$q/later", "", "$tag", payload)
		c.call("GET /api/v1/pop/queue/$q?wait=true", "", "$data")
	},
	"schedules": func(c taggedClient) {
		c.call("PUT /api/v1/schedules/s", `{"queue":"$q","partition":"$tag","cron":"0 0 1 1 *","payload":$data}`, "$tag")
		c.call("POST /api/v1/schedules/s/run", "")
		c.call("GET /api/v1/pop/queue/$q?wait=true", "", "$data")
	},
	"streams": func(c taggedClient) {
		query := c.call("POST /streams/v1/queries", `{"name":"s","source_queue":"$q","config_hash":"$tag"}`)
		ids := fmt.Sprintf(`"query_id":%q,"partition_id":%q`, c.field("query_id", query), c.field("partitionId", c.pushAndPop()))
		c.call("POST /streams/v1/cycle", `{`+ids+`,"state_ops":[{"type":"upsert","key":"k","value":$data}],
			"push_items":[{"queue":"sink","payload":$data}]}`, succeeded)
		c.call("POST /streams/v1/state/get", "{"+ids+"}", "$data")
		c.call("GET /api/v1/pop/queue/sink?wait=true", "", "$data")
	},
	"ephemeral": func(c taggedClient) {
		c.call("POST /api/v1/ephemeral/push", `{"queue":"$q","messages":[{"payload":$data}]}`)
		id := c.field("id", c.call("GET /api/v1/ephemeral/pop?queue=$q&group=g&wait=true", "", "$data"))
		c.call("POST /api/v1/ephemeral/ack", `{"queue":"$q","group":"g","acks":[{"id":"`+id+`"}]}`, `"acked"`)
	},
	"traces": func(c taggedClient) {
		partition := c.field("partitionId", c.pushAndPop())
		c.call("POST /api/v1/traces", `{"partitionId":"`+partition+`","transactionId":"$tag","traceNames":["n"],"data":{"text":$data}}`)
		c.call("GET /api/v1/traces/by-name/n", "", "$data")
	},
	"groups": func(c taggedClient) {
		c.pushAndPop()
		c.call("GET /api/v1/pop/queue/$q?consumerGroup=$tag&subscriptionMode=all&wait=true", "", "$data")
		c.call("GET /api/v1/consumer-groups", "", "$tag")
	},
	"console": func(c taggedClient) {
		c.operator().call("PATCH /api/admin/v1/tenants/$tag", `{"name":"Shop $tag"}`, "Shop $tag")
		c.key = ""
		c.cookies, _ = cookiejar.New(nil) // it cannot fail
		c.call("POST /auth/login", `{"email":"$tag@example.com","password":"plum trellis 48 orbit"}`)
		c.call("POST /api/console/keys", `{"name":"key-$tag","scopes":["read"]}`)
		c.call("GET /api/console/keys", "", "key-$tag")
	},
	"kafka": taggedClient.useKafka,
}

const succeeded = `"success":true`

// taggedClient runs one scenario for one tenant.
type taggedClient struct {
	*testing.T
	server    *credentials
	transport *http.Transport
	cookies   http.CookieJar
	echoed    *sync.Map // the wire.Op of each route that has returned a tag

	tag, key, scenario string
}

func (c taggedClient) operator() taggedClient {
	c.key = c.server.OperatorKey
	return c
}

// expand replaces $tag with the tenant's tag, $q with the scenario's name, and $data with a JSON string made of both.
func (c taggedClient) expand(text string) string {
	return strings.NewReplacer("$tag", c.tag, "$q", c.scenario, "$data", `"`+strings.Repeat(c.tag+"."+c.scenario+".", 16)+`"`).Replace(text)
}

// foreignBytes matches any tenant's tag, and released memory.
var foreignBytes = regexp.MustCompile(`\btag-[xyz]\b|` + string(poison.Marker))

func (c taggedClient) leaks(r apitest.Response) bool {
	return foreignBytes.MatchString(strings.ReplaceAll(fmt.Sprint(r.Header, string(r.Body)), c.tag, ""))
}

// overloaded reports whether a request timed out without effect, as it may on a busy machine.
func overloaded(r apitest.Response) bool {
	return r.Status == http.StatusServiceUnavailable && strings.Contains(string(r.Body), `"outcome":"none"`)
}

// call sends a request such as "GET /path" and returns the response's body. The request must succeed, and its response must
// contain each of want and no foreign bytes. All arguments are expanded. It is safe for concurrent use.
func (c taggedClient) call(request, body string, want ...string) string {
	c.Helper()
	credential := apitest.Headers("Authorization", "Bearer "+c.key)
	if c.key == "" {
		credential = apitest.Headers("Origin", c.server.GatewayURL, "X-Queen-Act-Cluster", c.tag)
	}
	api := apitest.Client{
		URL: c.server.GatewayURL, HTTP: &http.Client{Transport: c.transport, Jar: c.cookies},
		Options: []apitest.Option{credential, apitest.Headers("Content-Type", "application/json")},
	}
	method, target, _ := strings.Cut(c.expand(request), " ")
	r, err := api.Try(c.Context(), method, target, c.expand(body))
	for deadline := time.Now().Add(testkit.Patience); overloaded(r) && !c.leaks(r) && time.Now().Before(deadline); {
		r, err = api.Try(c.Context(), method, target, c.expand(body))
	}
	got := string(r.Body)
	ok := err == nil && r.Status < 300 && json.Valid(r.Body) && !c.leaks(r)
	for _, text := range want {
		ok = ok && strings.Contains(got, c.expand(text))
	}
	if !ok {
		c.Errorf("%s: want only the tenant's own data, with %.40q; got %d %.1000q, %v, %v", request, want, r.Status, got, r.Header, err)
	}
	path, _, _ := strings.Cut(target, "?")
	if route, _, err := wire.Match(method, []byte(path)); err == nil && strings.Contains(got, c.tag) {
		c.echoed.Store(route.Op, true)
	}
	return got
}

// field returns the first string member with that name, at any depth of a JSON text.
func (c taggedClient) field(name, text string) string {
	c.Helper()
	match := regexp.MustCompile(`"` + name + `": ?"([^"]+)"`).FindStringSubmatch(text)
	if match == nil {
		c.Fatalf("no %s in %s", name, text)
	}
	return match[1]
}

// pushAndPop leases a new message, and returns the JSON members that identify it in an ack.
func (c taggedClient) pushAndPop() string {
	c.Helper()
	c.call("POST /api/v1/push", `{"items":[{"queue":"$q","transactionId":"$tag","payload":$data,"headers":{"h":"$tag"}}]}`, "$tag")
	return c.pop()
}

func (c taggedClient) pop() string {
	c.Helper()
	got := c.call("GET /api/v1/pop/queue/$q?wait=true", "", "$data", `"h":"$tag"`)
	return fmt.Sprintf(`"transactionId":%q,"partitionId":%q,"leaseId":%q`, c.field("transactionId", got), c.field("partitionId", got), c.field("leaseId", got))
}

// useQueue takes a message through a queue with the option, its dead letters and back.
func (c taggedClient) useQueue(option string) {
	c.call("POST /api/v1/configure", `{"queue":"$q","options":{"namespace":"$tag",`+option+`}}`, "$tag")
	message := c.pushAndPop()
	path := "/api/v1/messages/" + c.field("partitionId", message) + "/$tag"
	c.call("GET "+path, "", "$data")
	c.call("GET /api/v1/messages/search?queue=$q&q=$tag", "", "$tag")
	c.call("POST /api/v1/fetch", `{"entries":[{"queue":"$q","partition":"Default","offset":0}]}`, "$data")
	c.call("GET /api/v1/status/queues/$q", "", "$tag")
	c.call("POST /api/v1/ack", `{`+message+`,"status":"dlq","error":"failed at $tag"}`, succeeded)
	c.call("GET /api/v1/dlq?queue=$q", "", "$data", "failed at $tag")
	c.call("GET /api/v1/analytics/dlq-signatures?queue=$q", "", "failed at $tag")
	c.call("POST "+path+"/retry", "{}", succeeded)
	c.call("POST /api/v1/ack", `{`+c.pop()+`,"status":"completed"}`, succeeded)
}

func (c taggedClient) useKafka() {
	client, err := kgo.NewClient(kgo.SeedBrokers(c.server.KafkaAddr), kgo.SASL(plain.Auth{User: c.tag, Pass: c.key}.AsMechanism()),
		kgo.AllowAutoTopicCreation(), kgo.DefaultProduceTopic(c.scenario), kgo.ConsumeTopics(c.scenario))
	if err != nil {
		c.Fatal(err)
	}
	defer client.Close()
	const records = 3
	ctx, cancel := context.WithTimeout(c.Context(), records*testkit.Patience)
	defer cancel()
	for i := range records {
		value := fmt.Sprint(c.expand("$data"), i)
		if err := client.ProduceSync(ctx, kgo.KeyStringRecord(c.tag, value)).FirstErr(); err != nil {
			c.Fatal(err)
		}
		fetched := client.PollFetches(ctx)
		if fetched.NumRecords() != 1 {
			c.Fatalf("fetched %d records, want 1: %v", fetched.NumRecords(), fetched.Err())
		}
		if r := fetched.Records()[0]; string(r.Key) != c.tag || string(r.Value) != value {
			c.Errorf("fetched %q with the key %q, want %q", r.Value, r.Key, value)
		}
	}
}
