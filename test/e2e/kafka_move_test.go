//go:build system || long

package e2e

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit"
)

// fillKafka gives the cluster a topic with records, and a group with a commit and a member that sends no heartbeats.
func (c *movable) fillKafka() {
	k := newKafkaCluster(c.t, c.cluster)
	defer k.client.Close()
	k.create("topic", 3)
	k.fill("topic", 0, 2)
	k.ok(k.client.ProduceSync(k.ctx, &kgo.Record{Topic: "topic", Partition: 2, Key: []byte{0xff}}).FirstErr())
	k.wantCode("commit", k.commit("members", "", -1, "topic", 1), nil)
	k.wantCode("join", kafkaRequest[*kmsg.JoinGroupResponse](k, k.client, &kmsg.JoinGroupRequest{
		Group: "members", InstanceID: new("pod"), SessionTimeoutMillis: 300_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: []byte{0, '\\', 0xff}}},
	}).ErrorCode, nil)
	if c.number("local", `WITH g AS (UPDATE queen.kafka_groups SET deadline = now() + '1 day' WHERE tenant_id = $1),
		m AS (UPDATE queen.kafka_members SET expires_at = now() + '1 day' WHERE tenant_id = $1 RETURNING 1) SELECT count(*) FROM m`) != 1 {
		c.t.Fatal("the group has no member")
	}
}

// wantKafkaState requires that Kafka clients see what fillKafka has made.
func (c *movable) wantKafkaState() {
	k := newKafkaCluster(c.t, c.cluster)
	if g := k.describe("members"); k.committed("members") != 1 || len(g.Members) != 1 || *g.Members[0].InstanceID != "pod" {
		k.Errorf("the group is %+v, with the offset %d", g, k.committed("members"))
	}
	consumer := k.dial(c.full, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"topic": {2: kgo.NewOffset().AtStart()}}))
	defer consumer.Close()
	if r := k.poll(consumer, 1)[0]; r.Offset != 0 || string(r.Key) != "\xff" || r.Value != nil {
		k.Errorf("the tombstone is now %+v", r)
	}
}

// Topics, offsets and a group with a live member survive a move, and so does the deduplication of a producer's retries.
func testMoveWithKafkaClients(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	c.consume = c.full
	k := newKafkaCluster(t, c.cluster)
	k.create("t", 2)
	k.produceRaw("t", time.Minute, rawBatch(7, 0, 3, "a"))
	var read atomic.Int64
	o := &partitionOwners{k: k, owners: map[int32]int{}}
	o.join("moving", 0, &read, kgo.SessionTimeout(5*time.Minute), kgo.FetchMaxWait(20*time.Second))
	awaitCommits := func(n int64) {
		testkit.Eventually(t, time.Minute, "the group's commits", func() bool { return k.committed("moving") == n })
	}
	awaitCommits(3)
	member := k.describe("moving").Members[0].MemberID

	c.moveTo("second")
	if retried, _ := k.produceRaw("t", time.Minute, rawBatch(7, 0, 3, "a")); retried[0].ErrorCode != 0 || retried[0].BaseOffset != 0 {
		t.Errorf("a retry after the move: %+v", retried)
	}
	k.fill("t", 1, 2)
	awaitCommits(5)
	if g := k.describe("moving"); read.Load() != 5 || len(g.Members) != 1 || g.Members[0].MemberID != member {
		t.Errorf("the group read %d records, and is now %+v; want 5 and the member %s", read.Load(), g, member)
	}
}
