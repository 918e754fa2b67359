package janitor

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/broker/internal/kafka/coordinator"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// join lets the only member of the Kafka group "k" join, or join again, with the given metadata.
func (w *world) join(metadata []byte) {
	w.t.Helper()
	w.check(w.UpdateKafkaGroup(w.t.Context(), w.tenant, "k", true, nil, func(g *coordinator.Group) {
		req := &kmsg.JoinGroupRequest{
			ProtocolType: "consumer", SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 600_000,
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: metadata}},
		}
		if len(g.Members) > 0 {
			req.MemberID = "m"
		}
		g.Join(req, kafkawire.Client{}, "m")
		g.Now = g.Now.Add(time.Minute) // past the delay of a first rebalance
		g.Expire()
	}))
}

func subscription(topics ...string) []byte {
	return (&kmsg.ConsumerMemberMetadata{Topics: topics}).AppendTo(nil)
}

// After the steps, three messages arrive in a partition on which only "audit" has a cursor, and it completes them.
func TestReadersWithoutACursor(t *testing.T) {
	t.Parallel()
	const unnamed = wire.QueueModeGroup
	type steps []func(*world)
	create := func(w *world) {
		w.queue("q", `"retentionEnabled":true,"completedRetentionSeconds":60,"namespace":"ns"`)
	}
	poll := func(w *world) { w.register(unnamed, "q") }
	pollScope := func(group string) func(*world) {
		return func(w *world) {
			_, err := w.RegisterScope(w.t.Context(), store.Scope{Tenant: w.tenant, Namespace: "ns"}, group, store.Seed{Mode: wire.SeedAll})
			w.check(err)
		}
	}
	remove := func(group string) func(*world) {
		return func(w *world) {
			_, err := w.DeleteGroup(w.t.Context(), w.tenant, group, "q", true)
			w.check(err)
		}
	}
	subscribeLater := func(w *world) {
		_, err := w.SetSubscription(w.t.Context(), w.tenant, unnamed, time.Now())
		w.check(err)
	}
	claim := func(w *world) {
		w.exec("SELECT queen.seed_cursors($1, $2)", []int64{w.partition("q", "other").ID}, []string{unnamed})
	}
	savePollTime := func(w *world) { w.exec("UPDATE queen.queues SET default_poll_at = now() - interval '1 hour'") }
	join := func(w *world) { w.join(subscription("other", "q")) }
	unsubscribe := func(w *world) { w.join(subscription("other")) }
	leave := func(w *world) {
		w.check(w.UpdateKafkaGroup(w.t.Context(), w.tenant, "k", false, nil, func(g *coordinator.Group) { g.Leave("m", nil) }))
	}
	week := func(w *world) {
		w.exec("UPDATE queen.kafka_subscriptions SET expires_at = expires_at - interval '7 days'")
	}

	for name, c := range map[string]struct {
		steps  steps
		reader string
	}{
		"no other group":               {steps{create}, ""},
		"empty poll":                   {steps{create, poll, subscribeLater}, unnamed},
		"poll before the queue exists": {steps{poll, create}, unnamed},
		"namespace poll":               {steps{pollScope(unnamed), create}, unnamed},
		"named namespace poll":         {steps{pollScope("g"), create}, "g"},
		"claim without a registration": {steps{create, claim}, unnamed},
		"only a poll time is recorded": {steps{create, savePollTime}, unnamed},
		"deleted default group":        {steps{create, pollScope(unnamed), claim, remove(unnamed), savePollTime}, ""},
		"poll after a deletion":        {steps{create, poll, remove(unnamed), pollScope(unnamed)}, unnamed},
		"live Kafka member":            {steps{join, create, unsubscribe, join, week, remove("k")}, "k"},
		"stopped Kafka group":          {steps{create, join, leave}, "k"},
		"abandoned Kafka group":        {steps{create, join, leave, week}, ""},
		"unsubscribed Kafka group":     {steps{create, join, unsubscribe, week}, ""},
		"deleted Kafka group":          {steps{create, join, leave, remove("k")}, ""},
		"malformed subscription":       {steps{create, func(w *world) { w.join(subscription("q", "x")[:10]) }}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, ctx := newWorld(t), t.Context()
			for _, step := range c.steps {
				step(w)
			}
			p := w.partition("q", "Default")
			w.push(p, time.Hour, 3)
			w.commit(p, "audit", 2)

			q, err := w.LookupQueue(ctx, w.tenant, "q")
			w.check(err)
			queues, err := w.Queues(ctx, w.tenant, store.ResourceFilter{})
			w.check(err)
			var partitions []store.PartitionSummary
			_, err = w.EachPartitionSummary(ctx, w.tenant, store.ResourceFilter{}, func(p *store.PartitionSummary) {
				partitions = append(partitions, *p)
			})
			w.check(err)
			preview, err := w.PreviewRetention(ctx, q, wire.QueueOptions{MaxWaitTimeSeconds: 60})
			w.check(err)
			groups, err := w.Groups(ctx, w.tenant)
			w.check(err)
			got := map[string]int64{"queue": queues[0].Pending, "partition": partitions[0].Pending, "preview": preview.Unfinished, "lag": 0}
			for _, g := range groups {
				got["lag"] += g.Pending
			}
			var want int64
			if c.reader != "" {
				want, got["depth"] = 3, 0
				_, err := w.EachDepth(ctx, q, c.reader, 0, func(d store.PartitionDepth) { got["depth"] += d.Pending })
				w.check(err)
			}
			w.turn()
			got["retained"] = w.number("SELECT last_offset + 1 - log_start FROM queen.log_partitions WHERE id = $1", p.ID)
			for figure, n := range got {
				if n != want {
					t.Errorf("%s: %d messages, want %d", figure, n, want)
				}
			}
		})
	}
}

func TestKafkaReadersShowAsPollingBeforeTheyCommit(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.join(subscription("q"))
	all, err := w.KafkaActivity(t.Context(), w.tenant)
	if err != nil || len(all) != 1 || all[0].Queue != "q" || all[0].LastPoll.IsZero() {
		t.Errorf("got %+v, error %v", all, err)
	}
}

func TestReadersAreBounded(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.queue("q", "")
	var missing []string
	for i := range 10_000 {
		missing = append(missing, fmt.Sprint("missing", i))
	}
	w.join(subscription("q"))
	w.join(subscription(missing...))
	for _, name := range []string{"a", "b", "c", "q"} {
		w.exec("SELECT queen.record_default_poll($1, $2, NULL, NULL, 2), queen.record_default_poll($1, NULL, $2, '', 2)", w.tenant, name)
	}
	for query, want := range map[string]int64{
		"count(*) FROM queen.kafka_subscriptions":                10_000,
		"count(*) FROM queen.group_registrations":                3,
		"count(*) FROM queen.scope_registrations":                2,
		"cardinality(queen.queue_readers(id)) FROM queen.queues": 2,
		"queen.count_groups(tenant_id) FROM queen.queues":        1,
	} {
		if n := w.number("SELECT " + query); n != want {
			t.Errorf("%s: %d, want %d", query, n, want)
		}
	}
}

// Offsets 0 to 11 expire, and 12 to 14 stay.
func TestExpiryCountsUnfinishedMessages(t *testing.T) {
	t.Parallel()
	const byAge = `"retentionEnabled":true,"retentionSeconds":60`
	for name, c := range map[string]struct {
		options string
		groups  func(*world, store.Partition)
		want    int64
	}{
		"no reader":      {byAge, at(nil), 12},
		"all finished":   {byAge, at(map[string]int64{"a": 13}), 0},
		"slowest reader": {byAge, at(map[string]int64{"a": 4, "b": 9}), 7},
		"two age limits": {`"retentionEnabled":true,"retentionSeconds":5000,"maxWaitTimeSeconds":60`, at(map[string]int64{"a": 4}), 7},
		"reader without a cursor": {byAge, func(w *world, p store.Partition) {
			w.register("late", "q")
			w.exec("DELETE FROM queen.log_consumers")
			w.commit(p, "a", 13)
		}, 12},
		"job cancelled ahead": {byAge + `,"unordered":true`, func(w *world, p store.Partition) {
			w.exec(`INSERT INTO queen.log_consumers (partition_id, consumer_group, committed, handed_to, unfinished, leases, cancels, next_cancelled)
				VALUES ($1, 'a', 1, 1, 0, 0, 1, 5)`, p.ID)
			w.exec("INSERT INTO queen.cancelled_jobs VALUES ($1, 5, 'a')", p.ID)
			w.commit(p, "b", 9)
		}, 9},
		"jobs finished ahead": {byAge + `,"unordered":true`, func(w *world, p store.Partition) {
			w.exec(`INSERT INTO queen.log_consumers (partition_id, consumer_group, committed, handed_to, unfinished, leases)
				VALUES ($1, 'a', 0, 10, 2, 0), ($1, 'b', 1, 14, 6, 0)`, p.ID)
			w.exec(`INSERT INTO queen.log_spans (partition_id, consumer_group, first_offset, last_offset, leased_from, due, deliveries)
				SELECT $1, *, 0, now(), 1 FROM (VALUES ('a', 1, 2), ('b', 2, 3), ('b', 10, 13)) s`, p.ID)
		}, 5}, // 1, 2, 3, 10 and 11
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.queue("q", c.options)
			p := w.partition("q", "p")
			w.push(p, 2*time.Hour, 8)
			w.push(p, time.Hour, 4)
			w.push(p, 0, 3)
			c.groups(w, p)
			q, err := w.LookupQueue(t.Context(), w.tenant, "q")
			w.check(err)
			preview, err := w.PreviewRetention(t.Context(), q, q.Options)
			w.check(err)
			w.turn()
			w.exec("UPDATE queen.retention_history SET at = now() - interval '2 days'")
			w.turn() // folds the history
			points, err := w.RetentionHistory(t.Context(), w.tenant, "q", store.Span{From: time.Unix(0, 0), To: time.Now(), Width: time.Hour}, false)
			w.check(err)
			if len(points) != 1 || points[0].Unfinished != c.want || preview.Unfinished != c.want {
				t.Errorf("history %+v and preview %+v, want %d unfinished", points, preview, c.want)
			}
		})
	}
}
