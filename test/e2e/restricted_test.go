//go:build system

package e2e

import (
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

const teamOnly = `{"produce": ["out"], "consume": ["in.*"], "kv": ["team"]}`

// restrictedKey creates a key with teamOnly and all the scopes that it may have.
func (c *cluster) restrictedKey(t *testing.T) adminReply {
	t.Helper()
	return c.asOperator(t).want(201, "POST /clusters/"+c.slug+"/keys",
		`{"name": "team", "scopes": ["produce", "consume", "read", "read:payload"], "only": `+teamOnly+`}`)
}

// TestRestrictedKeys uses real brokers. Package proxy walks the route table.
func TestRestrictedKeys(t *testing.T) {
	// Not parallel, because its subtests are: see stack.ReserveCore.
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}, Env: []string{"QUEENGATE_GATEWAY_ISSUER_NETWORKS=127.0.0.0/8"}})
	for name, test := range map[string]func(*kafkaCluster){
		"admin API":      restrictionsInTheAdminAPI,
		"worker":         restrictedWorker,
		"acks":           restrictedAcksNeedTheLease,
		"kafka requests": restrictedKafkaRequests,
		"kafka groups":   restrictedKafkaGroups,
		"kafka offsets":  restrictedKafkaOffsetsProtectAGroup,
		"kafka edit":     restrictionReachesAnOpenKafkaConnection,
		"token":          restrictedToken,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newKafkaCluster(t, s.newCluster(t, "")))
		})
	}
}

func restrictionsInTheAdminAPI(k *kafkaCluster) {
	op, keys := k.c.asOperator(k.T), "/clusters/"+k.c.slug+"/keys"
	const rights = `{"scopes": ["consume", "produce", "read", "read:payload"], "only": ` + teamOnly + `}`
	first := k.c.restrictedKey(k.T).has(rights)
	second := op.want(201, "POST "+keys+"/"+first.text("id")+"/rotate", m{}).has(rights)
	op.get("/audit?limit=2&action=api_key_issued&cluster="+k.c.slug).has(`{"items": [{"meta": %s}, {"meta": %[1]s}]}`, rights)
	team := op.with(key(second.text("key")))
	team.want(201, "POST /api/v1/push", items("out", "p", "a", 1))
	team.want(403, "POST /api/v1/push", items("secret", "p", "a", 1))
	team.want(403, "GET /api/console/metrics", nil)

	for only, field := range map[string]string{
		`{}`:                       "only",
		`{"queues": ["a"]}`:        "only.queues",
		`{"produce": [""]}`:        "only.produce[0]",
		`{"consume": ["a", "*b"]}`: "only.consume[1]",
		`{"consume": ["a\n"]}`:     "only.consume[0]",
		`{"kv": ["Team"]}`:         "only.kv[0]",
		`{"produce": ["` + strings.Repeat("é", 65) + `"]}`:     "only.produce[0]",
		`{"produce": [` + strings.Repeat(`"a",`, 32) + `"a"]}`: "only.produce",
	} {
		op.want(400, "POST "+keys, `{"name": "k", "scopes": ["read"], "only": `+only+`}`).has(`{"field": %q}`, field)
	}
	op.want(400, "POST "+keys, `{"name": "k", "scopes": ["admin"], "only": `+teamOnly+`}`).has(`{"field": "only"}`)
	op.want(201, "POST "+keys, m{"name": "k", "scopes": []string{"read"}, "only": m{"consume": slices.Repeat([]string{strings.Repeat("é", 64)}, 32)}})

	put := func(status int, rules string) adminReply {
		return op.want(status, "PUT /tenants/"+k.c.slug+"/issuers/ci", `{"issuer": "https://id.test", "audience": "q", "rules": `+rules+`}`)
	}
	const rules = `[{"claim": "team", "value": "a", "roles": ["consumer"], "only": ` + teamOnly + `}, {"claim": "team", "value": "b", "scopes": ["read"]}]`
	put(200, rules).has(`{"rules": %s}`, rules)
	put(400, strings.Replace(rules, "consumer", "admin", 1)).has(`{"field": "rules[0].only"}`)
	put(400, strings.Replace(rules, `"consumer"`, "", 1)).has(`{"field": "rules[0].roles"}`)

	var hidden bool
	k.ok(k.c.db.QueryRow(k.ctx, `SELECT (SELECT scopes = '{}' FROM queengate.api_keys WHERE id = $1) AND NOT rules -> 0 ?| '{roles,scopes}'
		FROM queengate.issuers WHERE name = 'ci'`, second.text("id")).Scan(&hidden))
	if !hidden {
		k.Error("an earlier release would find rights in the key or the rule")
	}
}

func restrictedWorker(k *kafkaCluster) {
	secret := k.c.restrictedKey(k.T).text("key")
	k.c.push(k, items("in.a", "p", "a", 3))
	k.c.push(k, items("secret", "p", "secret", 1))
	ctx, stop := context.WithCancel(k.ctx)
	defer stop()
	sdk, handled := k.c.sdk(k.T, secret), 0
	k.ok(sdk.Consume(ctx, "in.a", func(ctx context.Context, msg *client.Message) error {
		_, err := sdk.Extend(ctx, msg.LeaseID, 0)
		if err == nil {
			_, err = sdk.Push(ctx, client.Item{Queue: "out", Payload: 1})
		}
		if handled++; err != nil || handled == 3 {
			stop()
		}
		return err
	}, client.ConsumeOptions{PopOptions: client.PopOptions{Group: "g", SubscriptionMode: client.FromAll, Batch: 1}}))
	team := k.c.asOperator(k.T).with(key(secret))
	team.get("/api/v1/resources/queues/in.a/depth?group=g&queue=secret").has(`{"queue": "in.a", "pending": 0}`)
	team.get("/api/v1/resources/queues/out/depth").has(`{"pending": 3}`)
	team.want(200, "PUT /api/v1/kv/team/k", m{"value": 7, "forever": true})
	team.get("/api/v1/kv/team/k").has(`{"value": 7}`)
}

// A rule applies over HTTP and Kafka, and a change reaches a Kafka connection that is already open.
func restrictedToken(k *kafkaCluster) {
	public, private, err := ed25519.GenerateKey(nil)
	k.ok(err)
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": %q}]}`, base64.RawURLEncoding.EncodeToString(public))
	}))
	defer provider.Close()
	unsigned := jwt.NewWithClaims(jwt.SigningMethodEdDSA, jwt.MapClaims{"iss": provider.URL, "aud": "q", "sub": "a", "exp": time.Now().Add(time.Hour).Unix()})
	unsigned.Header["kid"] = "k"
	token, err := unsigned.SignedString(private)
	k.ok(err)
	setRule := func(only string) {
		k.c.asOperator(k.T).want(200, "PUT /tenants/"+k.c.slug+"/issuers/team", fmt.Sprintf(
			`{"issuer": %q, "jwks_url": %[1]q, "audience": "q", "rules": [{"claim": "sub", "value": "a", "roles": ["producer"]%s}]}`, provider.URL, only,
		))
		k.c.settle(k.T)
	}
	k.create("t", 1)
	setRule("")
	conn := k.connectTo(k.c.slug, token)
	bearer := k.c.asOperator(k.T).with(key(token), header(wire.HeaderActCluster, k.c.slug))
	for _, step := range []struct {
		pattern string
		status  int
		want    error
	}{{"t*", 201, nil}, {"u", 403, kerr.TopicAuthorizationFailed}, {"t", 201, nil}} {
		setRule(`, "only": {"produce": ["` + step.pattern + `"]}`)
		bearer.want(step.status, "POST /api/v1/push", items("t", "p", step.pattern, 1))
		resp := kafkaCall[*kmsg.ProduceResponse](conn, produceRequest(1, 20_000, rawBatch(-1, 0, 1, "1")))
		k.wantCode("produce with "+step.pattern, resp.Topics[0].Partitions[0].ErrorCode, step.want)
	}
}

// The key knows a partition id of the queue that it produces to, and has a lease on another queue.
func restrictedAcksNeedTheLease(k *kafkaCluster) {
	for _, unordered := range []bool{false, true} {
		c := k.c.newCluster(k.T, "")
		full, team := c.asOperator(k.T).with(key(c.full)), c.asOperator(k.T).with(key(c.restrictedKey(k.T).text("key")))
		full.want(200, "POST /api/v1/configure", m{"queue": "out", "options": m{"unordered": unordered}})
		c.push(k, items("out", "p", "a", 1))
		c.push(k, items("in.a", "p", "b", 1))
		others, own := c.pop(k, "out", "wait=true").Messages[0], c.pop(k, "in.a", "wait=true", team.opts...).Messages[0]

		ack := m{"type": "ack", "transactionId": others.TransactionID, "partitionId": others.PartitionID}
		team.want(403, "POST /api/v1/transaction", m{"operations": []m{ack}})
		team.want(403, "POST /api/v1/ack", ack)
		for _, lease := range []string{own.LeaseID, uuid.NewString(), uuid.Nil.String(), "no id", " "} {
			team.do("POST /api/v1/transaction", m{"operations": []m{ack}, "requiredLeases": []string{lease}}).has(`{"success": false}`)
			team.do("POST /api/v1/ack", m{"transactionId": others.TransactionID, "partitionId": others.PartitionID, "leaseId": lease}).has(`[{"success": false}]`)
		}
		ownAck := ackOf(own, "completed")
		ownAck["type"] = "ack"
		team.do("POST /api/v1/transaction", m{"operations": []m{ownAck, ack}}).has(`{"success": false}`)
		team.want(200, "POST /api/v1/transaction", m{"operations": []m{ownAck}}).has(`{"success": true}`)
		if r := c.ack(k, []m{ackOf(others, "completed")}, nil)[0]; !r.Success || r.Noop {
			k.Errorf("unordered %t: the other consumer's ack: %+v", unordered, r)
		}
	}
}
