//go:build system

package e2e

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

// replicatedCell is a system whose cell "second" has an asynchronous standby, and a broker with a spool.
type replicatedCell struct {
	*twoCells
	t                *testing.T
	primary, standby *pgtest.Server
	broker           *stack.Server
}

func startReplicatedCell(t *testing.T) *replicatedCell {
	s := &replicatedCell{twoCells: &twoCells{dir: t.TempDir(), dsn: map[string]string{"local": migratedDSN(t)}}, t: t, primary: pgtest.NewServer(t, nil)}
	s.standby = s.primary.Standby()
	s.system = start(t, stack.Options{Dir: s.dir, DSN: s.dsn["local"], Args: []string{"--kafka", "127.0.0.1:0"}, Env: []string{"QUEENGATE_GATEWAY_WIPE_SETTLE=0s"}})
	dsn := fmt.Sprintf("host=127.0.0.1,127.0.0.1 port=%d,%d user=postgres dbname=postgres", s.primary.Port, s.standby.Port)
	var url string
	url, s.broker = s.startBroker(t, "second", dsn, "QUEENGATE_BROKER_MIGRATE=true", "QUEENGATE_BROKER_SPOOL_DIR="+t.TempDir())
	s.asOperator(t).want(201, "POST /cells", m{"slug": "second", "base_url": url, "class": "dedicated"})
	return s
}

// stopReplication makes the next failover lose all later commits.
func (s *replicatedCell) stopReplication() {
	s.primary.Exec("SELECT pg_logical_emit_message(true, 'test', '')") // a commit, which a new standby may not have had yet
	s.standby.AwaitReplay(s.primary)
	s.standby.Detach()
}

// failOver promotes the standby, and makes the primary its standby. meanwhile runs while there is no primary.
func (s *replicatedCell) failOver(meanwhile func()) {
	s.primary.Kill()
	meanwhile()
	s.standby.Promote()
	s.primary, s.standby = s.standby, s.primary
	s.standby.Rewind(s.primary)
}

// fetchAt reads the topic t once it has reached an end offset.
func (c *movable) fetchAt(offset int64, epoch int32, end int64) (got client.FetchResult) {
	c.t.Helper()
	testkit.Eventually(c.t, time.Minute, fmt.Sprint("the end offset ", end), func() bool {
		r := c.api.do("POST /api/v1/fetch", m{"entries": []client.FetchRange{{Queue: "t", Offset: offset, Epoch: epoch}}})
		if r.status == 200 {
			got = decode[struct{ Entries []client.FetchResult }](c.t, r.body).Entries[0]
		}
		return r.status == 200 && got.HighWatermark == end
	})
	return got
}

func (c *movable) wantTruncation(offset int64, epoch int32, end, start int64) (newEpoch int32) {
	c.t.Helper()
	got := c.fetchAt(offset, epoch, end)
	if got.Error != wire.LogTruncated || got.EpochStart != start || got.Epoch <= epoch || len(got.Records) > 0 {
		c.t.Fatalf("offset %d of epoch %d: got %+v, want a truncation at %d", offset, epoch, got, start)
	}
	return got.Epoch
}

func TestReadersLearnOfLostCommits(t *testing.T) {
	t.Parallel()
	s := startReplicatedCell(t)
	p := s.newKafkaPipe(t, "")
	c, k := p.cluster, p.kafkaCluster
	push := func(id string, n int) { c.push(t, items("t", "Default", id, n)) }
	var token int64
	lock := func() {
		t.Helper()
		previous, r := token, c.api.want(200, "POST /api/v1/locks", m{"operations": []m{{"op": "acquire", "name": uniqueSlug(), "owner": "w", "ttlSeconds": 30}}})
		if token = decode[struct{ Results []struct{ Token int64 } }](t, r.body).Results[0].Token; token <= previous {
			t.Errorf("the token fell from %d to %d", previous, token)
		}
	}
	awaitAudit := func(entries int) {
		t.Helper()
		testkit.Eventually(t, time.Minute, "the audit entry", func() bool { return len(c.operator.get("/audit?action=database_replaced").column("id")) == entries })
	}
	k.create("t", 1)
	push("a", 5)
	first := c.fetchAt(0, 0, 5).Epoch
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{"t"}}
	join := &kmsg.JoinGroupRequest{
		Group: "members", InstanceID: new("pod"), SessionTimeoutMillis: 300_000, RebalanceTimeoutMillis: 300_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}},
	}
	enter := func() *kmsg.JoinGroupResponse {
		member := kafkaRequest[*kmsg.JoinGroupResponse](k, k.client, join)
		k.wantCode("sync", kafkaRequest[*kmsg.SyncGroupResponse](k, k.client, &kmsg.SyncGroupRequest{Group: "members", MemberID: member.MemberID, Generation: member.Generation}).ErrorCode, nil)
		return member
	}
	member := enter()
	heartbeat := func() int16 {
		return kafkaRequest[*kmsg.HeartbeatResponse](k, k.client, &kmsg.HeartbeatRequest{Group: "members", MemberID: member.MemberID, Generation: member.Generation}).ErrorCode
	}

	// Nothing is lost, although the broker's newest segment is gone.
	c.push(t, items("deleted", "p", "d", 1))
	c.api.want(200, "DELETE /api/v1/resources/queues/deleted", nil)
	s.stopReplication()
	s.failOver(func() { push("b", 5) })
	got := c.fetchAt(5, first, 10)
	if got.Error != "" || len(got.Records) != 5 || got.Epoch <= first {
		t.Fatalf("after a failover without loss: %+v", got)
	}
	second := got.Epoch
	k.wantCode("heartbeat after a failover without loss", heartbeat(), nil)
	awaitAudit(1)
	if alarms := c.operator.get("/audit?action=data_rolled_back").column("id"); len(alarms) > 0 {
		t.Errorf("a failover without loss has alarmed %d clusters", len(alarms))
	}

	s.stopReplication()
	push("lost", 20)
	for range 40 { // more than PostgreSQL logs ahead
		lock()
	}
	s.failOver(func() { push("c", 30) })
	third := c.wantTruncation(30, second, 40, 10)
	if got := c.fetchAt(10, third, 40); len(got.Records) != 30 {
		t.Errorf("from the start of the epoch: %+v", got)
	}
	lock()
	k.wantCode("heartbeat after a loss", heartbeat(), kerr.UnknownMemberID)
	member = enter()
	if latest := k.offsetAt("t", -1); latest != 10 {
		t.Errorf("a group without offsets would continue at %d, want 10", latest)
	}
	k.wantCode("commit", k.commit("members", member.MemberID, member.Generation, "t", 35), nil)
	s.primary.Exec("SELECT queen.rejoin_kafka_groups(max(began_at)) FROM queen.epochs") // as if a second broker reported the loss only now
	if got := k.committed("members"); got != 10 {
		t.Errorf("a commit from before the report has left the group at %d, want 10", got)
	}
	if latest := k.offsetAt("t", -1); latest != 40 {
		t.Errorf("the latest offset is %d, want 40", latest)
	}
	for _, commit := range []struct {
		epoch int32
		want  int64
	}{{second, 10}, {second, 10}, {second + 1, 30}, {third, 30}} { // only the first creates a cursor
		kafkaRequest[*kmsg.OffsetCommitResponse](k, k.client, &kmsg.OffsetCommitRequest{Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 30, LeaderEpoch: commit.epoch}}},
		}})
		if got := k.committed("g"); got != commit.want {
			t.Errorf("%+v: the group is at %d", commit, got)
		}
	}
	fetch := &kmsg.FetchRequest{Version: 12, Topics: []kmsg.FetchRequestTopic{{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{{CurrentLeaderEpoch: second}}}}}
	k.wantCode("fetch in an old epoch", kafkaCall[*kmsg.FetchResponse](k.connect(c.full), fetch).Topics[0].Partitions[0].ErrorCode, kerr.FencedLeaderEpoch)
	for epoch, want := range map[int32]int64{first: 5, second: 10, third: 40} {
		end := kafkaRequest[*kmsg.OffsetForLeaderEpochResponse](k, k.client, &kmsg.OffsetForLeaderEpochRequest{Topics: []kmsg.OffsetForLeaderEpochRequestTopic{
			{Topic: "t", Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: third, LeaderEpoch: epoch}}},
		}}).Topics[0].Partitions[0]
		if end.ErrorCode != 0 || end.EndOffset != want {
			t.Errorf("epoch %d: got %+v, want the end %d", epoch, end, want)
		}
	}
	awaitAudit(2)
	c.operator.get("/audit?action=data_rolled_back").shows(t, 200, c.id, `"lost_until"`)
	if n := metric(t, s.proc.Credentials.OpsURL+"/metrics", "queengate_cell_commit_losses_total"); n != 1 {
		t.Errorf("%v losses are counted, want 1", n)
	}
	s.command("reconcile").shows(t, 0, "no loss is known", "later commits were lost", "the cells agree")

	// A move keeps the epochs and adds none, not even a later one of the target.
	s.exec(t, "SELECT queen.begin_epoch('later', 'restart', NULL, NULL, NULL, NULL)")
	push("d", 1)
	c.awaitState(c.startMove(m{"cell": "local", "force": true}), "done")
	c.wantTruncation(30, second, 41, 10)
	if got := c.fetchAt(41, third, 41); got.Error != "" || got.Epoch != third {
		t.Errorf("after a move: %+v", got)
	}

	// A loss that the operator confirms later reaches the clusters that the cell had then.
	began := s.primary.Ask("SELECT to_json(date_trunc('second', min(began_at)) AT TIME ZONE 'UTC') #>> '{}' FROM queen.epochs WHERE kind = 'failover'")
	s.command("reconcile", "--confirm-loss", "second@"+began+"Z").shows(t, 0)
	c.operator.get("/audit?action=data_rolled_back").shows(t, 200, `"confirmed"`)

	// An import can go back too.
	file := filepath.Join(t.TempDir(), "file.qgx")
	s.command("export", "--cluster", c.slug, "--file", file).shows(t, 0)
	push("e", 2)
	lock()
	c.operator.want(202, "DELETE /clusters/"+c.slug, nil)
	c.operator.awaitStatus(404, "GET /clusters/"+c.slug)
	s.command("import", "--tenant", c.slug, "--cluster", c.slug, "--plan", "dedicated-s", "--cell", "second", "--file", file).shows(t, 0)
	c = s.open(t, c.slug)
	c.wantTruncation(43, third, 41, 41)
	lock()
}
