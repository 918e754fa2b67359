package store

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/kafka/coordinator"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

// kafkaPartitionCount is at most kafkawire.MaxPartitions even if an earlier release has imported a higher count, because
// gateways and the database do work for each partition.
const kafkaPartitionCount = `least(greatest(q.kafka_partitions, 1), 1024)`

const kafkaTopicColumns = `SELECT q.uid, q.name, ` + kafkaPartitionCount + `,
CASE WHEN q.retention_enabled OR q.cleanup_policy = 'compact' THEN q.retention_seconds ELSE 0 END, coalesce(q.cleanup_policy, ''),
q.kafka_partitions IS NOT NULL, (SELECT queen.current_epoch($1)) FROM queen.queues q WHERE q.tenant_id = $1`

// Indexes: queues (tenant_id, name), log_partitions (queue_id, name), log_consumers_pkey, log_segments_pkey.
var (
	allKafkaTopics     = statement(kafkaTopicColumns + ` ORDER BY q.name`)
	namedKafkaTopics   = statement(kafkaTopicColumns + ` AND q.name = ANY ($2::text[]) ORDER BY q.name`)
	kafkaPartitions    = statement(`SELECT coalesce(kafka_partitions, 1) FROM queen.queues WHERE tenant_id = $1 AND name = $2`)
	setKafkaPartitions = statement(`UPDATE queen.queues SET kafka_partitions = $2 WHERE id = $1`)
	useKafkaTopics     = statement(`UPDATE queen.queues SET kafka_partitions = 1
WHERE tenant_id = $1 AND name = ANY ($2::text[]) AND kafka_partitions IS NULL`)

	// A partition that has no row is empty. The timestamps -1 and -2 ask for the end and the start.
	findKafkaOffsets = statement(`SELECT w.n::integer, coalesce(o.next, 0), (SELECT queen.current_epoch($1)),
    CASE WHEN w.at >= 0 THEN floor(1000 * extract(epoch FROM queen.pending_since(p.id, o.next - 1)))::bigint END
FROM unnest($2::text[], $3::integer[], $4::bigint[]) WITH ORDINALITY AS w (queue, number, at, n)
JOIN queen.queues q ON q.tenant_id = $1 AND q.name = w.queue AND w.number < coalesce(q.kafka_partitions, 1)
LEFT JOIN LATERAL (SELECT x.id, x.log_start, x.last_offset FROM queen.log_partitions x
                    WHERE x.queue_id = q.id AND x.name = queen.kafka_partition_name(w.number) OFFSET 0) p ON true
CROSS JOIN LATERAL (SELECT CASE w.at WHEN -1 THEN coalesce(queen.rejoin_offset($1, q.name, p.id), p.last_offset + 1) WHEN -2 THEN p.log_start
    ELSE queen.offset_before(p.id, 'epoch'::timestamptz + w.at * interval '1 millisecond') + 1 END AS next OFFSET 0) o`)

	// Without topics, it reads the queues on which the group is known. Its cost follows their Kafka partitions only.
	// An offset passes the replays for other groups that follow it. librdkafka commits only after a record, so they would look like lag.
	readKafkaCommits = statement(`SELECT q.name, n.number,
    CASE WHEN k.committed >= 0 AND k.last_replay > k.committed THEN queen.nearest_job(k.id, $2, k.committed + 1) ELSE k.committed + 1 END,
    k.kafka_metadata
FROM queen.queues q
CROSS JOIN LATERAL generate_series(0, ` + kafkaPartitionCount + ` - 1) AS n (number)
CROSS JOIN LATERAL (SELECT c.committed, c.kafka_metadata, p.id, p.last_replay
                      FROM queen.log_partitions p JOIN queen.log_consumers c ON c.partition_id = p.id
                     WHERE p.queue_id = q.id AND p.name = queen.kafka_partition_name(n.number) AND c.consumer_group = $2 OFFSET 0) k
WHERE q.tenant_id = $1 AND q.name = ANY (coalesce($3::text[], ARRAY(
    SELECT r.queue FROM queen.group_registrations r WHERE r.tenant_id = $1 AND r.consumer_group = $2
    UNION SELECT x.name FROM queen.unregistered_groups u JOIN queen.queues x ON x.id = u.queue_id WHERE u.tenant_id = $1 AND u.consumer_group = $2)))
ORDER BY 1, 2`)

	commitKafkaOffsets = statement(`SELECT code, existing, in_range, rewound,
    ARRAY(SELECT queen.records_before(w.uid, $2, w.next) FROM unnest($7::uuid[], offsets) AS w (uid, next))
FROM queen.surviving_offsets(array_fill($1::uuid, ARRAY[coalesce(cardinality($7::uuid[]), 0)]), $7, $10, $8) AS offsets,
     queen.commit_kafka_offsets(
         p_tenant => $1, p_group => $2, p_member => $3, p_instance => $4, p_generation => $5, p_max => $6, p_partitions => $7,
         p_offsets => offsets, p_metadata => $9)`)
	advanceKafkaOffsets = hotStatement("advance Kafka offsets", `SELECT n, queen.records_before(($6::uuid[])[n], ($2::text[])[n], offsets[n])
FROM queen.surviving_offsets($1, $6, $9, $7) AS offsets, queen.advance_kafka_offsets($1, $2, $3, $4, $5, $6, offsets, $8) AS n`, true)
	deleteKafkaOffsets = statement(`SELECT queen.delete_kafka_offsets($1, $2, $3, $4)`)
	deleteKafkaRecords = statement(`SELECT log_start, code FROM queen.delete_kafka_records($1, $2, $3, $4)`)
)

// KafkaTopics returns the named queues, or all if names is nil, as Kafka topics. One read, no lock.
func (s *Store) KafkaTopics(ctx context.Context, tenant uuid.UUID, names []string) (topics []kafkawire.Topic, err error) {
	sql, args := namedKafkaTopics, []any{tenant, names}
	if names == nil {
		sql, args = allKafkaTopics, args[:1]
	}
	err = s.query(ctx, "list Kafka topics", sql, args, func(rows pgx.Rows) error {
		var t kafkawire.Topic
		err := rows.Scan(&t.ID, &t.Name, &t.Partitions, &t.RetentionSeconds, &t.CleanupPolicy, &t.Used, &t.Epoch)
		topics = append(topics, t)
		return err
	})
	return topics, err
}

// UseKafkaTopics marks queues as used by Kafka clients. Their idle partitions are then kept, so that offsets never restart.
func (s *Store) UseKafkaTopics(ctx context.Context, tenant uuid.UUID, names []string) error {
	const op = "use Kafka topics"
	return pg.Error(op, s.inTx(ctx, op, func(tx pgx.Tx) error {
		var b pgx.Batch
		b.Queue(lockTenant, tenant)
		b.Queue(useKafkaTopics, tenant, names)
		return tx.SendBatch(context.WithoutCancel(ctx), &b).Close()
	}))
}

// errValidated rolls back a change that was only to be validated.
var errValidated = wire.Errorf(wire.InvalidRequest, "validation only")

// ChangeKafkaTopic creates or alters a topic and provisions its partitions, all or nothing. Errors: wire.Conflict if a topic
// to create exists, or if the partition count would not grow; wire.NotFound; those of Configure.
func (s *Store) ChangeKafkaTopic(ctx context.Context, tenant uuid.UUID, c kafkawire.TopicChange, create bool, caps Caps) error {
	const op = "change Kafka topic"
	err := s.inTx(ctx, op, func(tx pgx.Tx) error {
		ctx := context.WithoutCancel(ctx)
		if _, err := tx.Exec(ctx, lockTenant, tenant); err != nil {
			return err
		}
		var count int32
		switch err := tx.QueryRow(ctx, kafkaPartitions, tenant, c.Queue).Scan(&count); {
		case err != nil && !errors.Is(err, pgx.ErrNoRows):
			return err
		case create && count > 0:
			return wire.Errorf(wire.Conflict, "topic %q already exists", c.Queue)
		case !create && count == 0:
			return wire.Errorf(wire.NotFound, "topic %q does not exist", c.Queue)
		case c.Partitions > 0 && c.Partitions <= count:
			return wire.Errorf(wire.Conflict, "topic %q has %d partitions, and the count can only grow", c.Queue, count)
		}
		if err := writeKafkaTopic(ctx, tx, tenant, c, count, caps); err != nil || !c.ValidateOnly {
			return err
		}
		return errValidated
	})
	if errors.Is(err, errValidated) {
		return nil
	}
	return pg.Error(op, err)
}

// writeKafkaTopic applies c to a topic of count partitions; 0 means that it is new.
func writeKafkaTopic(ctx context.Context, tx pgx.Tx, tenant uuid.UUID, c kafkawire.TopicChange, count int32, caps Caps) error {
	var pairs []Pair
	for n := range max(c.Partitions, 1) {
		pairs = append(pairs, Pair{c.Queue, kafkawire.PartitionName(n)})
	}
	counts := caps
	counts.Unbounded = Unbounded{} // applied below, with the retention of the request
	if c.RetentionSeconds != nil {
		counts.CompletedRetention = 0
	}
	if _, err := provisionOn(ctx, tx, tenant, pairs, counts); err != nil {
		return err
	}
	var q Queue
	if err := tx.QueryRow(ctx, queueForUpdate, tenant, c.Queue).Scan(q.fields()...); err != nil {
		return err
	}
	if err := applyTopicChange(&q, c, count == 0, caps.Unbounded); err != nil {
		return err
	}
	var b pgx.Batch
	b.Queue(rewriteQueue, append([]any{q.ID}, q.fields()[5:]...)...)
	b.Queue(setKafkaPartitions, q.ID, max(count, c.Partitions, 1))
	b.Queue(bumpConfig, tenant)
	return tx.SendBatch(ctx, &b).Close()
}

// FindKafkaOffsets answers ListOffsets in place: it replaces each Timestamp, which may be -1 for the end or -2 for the start,
// and sets Offset. Both are -1 if no message is that recent. known is false for a partition that Kafka clients cannot see.
func (s *Store) FindKafkaOffsets(ctx context.Context, tenant uuid.UUID, positions []coordinator.Position) (known []bool, err error) {
	n := len(positions)
	topics, partitions, times, known := make([]string, n), make([]int32, n), make([]int64, n), make([]bool, n)
	for i, p := range positions {
		topics[i], partitions[i], times[i] = p.Topic, p.Partition, p.Timestamp
	}
	err = s.query(ctx, "find Kafka offsets", findKafkaOffsets, []any{tenant, topics, partitions, times}, func(rows pgx.Rows) error {
		var ordinal int
		var offset int64
		var epoch int32
		var at *int64
		if err := rows.Scan(&ordinal, &offset, &epoch, &at); err != nil {
			return err
		}
		p := &positions[ordinal-1]
		p.Epoch = epoch
		switch known[ordinal-1] = true; {
		case at != nil:
			p.Offset, p.Timestamp = offset, *at
		case p.Timestamp >= 0:
			p.Offset, p.Timestamp = -1, -1
		default:
			p.Offset, p.Timestamp = offset, -1
		}
		return nil
	})
	return known, err
}

// KafkaCommits returns the committed offsets of a group in the named topics, or in all if topics is nil. One read, no lock.
func (s *Store) KafkaCommits(ctx context.Context, tenant uuid.UUID, group string, topics []string) (all []coordinator.Position, err error) {
	err = s.query(ctx, "read Kafka commits", readKafkaCommits, []any{tenant, group, topics}, func(rows pgx.Rows) error {
		var p coordinator.Position
		err := rows.Scan(&p.Topic, &p.Partition, &p.Offset, &p.Metadata)
		all = append(all, p)
		return err
	})
	return all, err
}

// CommitKafkaOffsets moves the cursors of a group if the commit comes from its current generation. Errors:
// wire.QuotaExceeded if the group is new and the tenant has maxGroups already.
func (s *Store) CommitKafkaOffsets(ctx context.Context, c *coordinator.Commit, maxGroups *int64) (r coordinator.Committed, err error) {
	var existing *int64
	var advanced []int64
	err = s.commit(needsHeartbeat(ctx), "commit Kafka offsets", commitKafkaOffsets,
		[]any{c.Tenant, c.Group, c.Member, c.Instance, c.Generation, maxGroups, c.Partitions, c.Offsets, c.Metadata, c.Epochs},
		[]any{&r.Code, &existing, &r.InRange, &r.Rewound, &advanced})
	for i, stored := range r.InRange {
		if stored && err == nil && r.Code == 0 {
			c.AddAdvance(i, advanced[i])
		}
	}
	if err == nil && existing != nil {
		err = tooManyGroups(*maxGroups, *existing)
	}
	return r, err
}

// AdvanceKafkaOffsets stores commits, of any tenants, in one transaction that waits for no lock. No two may name the same cursor.
// It reports which are stored whole. The others may be stored in part, and need CommitKafkaOffsets.
func (s *Store) AdvanceKafkaOffsets(ctx context.Context, commits []*coordinator.Commit) (stored []bool, err error) {
	type place struct{ commit, offset int }
	var places []place
	left := make([]int, len(commits))
	for i, commit := range commits {
		left[i] = len(commit.Offsets)
		for j := range commit.Offsets {
			places = append(places, place{i, j})
		}
	}
	n, of := len(places), func(i int) *coordinator.Commit { return commits[places[i].commit] }
	c := newCall()
	defer c.release()
	c.uuids(n, func(i int) uuid.UUID { return of(i).Tenant })
	c.texts(n, func(i int) string { return of(i).Group })
	c.texts(n, func(i int) string { return of(i).Member })
	c.texts(n, func(i int) string { return of(i).Instance })
	c.int4s(n, func(i int) int32 { return of(i).Generation })
	c.uuids(n, func(i int) uuid.UUID { return of(i).Partitions[places[i].offset] })
	c.int8s(n, func(i int) int64 { return of(i).Offsets[places[i].offset] })
	c.byteas(n, func(i int) []byte { return of(i).Metadata[places[i].offset] })
	c.int4s(n, func(i int) int32 {
		if of(i).Epochs == nil {
			return 0
		}
		return of(i).Epochs[places[i].offset]
	})
	err = s.run(ctx, advanceKafkaOffsets, c, func(row [][]byte) {
		at := places[asInt8(row[0])-1]
		left[at.commit]--
		commits[at.commit].AddAdvance(at.offset, asInt8(row[1]))
	})
	if err != nil {
		return nil, err
	}
	for _, missing := range left {
		stored = append(stored, missing == 0)
	}
	return stored, nil
}

// DeleteKafkaOffsets deletes the cursors of a group in some partitions of a topic, and reports whether the topic exists.
func (s *Store) DeleteKafkaOffsets(ctx context.Context, tenant uuid.UUID, d kafkawire.Deletion) (exists bool, err error) {
	err = s.commit(ctx, "delete Kafka offsets", deleteKafkaOffsets, []any{tenant, d.Group, d.Queue, d.Partitions}, []any{&exists})
	return exists, err
}

// DeleteKafkaRecords deletes the segments of a topic's partition that end before an offset, or with -1 all of them.
func (s *Store) DeleteKafkaRecords(ctx context.Context, tenant uuid.UUID, topic string, partition int32, offset int64) (r kafkawire.LogStart, err error) {
	err = s.commit(ctx, "delete Kafka records", deleteKafkaRecords, []any{tenant, topic, partition, offset}, []any{&r.Offset, &r.Code})
	return r, err
}
