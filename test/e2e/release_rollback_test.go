//go:build compat

package e2e

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The cell "local" is the target, first of a cancelled move and then of a finished one.
func TestReleasedBrokersLoseNothingInATarget(t *testing.T) {
	rel := lastRelease(t)
	s := startTwoCells(t)
	s.exec(t, "UPDATE queengate.cells SET class = 'dedicated', capacity_msgs_per_sec = 1e9") // as the plan of newMovable
	arriving, neighbour := s.newMovable(t), s.newMovable(t)
	neighbour.api.want(200, "POST /api/v1/configure", m{"queue": "q", "options": m{"encryptionEnabled": true}})
	arriving.moveTo("second")
	id := arriving.startSlowMove("local")
	arriving.operator.want(200, "POST /moves/"+id+"/cancel", nil)
	arriving.awaitState(id, "cancelled")

	url, _ := s.startBrokerOf(t, rel.server(), "local", s.dsn["local"], movePayloadKey)
	old := neighbour.atBroker(url)
	wantReadable := func(api adminClient, partition, id string) {
		t.Helper()
		api.get("/api/v1/pop/queue/q/partition/"+partition+"?subscriptionMode=all&wait=true&consumerGroup="+uniqueSlug()).shows(t, 200, `"`+id+`-0"`, `{"n":0}`)
	}
	neighbour.push(t, items("q", "a", "new", 1))
	wantReadable(old, "a", "new")
	old.want(201, "POST /api/v1/push", items("q", "b", "cancelled", 1))
	wantReadable(neighbour.api, "b", "cancelled")

	arriving.moveTo("local")
	old.want(201, "POST /api/v1/push", items("q", "c", "finished", 1))
	wantReadable(neighbour.api, "c", "finished")
	neighbour.moveTo("second")
	wantReadable(neighbour.api, "c", "finished")
}

func TestAReleasedBrokerRefusesEncryptedKVValues(t *testing.T) {
	rel := lastRelease(t)
	s := startTwoCells(t)
	s.exec(t, "UPDATE queengate.cells SET class = 'dedicated', capacity_msgs_per_sec = 1e9") // as the plan of newMovable
	encrypting, plain := s.newMovable(t), s.newMovable(t)
	encrypting.api.want(200, "POST /api/v1/configure", m{"queue": "q", "options": m{"encryptionEnabled": true}})
	for _, c := range []*movable{encrypting, plain} {
		c.api.want(200, "PUT /api/v1/kv/n/k", m{"value": 7, "forever": true})
	}
	url, _ := s.startBrokerOf(t, rel.server(), "local", s.dsn["local"], movePayloadKey)
	plain.atBroker(url).get("/api/v1/kv/n/k").has(`{"value":7}`)
	old := encrypting.atBroker(url)
	old.want(500, "GET /api/v1/kv/n/k", nil)
	old.want(500, "POST /api/v1/resources/kv/list", m{"namespace": "n"})
	old.want(500, "POST /api/v1/kv", []m{{"op": "incr", "ns": "n", "key": "k", "delta": 1, "forever": true}})
	encrypting.api.get("/api/v1/kv/n/k").has(`{"value":7}`)
}

// The cell "second" is the target and then the source.
func TestMovesWithReleasedBrokers(t *testing.T) {
	rel := lastRelease(t)
	s := startTwoCells(t)
	s.exec(t, "UPDATE queengate.cells SET class = 'dedicated', capacity_msgs_per_sec = 1e9") // as the plan of newMovable
	url, _ := s.startBrokerOf(t, rel.server(), "second", s.dsn["second"], movePayloadKey)
	s.asOperator(t).want(200, "PATCH /cells/second", m{"base_url": url})
	c := s.newMovable(t)
	for _, cell := range []string{"second", "local"} {
		c.push(t, items("q", "p", cell, 2))
		c.api.get("/api/v1/pop/queue/q?wait=true&autoAck=true&batch=1").shows(t, 200, `"`+cell+`-0"`)
		c.moveTo(cell)
		c.api.get("/api/v1/pop/queue/q?wait=true&autoAck=true&batch=1").shows(t, 200, `"`+cell+`-1"`)
	}
	c.wantNothingIn("second")

	// A Kafka consumer that has learned an epoch gets its end from the release's broker.
	c.moveTo("second")
	k := newKafkaCluster(t, c.cluster)
	end := kafkaRequest[*kmsg.OffsetForLeaderEpochResponse](k, k.client, &kmsg.OffsetForLeaderEpochRequest{Topics: []kmsg.OffsetForLeaderEpochRequestTopic{
		{Topic: "q", Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{LeaderEpoch: 2}}},
	}}).Topics[0].Partitions[0]
	if end.ErrorCode != 0 || end.EndOffset < 0 {
		t.Errorf("the end of an epoch: %+v", end)
	}
}
