package e2e

import (
	"errors"
	"strings"
	"testing"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// streamQuery is a query named "s" with one source partition.
type streamQuery struct {
	adminClient
	cluster       *cluster
	id, partition string
}

func registration(name string) m {
	return m{"name": name, "source_queue": "source", "config_hash": "v1"}
}

func (s *system) newStreamQuery(t *testing.T, limits string) streamQuery {
	c := s.newCluster(t, limits)
	q := streamQuery{adminClient: adminClient{s, t, []callOption{key(c.full)}}, cluster: c}
	q.id = q.want(200, "POST /streams/v1/queries", registration("s")).text("query_id")
	c.push(t, items("source", "p", "m", 1))
	q.partition = c.pop(t, "source", "autoAck=true").Messages[0].PartitionID
	return q
}

func (q streamQuery) as(k string) streamQuery {
	q.adminClient = q.with(key(k))
	return q
}

func (q streamQuery) post(status int, route string, body m) adminReply {
	q.t.Helper()
	body["query_id"], body["partition_id"], body["partition_ids"] = q.id, q.partition, []string{q.partition}
	return q.want(status, "POST /streams/v1/"+route, body)
}

func sinkItems(n int) m { return m{"push_items": items("sink", "p", "out", n)["items"]} }

func setState(value string) m {
	return m{"state_ops": []m{{"type": "upsert", "key": "k", "value": value}}}
}

// wantNumber checks a query whose $1 is the broker's id of the tenant.
func (q streamQuery) wantNumber(want int, sql string) {
	q.t.Helper()
	var got int
	sql = strings.ReplaceAll(sql, "$1", "(SELECT tenant_id FROM queen.stream_queries WHERE id = $1)")
	if err := q.db.QueryRow(q.t.Context(), sql, q.id).Scan(&got); err != nil || got != want {
		q.t.Errorf("%s: got %d, want %d; error %v", sql, got, want, err)
	}
}

func TestStreamRolesAndIsolation(t *testing.T) {
	t.Parallel()
	q, other := shared(t).newStreamQuery(t, ""), shared(t).newStreamQuery(t, "")
	consumer, reader := q.as(q.cluster.consume), q.as(q.cluster.read)
	consumer.post(200, "cycle", setState("mine")).has(`{"success":true}`)
	consumer.post(403, "cycle", sinkItems(1))
	consumer.want(403, "DELETE /streams/v1/queries/s", nil)
	for _, route := range []string{"queries", "cycle", "claim", "state/get", "state/partitions"} {
		reader.post(403, route, m{})
		q.as(q.cluster.produce).post(403, route, m{})
	}

	foreignQuery, foreignPartition := other, other
	foreignQuery.id, foreignPartition.partition = q.id, q.partition
	for _, foreign := range []streamQuery{foreignQuery, foreignPartition, q.as(other.cluster.full)} {
		foreign.post(404, "state/get", m{}).has(`{"success":false}`)
		foreign.post(200, "cycle", setState("theirs")).has(`{"success":false}`)
	}
	foreignQuery.post(404, "claim", m{})
	foreignQuery.post(404, "state/partitions", m{})
	foreignPartition.post(200, "claim", m{}).has(`{"partitions":[{"status":"missing","queue":""}]}`)
	other.want(200, "DELETE /streams/v1/queries/s", nil)
	reader.get("/streams/v1/queries").has(`{"queries":[{"name":"s","state_keys":1}]}`)
	consumer.post(200, "state/get", m{}).has(`{"rows":[{"value":"mine"}]}`)
}

func TestStreamsObeyPlanLimits(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, tc := range []struct {
		limit, plan string
		status      int
		body        m
	}{
		{"msgs", `{"max_msgs_per_sec":0.01,"msgs_burst":5}`, 429, sinkItems(5)},
		{"queues", `{"max_queues":1}`, 403, sinkItems(1)},
		{"partitions", `{"max_partitions_per_queue":1}`, 403, m{"push_items": []m{{"queue": "source", "partition": "new"}}}},
		{"batch", `{"max_batch_items":2}`, 413, sinkItems(3)},
		{"payload", `{"max_payload_bytes":20}`, 413, m{"push_items": []m{{"queue": "sink", "payload": strings.Repeat("x", 30)}}}},
		{"month", `{"monthly_msgs_quota":1}`, 403, sinkItems(3)},
		{"storage", `{"max_retained_bytes":400}`, 403, sinkItems(50)},
		{"storage", `{"max_retained_bytes":200}`, 403, setState(strings.Repeat("x", 200))},
	} {
		t.Run(tc.limit, func(t *testing.T) {
			q := shared(t).newStreamQuery(t, tc.plan)
			if tc.limit == "storage" {
				q.post(200, "cycle", tc.body) // as with pushes, a request may cross the limit by a tenth
			}
			q.post(tc.status, "cycle", tc.body).has(`{"limit":{"name":%q}}`, tc.limit)
			q.post(200, "cycle", m{"state_ops": []m{{"type": "delete", "key": "k"}}}).has(`{"success":true}`)
		})
	}
	q := shared(t).newStreamQuery(t, `{"stream_queries":1}`)
	q.want(403, "POST /streams/v1/queries", registration("second")).has(`{"success":false,"denied":true,"limit":{"limit":1}}`)
	q.want(200, "POST /streams/v1/queries", registration("s"))
}

func TestStreamStateIsEncryptedAndCountedAsStorage(t *testing.T) {
	t.Parallel()
	const retained = `SELECT retained_bytes + (SELECT coalesce(sum(bytes), 0) FROM queen.retained_ledger WHERE tenant_id = $1)
		FROM queen.tenants WHERE tenant_id = $1`
	const message = len(`{"n":0}`)
	q := shared(t).newStreamQuery(t, "")
	q.post(200, "cycle", setState("a longer value that is replaced"))
	q.want(200, "POST /api/v1/configure", m{"queue": "source", "options": m{"encryptionEnabled": true}})
	q.post(200, "cycle", setState("secret"))
	q.post(200, "state/get", m{}).has(`{"rows":[{"value":"secret"}]}`)
	q.wantNumber(0, `SELECT position('secret' IN value) FROM queen.stream_state WHERE tenant_id = $1`)
	q.wantNumber(message+len(`k"secret"`), retained)
	q.post(200, "queries", m{"name": "s", "source_queue": "source", "config_hash": "v2", "reset": true})
	q.wantNumber(message, retained)
	q.post(200, "cycle", setState("again")).has(`{"success":true}`)
	q.want(200, "DELETE /api/v1/resources/queues/source", nil)
	q.wantNumber(0, retained)
	q.get("/streams/v1/queries").has(`{"queries":[{"state_keys":0}]}`)
}

func TestStreamClientAggregatesAndFlushes(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), shared(t).newCluster(t, "")
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	sdk, err := client.New(client.Options{URLs: []string{c.proc.Credentials.GatewayURL}, Key: c.full})
	check(sdk, err)
	defer sdk.Close()
	stream, err := sdk.RegisterStream(ctx, wire.StreamRegistration{Name: "a/b", SourceQueue: "source", ConfigHash: "v1"})
	check(stream, err)
	c.push(t, items("source", "p", "m", 3))
	got, err := sdk.Pop(ctx, "source", client.PopOptions{Group: stream.Group, SubscriptionMode: client.FromAll})
	check(got, err)
	check(stream.Cycle(got[:1]).Set("count", 1).KeepLease().Commit(ctx))
	check(stream.Cycle(got[1:]).Set("count", 3).Commit(ctx))
	if _, err := stream.Cycle(got).Set("count", 6).Commit(ctx); !errors.Is(err, client.ErrLeaseLost) {
		t.Fatalf("a repeated cycle: %v", err)
	}

	idle, err := stream.Partitions(ctx, wire.StatePartitionsRequest{})
	check(idle, err)
	partition := idle.Partitions[0].PartitionID
	claim, err := stream.Claim(ctx, partition)
	check(claim, err)
	state, err := stream.State(ctx, partition.String(), wire.StateRequest{})
	check(state, err)
	check(stream.Flush(partition, claim.LeaseID).Delete("count").Push(client.Item{Queue: "sink", Payload: state.Rows[0].Value}).Commit(ctx))
	if got, err = sdk.Pop(ctx, "sink", client.PopOptions{}); len(got) != 1 || string(got[0].Data) != "3" {
		t.Errorf("sink: %+v, %v", got, err)
	}
	if deleted, err := sdk.DeleteStream(ctx, stream.Name); !deleted {
		t.Errorf("the query was not deleted: %v", err)
	}
}
