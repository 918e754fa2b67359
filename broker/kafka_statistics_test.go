package broker

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

// callKafka sends a request as a gateway would.
func callKafka[Response kmsg.Response](w *world, route string, req kmsg.Request, headers []string) Response {
	w.t.Helper()
	body := kafkawire.AppendRequest(nil, kafkawire.Client{ID: "test"}, req)
	resp := req.ResponseKind()
	if err := resp.ReadFrom([]byte(w.do("POST", "/kafka/v1/"+route, string(body), headers...).want(w.t, 200).body)); err != nil {
		w.t.Fatal(err)
	}
	return resp.(Response)
}

func TestAKafkaGroupHasThroughputAndStopsWithItsLastMember(t *testing.T) {
	t.Parallel()
	m := newMint(t)
	w := setup(t, m.tenancy)
	tenant := uuid.New()
	as := func() []string { return m.headers(tenant, wire.AccessReadWrite) }
	group := func() groupActivity { return fetchJSON[[]groupActivity](w, "/consumer-groups", as()...)[0] }
	restart := func() {
		w.stop()
		w = serve(t, w.pool, m.tenancy)
	}
	const anHourPasses = `UPDATE queen.unregistered_groups SET last_poll_at = last_poll_at - interval '1 hour';
		UPDATE queen.log_segments SET created_at = created_at - interval '1 hour'`
	for range 10 {
		w.push(`{"items":[{"queue":"t","payload":1}]}`, as()...)
	}
	callKafka[*kmsg.FetchResponse](w, "fetch", &kmsg.FetchRequest{Version: 4, MaxBytes: 1 << 20, Topics: []kmsg.FetchRequestTopic{
		{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 1 << 20}}},
	}}, as())
	for _, offset := range []int64{3, 8, 8, 7} { // a new cursor, an advance, a repeat and a rewind
		callKafka[*kmsg.OffsetCommitResponse](w, "offset-commit", &kmsg.OffsetCommitRequest{Version: 2, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}},
		}}, as())
	}
	committed := group()
	if committed.LastPollAt.IsZero() || committed.LastAckAt.IsZero() || committed.Stopped {
		t.Errorf("after its commits: %+v", committed)
	}

	restart()
	var delivered, acked int64
	type row struct {
		PopMessages, AckSuccess int64
	}
	for _, r := range fetchJSON[struct{ Series []row }](w, "/analytics/queue-ops", as()...).Series {
		delivered, acked = delivered+r.PopMessages, acked+r.AckSuccess
	}
	if delivered != 10 || acked != 8 {
		t.Errorf("%d delivered and %d acknowledged, want 10 and 8", delivered, acked)
	}
	w.alter(anHourPasses)
	if g := group(); !g.Stopped || !g.LastPollAt.Equal(committed.LastPollAt.Add(-time.Hour)) || g.LastAckAt != committed.LastAckAt {
		t.Errorf("an hour after %+v: %+v", committed, g)
	}

	// A member that has nothing to commit counts as polling until it leaves.
	joined := callKafka[*kmsg.JoinGroupResponse](w, "join-group", &kmsg.JoinGroupRequest{
		Group: "g", SessionTimeoutMillis: 60_000, ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}},
	}, as())
	callKafka[*kmsg.HeartbeatResponse](w, "heartbeat", &kmsg.HeartbeatRequest{Group: "g", MemberID: joined.MemberID, Generation: joined.Generation}, as())
	callKafka[*kmsg.LeaveGroupResponse](w, "leave-group", &kmsg.LeaveGroupRequest{Group: "g", MemberID: joined.MemberID}, as())
	left := group()
	restart()
	if g := group(); left.LastPollAt.Before(committed.LastPollAt) || g.LastPollAt != left.LastPollAt {
		t.Errorf("after the member left %+v, and after a restart %+v", left, g)
	}
}
