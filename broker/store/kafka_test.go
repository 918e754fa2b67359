package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/broker/internal/kafka/coordinator"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// joinKafkaGroup adds a member to a group, in the one step of old protocol versions.
func joinKafkaGroup(ctx context.Context, db *Store, tenant uuid.UUID, group, member string, maxGroups *int64) error {
	req := &kmsg.JoinGroupRequest{
		SessionTimeoutMillis: 300_000, RebalanceTimeoutMillis: 300_000, ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}},
	}
	return db.UpdateKafkaGroup(ctx, tenant, group, true, maxGroups, func(g *coordinator.Group) { g.Join(req, kafkawire.Client{}, member) })
}

func (h *hunter) kafkaCommit() *coordinator.Commit {
	c := &coordinator.Commit{Tenant: h.tenant, Group: h.group(), Generation: -1}
	for _, p := range h.partitions() {
		c.Partitions, c.Offsets, c.Metadata = append(c.Partitions, p.UID), append(c.Offsets, 0), append(c.Metadata, nil)
	}
	return c
}

// The group's row comes and goes meanwhile, because half the members leave again.
func TestConcurrentJoinsLoseNoKafkaMember(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	const groups, members = 5, 12
	var all sync.WaitGroup
	for i := range groups * members {
		all.Go(func() {
			group, id := fmt.Sprint("g", i/members), fmt.Sprint("m", i)
			err := joinKafkaGroup(w.ctx, w.store, w.tenant, group, id, nil)
			if err == nil && i%2 == 0 {
				err = w.store.UpdateKafkaGroup(w.ctx, w.tenant, group, false, nil, func(g *coordinator.Group) { g.Leave(id, nil) })
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	list, err := w.store.KafkaGroups(w.ctx, w.tenant, nil)
	if err != nil || len(list) != groups || slices.ContainsFunc(list, func(g coordinator.Summary) bool { return g.Members != members/2 }) {
		t.Errorf("groups %+v, error %v; want %d with %d members each", list, err, groups, members/2)
	}
}

// Each case has a stable group of generation 1 whose member m has committed offset 5 of 10. All share one transaction.
func TestSharedKafkaCommitsStoreOnlyValidAdvances(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	l := w.lane("Default")
	w.push(l, 10)
	type commit = coordinator.Commit
	cases := []struct {
		name   string
		change func(*commit)
		sql    string // $1 is the group
		stored bool
	}{
		{name: "a member", stored: true},
		{name: "a static member", change: func(c *commit) { c.Instance = "pod" }, stored: true},
		{name: "the same offset", change: func(c *commit) { c.Offsets[0] = 5 }, stored: true},
		{name: "during the join phase", sql: "UPDATE queen.kafka_groups SET state = 'PreparingRebalance' WHERE name = $1", stored: true},
		{name: "no group", change: func(c *commit) { c.Generation = -1 }, sql: "DELETE FROM queen.kafka_groups WHERE name = $1", stored: true},
		{name: "from outside", change: func(c *commit) { c.Generation = -1 }},
		{name: "an old generation", change: func(c *commit) { c.Generation = 0 }},
		{name: "another member", change: func(c *commit) { c.Member = "other" }},
		{name: "another instance", change: func(c *commit) { c.Instance = "other" }},
		{name: "another tenant", change: func(c *commit) { c.Tenant, c.Generation = uuid.New(), -1 }},
		{name: "a rewind", change: func(c *commit) { c.Offsets[0] = 4 }},
		{name: "beyond the end", change: func(c *commit) { c.Offsets[0] = 11 }},
		{name: "a deleted group", sql: "DELETE FROM queen.kafka_groups WHERE name = $1"},
		{name: "before the assignment", sql: "UPDATE queen.kafka_groups SET state = 'CompletingRebalance' WHERE name = $1"},
		{name: "an expired member", sql: "UPDATE queen.kafka_members SET expires_at = now() WHERE group_name = $1"},
		{name: "a pending member", sql: "UPDATE queen.kafka_members SET protocols = NULL WHERE group_name = $1"},
		{name: "a lease", sql: "UPDATE queen.log_consumers SET worker_id = gen_random_uuid(), batch_end = 6, lease_expires_at = now() WHERE consumer_group = $1"},
		{name: "a locked group"},
		{name: "a locked cursor"},
	}
	var commits []*commit
	for _, c := range cases {
		w.exec(`WITH g AS (INSERT INTO queen.kafka_groups (tenant_id, name, state, generation) VALUES ($1, $2, 'Stable', 1)),
     m AS (INSERT INTO queen.kafka_members VALUES ($1, $2, 'm', 'pod', '', '', 0, 0, '{range}', NULL, 1, 1, NULL, now() + '1 day'))
INSERT INTO queen.log_consumers (partition_id, consumer_group, committed) VALUES ($3, $2, 4)`, w.tenant, c.name, l.id)
		if c.sql != "" {
			w.exec(c.sql, c.name)
		}
		next := &commit{Tenant: w.tenant, Group: c.name, Member: "m", Generation: 1, Partitions: []uuid.UUID{l.uid}, Offsets: []int64{10}, Metadata: [][]byte{nil}}
		if commits = append(commits, next); c.change != nil {
			c.change(next)
		}
	}
	var stored []bool
	err := pgx.BeginFunc(w.ctx, w.pool, func(tx pgx.Tx) error {
		_, err := tx.Exec(w.ctx, `SELECT FROM queen.kafka_groups g, queen.log_consumers k WHERE g.name = 'a locked group' AND k.consumer_group = 'a locked cursor' FOR UPDATE`)
		if err == nil {
			stored, err = w.store.AdvanceKafkaOffsets(w.ctx, commits)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range cases {
		want := int64(4)
		if c.stored {
			want = commits[i].Offsets[0] - 1
		}
		if got := w.cursor(l, c.name); stored[i] != c.stored || got.Committed != want || got.Consumed != want-4 {
			t.Errorf("%s: stored is %t and the cursor %v, want %t and %d", c.name, stored[i], got, c.stored, want)
		}
	}
}

func TestAbandonedKafkaGroupsFreeTheirPlace(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	join := func(group string) error { return joinKafkaGroup(w.ctx, w.store, w.tenant, group, "m", new(int64(1))) }
	abandon := func() { w.exec("UPDATE queen.kafka_members SET expires_at = now() WHERE tenant_id = $1", w.tenant) }
	if err, over := join("a"), join("b"); err != nil || over == nil || wire.AsError(over).Code != wire.QuotaExceeded {
		t.Fatalf("the first group: %v; one over the limit: %v", err, over)
	}
	abandon()
	if err := join("b"); err != nil {
		t.Fatalf("after the first group was abandoned: %v", err)
	}
	for _, want := range []int64{0, 1} {
		if n, err := w.store.PurgeKafkaGroups(w.ctx); n != want || err != nil {
			t.Errorf("purged %d groups, want %d: %v", n, want, err)
		}
		abandon()
	}
}

func TestIdleKafkaPartitionsAreKept(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	err := w.store.ChangeKafkaTopic(w.ctx, w.tenant, kafkawire.TopicChange{Queue: "topic", Partitions: 2}, true, Caps{})
	if err == nil {
		_, err = w.store.Provision(w.ctx, w.tenant, []Pair{{"topic", "0"}, {"topic", "2"}, {"queue", "Default"}, {"used", "Default"}}, Caps{})
	}
	if err == nil {
		err = w.store.UseKafkaTopics(w.ctx, w.tenant, []string{"used"})
	}
	if err != nil {
		t.Fatal(err)
	}
	rows, _ := w.pool.Query(w.ctx, `SELECT q.name || '/' || p.name FROM queen.idle_partitions('0', 100) i
JOIN queen.log_partitions p ON p.id = i.partition_id JOIN queen.queues q ON q.id = p.queue_id WHERE i.tenant_id = $1 ORDER BY 1`, w.tenant)
	if idle, err := pgx.CollectRows(rows, pgx.RowTo[string]); err != nil || !slices.Equal(idle, []string{"queue/Default", "topic/0", "topic/2"}) {
		t.Errorf("idle partitions: %v, error %v", idle, err)
	}
}

// commitKafka commits an offset from outside any group, as a broker does: in a shared transaction if possible.
func (w *world) commitKafka(group string, offset int64, metadata int, maxGroups *int64, lanes ...lane) (code int16, err error) {
	c := &coordinator.Commit{Tenant: w.tenant, Group: group, Generation: -1}
	for _, l := range lanes {
		c.Partitions, c.Offsets, c.Metadata = append(c.Partitions, l.uid), append(c.Offsets, offset), append(c.Metadata, make([]byte, metadata))
	}
	if stored, err := w.store.AdvanceKafkaOffsets(w.ctx, []*coordinator.Commit{c}); err != nil || stored[0] {
		return 0, err
	}
	r, err := w.store.CommitKafkaOffsets(w.ctx, c, maxGroups)
	return r.Code, err
}

// newTopic makes the world's queue a topic, and returns its partitions.
func (w *world) newTopic(partitions int32) (lanes []lane) {
	w.exec("UPDATE queen.queues SET kafka_partitions = $2 WHERE id = $1", w.id, partitions)
	for n := range partitions {
		lanes = append(lanes, w.lane(kafkawire.PartitionName(n)))
	}
	return lanes
}

func TestAKafkaGroupReadsEveryPartitionOfItsTopic(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	lanes, invisible := w.newTopic(2), w.lane("other")
	w.push(lanes[0], 10)
	w.push(lanes[1], 1)
	w.push(invisible, 3)
	w.exec("INSERT INTO queen.log_consumers (partition_id, consumer_group, committed) VALUES ($1, 'audit', 9), ($2, 'audit', 2)", lanes[0].id, invisible.id)
	completed := func(l lane) int { return w.count("SELECT queen.completed_upto($1)", l.id) }
	if code, err := w.commitKafka("billing", 1, 0, nil, lanes[1]); code != 0 || err != nil {
		t.Fatal(code, err)
	}
	if completed(lanes[0]) != -1 || completed(invisible) != 2 {
		t.Errorf("completed up to %d in partition 0 and %d outside the topic, want -1 and 2", completed(lanes[0]), completed(invisible))
	}
	if groups, err := w.store.Groups(w.ctx, w.tenant); err != nil || len(groups) != 2 || groups[1].Name != "billing" || groups[1].Pending != 10 {
		t.Errorf("groups %+v, error %v; want a lag of 10 for billing", groups, err)
	}
	if commits, err := w.store.KafkaCommits(w.ctx, w.tenant, "billing", nil); err != nil || len(commits) != 1 {
		t.Errorf("commits %+v, error %v; want none for partition 0", commits, err)
	}
	if _, err := w.commitKafka("billing", 10, 0, nil, lanes[0]); err != nil || completed(lanes[0]) != 9 {
		t.Errorf("after the commit, completed up to %d: %v", completed(lanes[0]), err)
	}
}

func TestKafkaCommitMetadataIsLimitedPerTenant(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	lanes := w.newTopic(4)
	for i, c := range []struct {
		group    string
		metadata int // for each of the four partitions
		want     *kerr.Error
	}{
		{"a", 1 << 20, nil},
		{"a", 1 << 20, nil},
		{"b", 129, kerr.OffsetMetadataTooLarge},
		{"b", 128, nil},
		{"b", 129, kerr.OffsetMetadataTooLarge},
		{"a", 1 << 19, nil},
		{"b", 4096, nil},
	} {
		if code, err := w.commitKafka(c.group, 0, c.metadata, nil, lanes...); err != nil || kerr.TypedErrorForCode(code) != c.want {
			t.Errorf("commit %d: code %d, error %v; want %v", i, code, err, c.want)
		}
	}
}

func TestUnusedKafkaOffsetsExpireOnlyToMakeRoom(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	l, limit := w.newTopic(1)[0], new(int64(3))
	commit := func(group string) error { return only(w.commitKafka(group, 0, 0, limit, l)) }
	age := func(group string, days int) {
		w.exec("UPDATE queen.unregistered_groups SET last_poll_at = last_poll_at - $2::integer * interval '1 day' WHERE consumer_group = $1", group, days)
	}
	err := errors.Join(commit("recent"), commit("abandoned"), commit("member"), joinKafkaGroup(w.ctx, w.store, w.tenant, "member", "m", limit))
	if err != nil {
		t.Fatal(err)
	}
	age("recent", 6)
	age("abandoned", 8)
	age("member", 9)
	if err := commit("new"); err != nil {
		t.Fatalf("a group in place of the abandoned one: %v", err)
	}
	if err := commit("another"); err == nil || wire.AsError(err).Code != wire.QuotaExceeded {
		t.Errorf("a group over the limit: %v", err)
	}
	var left []string
	w.scan("SELECT array_agg(consumer_group ORDER BY consumer_group) FROM queen.log_consumers WHERE partition_id = $1", []any{l.id}, &left)
	if !slices.Equal(left, []string{"member", "new", "recent"}) {
		t.Errorf("groups with offsets: %v", left)
	}
}

func TestDeletingKafkaRecordsKeepsTheCounters(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	l := w.newTopic(1)[0]
	w.push(l, 3, 3, 3)
	w.exec(`UPDATE queen.log_partitions p SET (segments, retained_bytes, oldest_live_at) = (
    SELECT count(*), sum(raw_bytes), min(created_at) FROM queen.log_segments WHERE partition_id = p.id) WHERE p.id = $1`, l.id)
	for _, c := range []struct{ offset, start int64 }{{0, 0}, {4, 3}, {2, 3}, {6, 6}, {-1, 9}} {
		got, err := w.store.DeleteKafkaRecords(w.ctx, w.tenant, w.queue, 0, c.offset)
		if err != nil || got != (kafkawire.LogStart{Offset: c.start}) {
			t.Fatalf("before %d: %+v, error %v; want the start %d", c.offset, got, err, c.start)
		}
		if w.count(`SELECT count(*) FROM queen.log_partitions p, LATERAL (
    SELECT count(*) AS n, coalesce(sum(raw_bytes), 0) AS bytes, min(created_at) AS oldest FROM queen.log_segments
     WHERE partition_id = p.id AND base_offset >= p.log_start) s
WHERE p.id = $1 AND (p.segments, p.retained_bytes, p.oldest_live_at) IS NOT DISTINCT FROM (s.n, s.bytes, s.oldest)`, l.id) != 1 {
			t.Errorf("before %d: the partition's counters differ from its segments", c.offset)
		}
	}
	if n := w.count(`SELECT count(*) FROM queen.log_segments s JOIN queen.log_trims t USING (partition_id)
WHERE partition_id = $1 AND s.base_offset >= t.segments_from AND s.base_offset < t.segments_below`, l.id); n != 3 {
		t.Errorf("%d segments are left to the sweep, want 3", n)
	}
}

// The deletion takes a job that waits for its retry, a whole lease and half of another.
func TestDeletingKafkaRecordsOfAnUnorderedQueue(t *testing.T) {
	t.Parallel()
	j := newWorld(t).newJobs("max_batch = 3")
	j.push(j.lane, 3, 2, 3)
	j.exec(`UPDATE queen.log_partitions p SET (segments, retained_bytes) = (
    SELECT count(*), sum(raw_bytes) FROM queen.log_segments WHERE partition_id = p.id) WHERE p.id = $1`, j.lane.id)
	deleteBefore := func(offset, start, pending int64) {
		t.Helper()
		got, err := j.store.DeleteKafkaRecords(j.ctx, j.tenant, j.queue, 0, offset)
		if err != nil || got != (kafkawire.LogStart{Offset: start}) || j.depth().Pending != pending {
			t.Fatalf("before %d: %+v with %d pending, error %v; want the start %d with %d", offset, got, j.depth().Pending, err, start, pending)
		}
	}
	waiting := known(0, wire.AckRetry)
	waiting.Delay, waiting.DelayGiven = time.Hour, true
	j.ack(j.group(j.lane, j.expect(1, "0-0#1"), waiting))
	deleted := j.expect(1, "1-1#1")
	j.expect(3, "2-4#1")
	deleteBefore(3, 3, 5)

	j.ack(j.group(j.lane, deleted, known(1, wire.AckRetry)))
	j.makeDue("true")
	j.ack(j.group(j.lane, j.expect(3, "3-4#2"), known(4, wire.AckCompleted)))
	j.expect(1, "5-5#1")
	deleteBefore(-1, 8, 0)

	j.makeDue("true")
	j.push(j.lane, 1)
	j.ack(j.group(j.lane, j.expect(3, "8-8#1"), known(8, wire.AckCompleted)))
	if c := j.cursor(j.lane, wire.QueueModeGroup); c.Committed != 8 || j.spans() != 0 {
		t.Errorf("cursor %v with %d spans", c, j.spans())
	}
}
