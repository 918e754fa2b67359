package contract

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

const popSource = "source?consumerGroup=streams.s&subscriptionMode=all&batch=200&partitions=4"

// runner sends the requests of an SDK's stream runner, for one query and one partition.
type runner struct {
	*service
	query, partition, lease string
}

// newRunner registers a query and leases the messages a, b and c.
func newRunner(t *testing.T) *runner {
	t.Parallel()
	r := &runner{service: serve(t, nil)}
	r.query = r.register("v1", false, 200)["query_id"].(string)
	r.push("source", "p", "a", "b", "c")
	r.next()
	return r
}

// next pops the source and returns the transaction ids.
func (r *runner) next() string {
	got := r.some(popSource)
	r.partition, r.lease = got.Messages[0].PartitionID, got.Messages[0].LeaseID
	return got.IDs()
}

func (r *runner) register(hash string, reset bool, status int) m {
	body := m{"name": "s", "source_queue": "source", "sink_queue": nil, "config_hash": hash, "reset": reset}
	return decode[m](r.t, r.do("POST", "/streams/v1/queries", text(r.t, body)).want(r.t, status))
}

func (r *runner) post(route string, members m) reply {
	body := m{"query_id": r.query, "partition_id": r.partition, "consumer_group": "streams.s"}
	maps.Copy(body, members)
	return r.do("POST", "/streams/v1/"+route, text(r.t, body))
}

func (r *runner) cycle(success bool, members m) wire.CycleResult {
	r.t.Helper()
	got := decode[wire.CycleResult](r.t, r.post("cycle", members).want(r.t, 200))
	if got.Success != success {
		r.t.Fatalf("cycle %v: %+v", members, got)
	}
	return got
}

func (r *runner) acking(status string, count int) m {
	return m{"transactionId": "", "leaseId": r.lease, "status": status, "count": count}
}

func (r *runner) state(filter m) (rows []string) {
	r.t.Helper()
	for _, row := range decode[wire.StatePage](r.t, r.post("state/get", filter).want(r.t, 200)).Rows {
		rows = append(rows, row.Key+"="+string(row.Value))
	}
	return rows
}

func (r *runner) sink() popped { return r.pop("sink?batch=200&autoAck=true") }

func (r *runner) expect(want string, got ...any) {
	r.t.Helper()
	if text := strings.TrimSpace(fmt.Sprintln(got...)); text != want {
		r.t.Errorf("got %q, want %q", text, want)
	}
}

func upsert(key string, value any) m { return m{"type": "upsert", "key": key, "value": value} }

func TestStreamRegistrationResetsOnlyOnAnotherHash(t *testing.T) {
	r := newRunner(t)
	r.cycle(true, m{"state_ops": []m{upsert("k", 1)}, "ack": r.acking("completed", 3)})
	same := r.register("v1", true, 200)
	r.expect("false false [k=1]", same["fresh"], same["reset"], r.state(nil))
	conflict := r.register("v2", false, 409)
	r.expect("false true", conflict["success"], strings.Contains(conflict["error"].(string), "config_hash mismatch"))
	listed := decode[struct{ Queries []wire.StreamQuery }](t, r.do("GET", "/streams/v1/queries", "")).Queries[0]
	r.expect("v1 1 2", listed.ConfigHash, listed.StateKeys, listed.StateBytes)
	reset := r.register("v2", true, 200)
	r.expect(r.query+" true []", reset["query_id"], reset["reset"], r.state(nil), r.pop(popSource).IDs())
	for _, want := range []string{"true", "false"} {
		r.expect(want, decode[m](t, r.do("DELETE", "/streams/v1/queries/s", ""))["deleted"])
	}
	r.cycle(false, nil)
}

func TestStreamCycleCommitsOnce(t *testing.T) {
	r := newRunner(t)
	sinks := []m{{"queue": "sink", "partition": "", "data": 1, "link": m{"offset": 0}}}
	var wg sync.WaitGroup
	for range 6 {
		wg.Go(func() {
			r.post("cycle", m{"state_ops": []m{upsert("n", 3)}, "push_items": sinks, "ack": r.acking("completed", 3)})
		})
	}
	wg.Wait()
	r.push("source", "p", "d")
	r.expect("1 [n=3] d", len(r.sink().Messages), r.state(nil), r.next())
}

func TestStreamCycleThatFailsWritesNothing(t *testing.T) {
	r := newRunner(t)
	for status, faults := range map[int][]m{
		200: {
			{"ack": m{"leaseId": uuid.New()}},
			{"ack": m{}},
			{"consumer_group": "other"},
			{"query_id": uuid.New()},
			{"partition_id": uuid.New()},
			{"state_ops": []m{upsert("k", 1), {"type": "merge", "key": "k"}}},
		},
		400: {
			{"query_id": nil},
			{"partition_id": "p"},
			{"release_lease": "false"},
			{"ack": r.acking("ok", -1)},
			{"ack": true},
			{"push_items": []m{{}}},
			{"push_items": []m{{"queue": ""}}},
			{"state_ops": []m{{"type": "delete"}}},
			{"state_ops": []m{upsert(strings.Repeat("k", wire.MaxStateKeyBytes+1), 1)}},
		},
		413: {{"state_ops": []m{upsert("k", strings.Repeat("v", wire.MaxStateValueBytes))}}},
	} {
		for _, fault := range faults {
			body := m{"state_ops": []m{upsert("k", 1)}, "push_items": []m{{"queue": "sink"}}, "ack": r.acking("ok", 3)}
			maps.Copy(body, fault)
			r.expect("false", decode[wire.CycleResult](t, r.post("cycle", body).want(t, status)).Success)
		}
	}
	r.expect("[] 0 3", r.state(nil), len(r.sink().Messages), r.cycle(true, m{"ack": r.acking("ok", 3)}).Ack.Count)
}

func TestStreamGateKeepsTheRestLeased(t *testing.T) {
	r := newRunner(t)
	gate := m{"ack": r.acking("completed", 2), "release_lease": false}
	ack := r.cycle(true, gate).Ack
	r.cycle(false, gate) // a retry must not pass the third message
	r.expect("2 false", ack.Count, ack.LeaseReleased, r.pop(popSource).IDs())
	ack = r.cycle(true, m{"ack": r.acking("failed", 1), "release_lease": false}).Ack
	r.expect("0 true c", ack.Count, ack.LeaseReleased, r.next())
	r.push("source", "p", "d")
	r.expect("1", r.cycle(true, m{"ack": r.acking("ok", 99), "release_lease": false}).Ack.Count)
}

func TestStreamSinksDropDuplicatesAndRecreateQueues(t *testing.T) {
	r := newRunner(t)
	body := m{"push_items": []m{{"queue": "sink", "transactionId": "x"}, {"queue": "sink", "transactionId": "y"}}, "ack": nil}
	r.push("sink", "Default", "x")
	r.expect("[{sink Default queued 1}]", r.cycle(true, body).Pushes)
	again := r.cycle(true, body)
	r.expect("duplicate <nil> 2", again.Pushes[0].Status, again.Ack, len(r.sink().Messages))
	r.do("DELETE", "/api/v1/resources/queues/sink", "").want(t, 200)
	r.expect("[{sink Default queued 0}]", r.cycle(true, body).Pushes)
}

func TestStreamStateOrderAndFilters(t *testing.T) {
	r := newRunner(t)
	r.expect("9", r.cycle(true, m{"state_ops": []m{
		upsert("gone", 1),
		{"type": "delete", "key": "gone"},
		{"type": "delete", "key": "%"},
		upsert("%", nil),
		{"type": "upsert", "key": ""},
		upsert("\x00", "\x00"),
		upsert("w\x1f1", m{"windowEnd": 10}), upsert("w\x1f2", m{"windowEnd": 10.5}), upsert("w\x1f3", m{"windowEnd": "1"}),
	}}).StateApplied)
	r.expect("6 3", len(r.state(m{"keys": []string{}})), len(r.state(m{"keys": nil, "key_prefix": "w\x1f"})))
	r.expect("[%=null]", r.state(m{"key_prefix": "%"}))
	r.expect("[={} %=null]", r.state(m{"keys": []string{"%", "gone", ""}}))
	r.expect("[w\x1f1={\"windowEnd\":10}]", r.state(m{"ripe_at_or_before": 10}))
	r.expect("[\x00=\"\\u0000\"]", r.state(m{"after": "", "limit": 1}))
	r.cycle(true, m{"state_ops": []m{upsert("large", strings.Repeat("v", 1<<20)), {"type": "delete", "key": "%"}}})
	r.expect("6 []", len(r.state(nil)), r.state(m{"key_prefix": "%"}))
	r.post("state/get", m{"query_id": uuid.New()}).want(t, 404)
}

func TestStreamClaimLeasesOnlyIdlePartitions(t *testing.T) {
	r := newRunner(t)
	claim := func() string {
		got := decode[wire.StreamClaimed](t, r.post("claim", m{"partition_ids": []any{r.partition, uuid.New()}}).want(t, 200))
		if got.Partitions[0].Status == "claimed" {
			r.lease = got.LeaseID.String()
		}
		r.expect("missing 30", got.Partitions[1].Status, got.LeaseSeconds)
		return got.Partitions[0].Status
	}
	r.expect("busy", claim())
	r.cycle(true, m{"ack": r.acking("ok", 3)})
	r.expect("claimed busy", claim(), claim())
	r.push("source", "p", "d")
	r.expect("", r.pop(popSource).IDs())
	flush := m{"ack": r.acking("completed", 0), "push_items": []m{{"queue": "sink"}}}
	r.cycle(true, flush)
	r.cycle(false, flush)
	r.expect("backlog d 1", claim(), r.next(), len(r.sink().Messages))
}

func TestStreamPartitionsArePaged(t *testing.T) {
	r := newRunner(t)
	r.cycle(true, m{"state_ops": []m{upsert("a", 1), upsert("b", 1)}})
	r.push("source", "q", "d")
	r.next()
	r.cycle(true, m{"state_ops": []m{upsert("a", 1)}})
	list := func(filter m) wire.StatePartitions {
		return decode[wire.StatePartitions](t, r.post("state/partitions", filter).want(t, 200))
	}
	first := list(m{"limit": 1})
	second := list(m{"limit": 1, "after": first.Next})
	r.expect("true true", first.Partitions[0] != second.Partitions[0], second.Next == nil)
	r.expect("[]", list(m{"untouched_for_ms": 3_600_000}).Partitions)
}

// talkStreams exercises every stream route for the OpenAPI check.
func (d *document) talkStreams(tenant uuid.UUID) {
	post := func(route string, body m) m { return d.ask(tenant, "POST", "/streams/v1/"+route, body, 200) }
	query := post("queries", m{"name": "s", "source_queue": "source", "config_hash": "v1"})["query_id"]
	d.ask(tenant, "POST", "/api/v1/push", m{"items": []m{{"queue": "source", "payload": 1}}}, 201)
	got := list(d.ask(tenant, "GET", "/api/v1/pop/queue/source", nil, 200)["messages"])[0].(m)
	for range 2 { // committed, then rejected
		post("cycle", m{
			"query_id": query, "partition_id": got["partitionId"], "ack": m{"leaseId": got["leaseId"]},
			"state_ops": []m{upsert("k", 1)}, "push_items": []m{{"queue": "sink"}},
		})
	}
	post("state/get", m{"query_id": query, "partition_id": got["partitionId"]})
	post("state/partitions", m{"query_id": query})
	post("claim", m{"query_id": query, "partition_ids": []any{got["partitionId"]}})
	d.ask(tenant, "GET", "/streams/v1/queries?name=s", nil, 200)
	d.ask(tenant, "DELETE", "/streams/v1/queries/s", nil, 200)
}
