//go:build system

package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// A refused Produce closes its connection, and kafkajs gives up for good if its next login fails.
func kafkaLoginOutlastsAPause(k *kafkaCluster) {
	k.create("t", 1)
	k.c.exec(k.T, `SELECT queengate.set_cluster_status($1::uuid, 'paused')`, k.c.id)
	k.c.settle(k.T)
	got, _ := k.produceRaw("t", 0, rawBatch(-1, 0, 1, "1"))
	k.wantCode("produce on a new connection", got[0].ErrorCode, kerr.NotEnoughReplicas)
	k.wantErr("a wrong key", k.dial("qk_test_wrong").Ping(k.ctx), kerr.SaslAuthenticationFailed)
}

func kafkaLogin(k *kafkaCluster) {
	k.create("t", 1)
	k.wantErr("a wrong key", k.dial("qk_test_wrong").Ping(k.ctx), kerr.SaslAuthenticationFailed)
	scoped := k.c.asOperator(k.T).want(200, "POST /clusters/"+k.c.slug+"/token", m{"scope": "configuration"}).text("token")
	k.wantErr("a configuration token", k.dialWith(kgo.SASL(oauth.Auth{Token: scoped}.AsMechanism())).Ping(k.ctx), kerr.SaslAuthenticationFailed)
	if _, err := k.dialWith().SeedBrokers()[0].Request(k.ctx, &kmsg.MetadataRequest{}); err == nil {
		k.Error("metadata is served without a login")
	}

	ca, err := os.ReadFile(k.c.proc.Credentials.CAFile)
	k.ok(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	named := func(host string) kgo.Opt { return kgo.DialTLSConfig(&tls.Config{RootCAs: roots, ServerName: host}) }
	own := k.c.slug + ".localhost"
	if got := kafkaRequest[*kmsg.MetadataResponse](k, k.dial(k.c.read, named(own)), &kmsg.MetadataRequest{}).Brokers; len(got) != 1 || got[0].Host != own {
		k.Errorf("metadata names %+v, want the TLS server name", got)
	}
	k.wantErr("the host of another cluster", k.dial(k.c.read, named("demo.localhost")).Ping(k.ctx), kerr.SaslAuthenticationFailed)

	var user string
	email := k.c.slug + "@example.test"
	k.ok(k.c.db.QueryRow(k.ctx, `SELECT queengate.create_user(tenant_id, $2, NULL, 'local')::text FROM queengate.clusters WHERE id = $1::uuid`, k.c.id, email).Scan(&user))
	k.c.exec(k.T, `SELECT queengate.grant_cluster_role($1::uuid, $2, 'producer')`, k.c.id, email)
	k.c.settle(k.T)
	withToken := func(life time.Duration) *kgo.Client {
		token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{
			"iss": "idp", "sub": user, "jti": uuid.NewString(), "iat": time.Now().Unix(), "exp": time.Now().Add(life).Unix(),
		}).SignedString([]byte(kafkaTokenSecret))
		k.ok(err)
		return k.dialWith(kgo.SASL(oauth.Auth{Token: token, Extensions: map[string]string{"cluster": k.c.slug}}.AsMechanism()))
	}
	k.wantErr("an expired token", withToken(-time.Hour).Ping(k.ctx), kerr.SaslAuthenticationFailed)
	client := withToken(time.Hour)
	k.ok(client.ProduceSync(k.ctx, &kgo.Record{Topic: "t"}).FirstErr())

	// Re-authentication on the same connection may change the credential, but not the cluster.
	reauthenticate := func(key string) int16 {
		kafkaRequest[*kmsg.SASLHandshakeResponse](k, client, &kmsg.SASLHandshakeRequest{Mechanism: "PLAIN"})
		return kafkaRequest[*kmsg.SASLAuthenticateResponse](k, client, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00\x00" + key)}).ErrorCode
	}
	k.wantCode("re-authenticate", reauthenticate(k.c.read), nil)
	k.wantCode("re-authenticate elsewhere", reauthenticate(k.c.proc.Credentials.APIKey), kerr.SaslAuthenticationFailed)

	// Revoking a key ends its connections, also one that waits for records.
	consumer := k.dial(k.c.consume, kgo.ConsumeTopics("t"))
	k.poll(consumer, 1)
	k.c.exec(k.T, `UPDATE queengate.api_keys SET revoked_at = now() WHERE cluster_id = $1::uuid AND name = 'consume'`, k.c.id)
	k.c.settle(k.T)
	k.fill("t", 0, 1)
	ctx, cancel := context.WithTimeout(k.ctx, time.Second)
	defer cancel()
	if n := consumer.PollFetches(ctx).NumRecords(); n > 0 {
		k.Errorf("a revoked key read %d records", n)
	}
}

func kafkaRoles(k *kafkaCluster) {
	k.create("t", 1)
	k.fill("t", 0, 1)
	producer, consumer := k.dial(k.c.produce, kgo.ConsumeTopics("t")), k.dial(k.c.consume, kgo.AllowAutoTopicCreation())
	k.wantErr("consume as a producer", producer.PollFetches(k.ctx).Err(), kerr.TopicAuthorizationFailed)
	k.wantErr("produce as a consumer", k.dial(k.c.consume, kgo.DisableIdempotentWrite()).ProduceSync(k.ctx, &kgo.Record{Topic: "t"}).FirstErr(), kerr.TopicAuthorizationFailed)
	k.wantCode("create as a consumer", k.tryCreate(consumer, "u", 1), kerr.TopicAuthorizationFailed)
	metadata := &kmsg.MetadataRequest{AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{{Topic: new("u")}}}
	k.wantCode("create automatically as a consumer", kafkaRequest[*kmsg.MetadataResponse](k, consumer, metadata).Topics[0].ErrorCode, kerr.UnknownTopicOrPartition)

	reader := k.dial(k.c.read)
	k.wantCode("list groups as a reader", kafkaRequest[*kmsg.ListGroupsResponse](k, reader, &kmsg.ListGroupsRequest{}).ErrorCode, nil)
	k.wantCode("heartbeat as a reader", kafkaRequest[*kmsg.HeartbeatResponse](k, reader, &kmsg.HeartbeatRequest{Group: "g"}).ErrorCode, kerr.GroupAuthorizationFailed)
	fetch := &kmsg.FetchRequest{Topics: []kmsg.FetchRequestTopic{{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{{}}}}}
	k.wantCode("fetch as a reader", kafkaRequest[*kmsg.FetchResponse](k, reader, fetch).Topics[0].Partitions[0].ErrorCode, kerr.TopicAuthorizationFailed)
	neighbour := k.connect(k.c.newCluster(k.T, "").full)
	k.wantCode("fetch as another tenant", kafkaCall[*kmsg.FetchResponse](neighbour, fetchRequest(0)).Topics[0].Partitions[0].ErrorCode, kerr.UnknownTopicOrPartition)
}

func kafkaRates(k *kafkaCluster) {
	k.create("t", 1)
	k.c.override(k.T, `{"max_msgs_per_sec":10,"msgs_burst":20,"max_batch_items":5}`)
	k.c.settle(k.T)
	got, _ := k.produceRaw("t", time.Minute, rawBatch(-1, -1, 20, "1"))
	k.wantCode("more than max_batch_items", got[0].ErrorCode, nil)
	got, throttle := k.produceRaw("t", time.Minute, rawBatch(-1, -1, 5000, "1")) // waits for half the burst
	if k.wantCode("more than a minute of the rate", got[0].ErrorCode, nil); throttle == 0 {
		k.Error("a batch that leaves a debt has no throttle time")
	}
	if r := k.c.call(k, "POST", "/api/v1/push", items("t", "", "a", 1)); r.status != 429 {
		k.Errorf("an HTTP push during the debt: %d %s", r.status, r.body)
	}
	got, throttle = k.produceRaw("t", time.Second, rawBatch(-1, -1, 6000, "1"))
	if k.wantCode("produce during the debt", got[0].ErrorCode, nil); throttle == 0 {
		k.Error("a batch that is charged afterwards has no throttle time")
	}
	got, throttle = k.produceRaw("t", time.Second, rawBatch(-1, -1, 1, "1"))
	k.wantCode("a new connection beyond the overdraft", got[0].ErrorCode, kerr.NotEnoughReplicas)
	if throttle == 0 || !strings.Contains(*got[0].ErrorMessage, "rate_limited") {
		k.Errorf("throttle time %d, message %q", throttle, *got[0].ErrorMessage)
	}
}

func kafkaHardLimits(k *kafkaCluster) {
	k.c.override(k.T, `{"max_queues":1,"max_partitions_per_queue":2,"max_payload_bytes":100,"monthly_msgs_quota":4,"max_consumer_groups":1,"max_retention_seconds":60}`)
	k.c.settle(k.T)
	k.wantCode("too many partitions", k.tryCreate(k.client, "t", 4), kerr.PolicyViolation)
	k.wantCode("too long a retention", k.tryCreate(k.client, "t", 1, "retention.ms", "61000"), kerr.PolicyViolation)
	k.create("t", 3)
	k.wantErr("too many topics", k.dial(k.c.full, kgo.AllowAutoTopicCreation()).ProduceSync(k.ctx, &kgo.Record{Topic: "u"}).FirstErr(), kerr.PolicyViolation)

	got, _ := k.produceRaw("t", time.Minute, rawBatch(7, 0, 2, "1"), rawBatch(7, 0, 1, strings.Repeat("1", 90)), rawBatch(7, 0, 1, "1"))
	for i, want := range []error{nil, kerr.MessageTooLarge, kerr.NotEnoughReplicas} {
		k.wantCode("a request with one large record", got[i].ErrorCode, want)
	}
	k.produceRaw("t", time.Minute, rawBatch(7, 0, 2, "1")) // duplicates are free
	k.fill("t", 0, 2)
	k.wantErr("beyond the monthly quota", k.client.ProduceSync(k.ctx, &kgo.Record{Topic: "t"}).FirstErr(), kerr.PolicyViolation)

	k.poll(k.dial(k.c.consume, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t")), 4)
	k.wantCode("commit in a second group", k.commit("h", "", -1, "t", 1), kerr.PolicyViolation)
	k.wantErr("join a second group", k.dial(k.c.consume, kgo.ConsumerGroup("h"), kgo.ConsumeTopics("t")).PollFetches(k.ctx).Err(), kerr.PolicyViolation)
	k.awaitUsage(4, 4)
}

func (k *kafkaCluster) awaitUsage(wantStored, wantDelivered int64) {
	operator := key(k.c.proc.Credentials.OperatorKey)
	testkit.Eventually(k, time.Minute, "the usage", func() bool {
		usage := decode[struct{ Items []wire.UsageRow }](k, k.c.call(k, "GET", "/api/admin/v1/usage?cluster="+k.c.slug, nil, operator).body)
		var stored, delivered int64
		for _, row := range usage.Items {
			stored, delivered = stored+row.Stored, delivered+row.Delivered
		}
		return stored == wantStored && delivered == wantDelivered
	})
}

func kafkaTransactionsAreRefused(k *kafkaCluster) {
	k.wantErr("begin a transaction", k.dial(k.c.full, kgo.TransactionalID("tx")).BeginTransaction(), kerr.TransactionalIDAuthorizationFailed)
}
