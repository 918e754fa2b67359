package store

import (
	"context"
	"reflect"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/kafka/coordinator"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

// Limits of a tenant's Kafka groups with members, whatever its plan. Concurrent joins can exceed the bytes by one member each.
const (
	maxKafkaGroups     = 10_000
	maxKafkaGroupBytes = 64 << 20
)

var (
	lockKafkaGroup = statement(`SELECT locked, existing FROM queen.lock_kafka_group($1, $2, $3, $4)`)
	// One statement, so that a reader without the lock sees the group and its members at the same moment.
	readKafkaGroup = statement(`SELECT clock_timestamp(), g.state, g.generation, g.protocol_type, g.protocol, g.leader, g.deadline,
    m.id, m.instance_id, m.client_id, m.client_host, m.session_ms, m.rebalance_ms, m.protocols, m.metadata, m.joined_for,
    m.assigned_in, m.assignment, m.expires_at
FROM queen.kafka_groups g JOIN queen.kafka_members m ON m.tenant_id = g.tenant_id AND m.group_name = g.name
WHERE g.tenant_id = $1 AND g.name = $2 ORDER BY m.id`)
	otherKafkaGroups = statement(`SELECT count(*), coalesce(sum(bytes), 0)::bigint FROM queen.kafka_groups WHERE tenant_id = $1 AND name <> $2`)
	saveKafkaGroup   = statement(`UPDATE queen.kafka_groups
SET state = $3, generation = $4, protocol_type = $5, protocol = $6, leader = $7, deadline = $8, bytes = $9
WHERE tenant_id = $1 AND name = $2`)
	saveKafkaMember = statement(`INSERT INTO queen.kafka_members AS m (tenant_id, group_name, id, instance_id, client_id, client_host,
    session_ms, rebalance_ms, protocols, metadata, joined_for, assigned_in, assignment, expires_at)
VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14)
ON CONFLICT (tenant_id, group_name, id) DO UPDATE SET client_id = $5, client_host = $6, session_ms = $7, rebalance_ms = $8,
    protocols = $9, metadata = $10, joined_for = $11, assigned_in = $12, assignment = $13, expires_at = greatest(m.expires_at, $14)`)
	deleteKafkaMember = statement(`DELETE FROM queen.kafka_members WHERE tenant_id = $1 AND group_name = $2 AND id = $3`)
	deleteKafkaGroup  = statement(`SELECT queen.delete_kafka_groups($1, ARRAY[$2::text])`)
	touchKafkaMember  = statement(`SELECT known, due, state, generation, joined_for FROM queen.touch_kafka_member($1, $2, $3)`)
	purgeKafkaGroups  = statement(`SELECT queen.purge_kafka_groups(NULL, 100) + queen.purge_kafka_producers(100000, 10000)`)

	// Groups with live members, and as Empty those that have only cursors.
	listKafkaGroups = statement(`WITH live AS (
    SELECT g.name, g.state, g.protocol_type, count(*) AS members, g.bytes
      FROM queen.kafka_groups g JOIN queen.kafka_members m ON m.tenant_id = g.tenant_id AND m.group_name = g.name
     WHERE g.tenant_id = $1 AND ($2::text[] IS NULL OR g.name = ANY ($2)) AND m.expires_at > now() AND m.protocols IS NOT NULL
     GROUP BY 1, 2, 3, 5
)
SELECT * FROM live
UNION
SELECT c.consumer_group, 'Empty', 'consumer', 0, 0 FROM (
    SELECT consumer_group FROM queen.unregistered_groups WHERE tenant_id = $1
    UNION ALL SELECT consumer_group FROM queen.group_registrations WHERE tenant_id = $1) c
 WHERE ($2::text[] IS NULL OR c.consumer_group = ANY ($2)) AND c.consumer_group NOT IN (SELECT name FROM live)
   AND c.consumer_group <> '` + wire.QueueModeGroup + `'
ORDER BY 1`)
)

// loadKafkaGroup reads a group; one without members is Empty.
func loadKafkaGroup(ctx context.Context, db queryer, tenant uuid.UUID, name string) (*coordinator.Group, error) {
	g := &coordinator.Group{State: coordinator.Empty}
	err := queryOn(ctx, db, "read Kafka group", readKafkaGroup, []any{tenant, name}, func(rows pgx.Rows) error {
		m := new(coordinator.Member)
		g.Members = append(g.Members, m)
		return rows.Scan(&g.Now, &g.State, &g.Generation, &g.ProtocolType, &g.Protocol, &g.Leader, &g.Deadline,
			&m.ID, &m.Instance, &m.Client.ID, &m.Client.Host, &m.SessionMs, &m.RebalanceMs, &m.Protocols, &m.Metadata, &m.JoinedFor,
			&m.AssignedIn, &m.Assignment, &m.Expires)
	})
	return g, err
}

// KafkaGroup returns a Kafka group without its expired members. One read, no lock.
func (s *Store) KafkaGroup(ctx context.Context, tenant uuid.UUID, name string) (*coordinator.Group, error) {
	conn, err := s.acquire(ctx, "read Kafka group")
	if err != nil {
		return nil, err
	}
	defer conn.Release()
	g, err := loadKafkaGroup(ctx, conn, tenant, name)
	g.Expire()
	return g, err
}

// KafkaGroups lists the named groups, or all if names is nil, that have Kafka members or cursors. One read, no lock.
func (s *Store) KafkaGroups(ctx context.Context, tenant uuid.UUID, names []string) (all []coordinator.Summary, err error) {
	err = s.query(ctx, "list Kafka groups", listKafkaGroups, []any{tenant, names}, func(rows pgx.Rows) error {
		var g coordinator.Summary
		err := rows.Scan(&g.Name, &g.State, &g.ProtocolType, &g.Members, &g.Bytes)
		all = append(all, g)
		return err
	})
	return all, err
}

// UpdateKafkaGroup locks a Kafka group, expires its members, calls apply and saves the changes. apply may run more than once,
// and may add a member to a group without any only if create is set. Errors: wire.QuotaExceeded over maxGroups (nil: no
// limit) or the fixed limits.
func (s *Store) UpdateKafkaGroup(ctx context.Context, tenant uuid.UUID, name string, create bool, maxGroups *int64, apply func(*coordinator.Group)) error {
	const op = "update Kafka group"
	err := s.inTx(needsHeartbeat(ctx), op, func(tx pgx.Tx) error {
		ctx := context.WithoutCancel(ctx)
		var locked bool
		var existing *int64
		switch err := tx.QueryRow(ctx, lockKafkaGroup, tenant, name, create, maxGroups).Scan(&locked, &existing); {
		case pg.State(err) == stateClosed:
			return errClosed.Because(err)
		case err != nil:
			return err
		case existing != nil:
			return tooManyGroups(*maxGroups, *existing)
		case !locked:
			apply(&coordinator.Group{State: coordinator.Empty})
			return nil
		}
		g, err := loadKafkaGroup(ctx, tx, tenant, name)
		if err == nil && g.Now.IsZero() {
			err = tx.QueryRow(ctx, databaseTime).Scan(&g.Now)
		}
		if err != nil {
			return err
		}
		size, before := g.Size(), make(map[string]coordinator.Member, len(g.Members))
		for _, m := range g.Members {
			before[m.ID] = *m
		}
		g.Expire()
		if apply(g); g.Size() > size {
			if err := checkKafkaLimits(ctx, tx, tenant, name, g.Size()); err != nil {
				return err
			}
		}
		return tx.SendBatch(ctx, kafkaGroupWrites(tenant, name, g, before)).Close()
	})
	return pg.Error(op, err)
}

func checkKafkaLimits(ctx context.Context, tx pgx.Tx, tenant uuid.UUID, name string, size int) error {
	var groups, bytes int
	if err := tx.QueryRow(ctx, otherKafkaGroups, tenant, name).Scan(&groups, &bytes); err != nil {
		return err
	}
	if groups >= maxKafkaGroups || bytes+size > maxKafkaGroupBytes {
		return wire.Errorf(wire.QuotaExceeded, "a cluster may have %d active Kafka groups with %d MiB of subscriptions and assignments; stop unused consumers",
			maxKafkaGroups, maxKafkaGroupBytes>>20)
	}
	return nil
}

// kafkaGroupWrites returns the statements that save a group whose members were before. It empties before.
func kafkaGroupWrites(tenant uuid.UUID, name string, g *coordinator.Group, before map[string]coordinator.Member) *pgx.Batch {
	var b pgx.Batch
	if len(g.Members) == 0 {
		b.Queue(deleteKafkaGroup, tenant, name)
		return &b
	}
	b.Queue(saveKafkaGroup, tenant, name, g.State, g.Generation, g.ProtocolType, g.Protocol, g.Leader, g.Deadline, g.Size())
	for _, m := range g.Members {
		if !reflect.DeepEqual(*m, before[m.ID]) {
			b.Queue(saveKafkaMember, tenant, name, m.ID, m.Instance, m.Client.ID, m.Client.Host, m.SessionMs, m.RebalanceMs,
				m.Protocols, m.Metadata, m.JoinedFor, m.AssignedIn, m.Assignment, m.Expires)
		}
		delete(before, m.ID)
	}
	for id := range before {
		b.Queue(deleteKafkaMember, tenant, name, id)
	}
	return &b
}

// TouchKafkaMember renews a member's session and returns the state of its group, which it does not lock.
func (s *Store) TouchKafkaMember(ctx context.Context, tenant uuid.UUID, group, member string) (st coordinator.Status, err error) {
	err = s.commit(needsHeartbeat(ctx), "Kafka heartbeat", touchKafkaMember, []any{tenant, group, member},
		[]any{&st.Known, &st.Due, &st.State, &st.Generation, &st.JoinedFor})
	return st, err
}

// PurgeKafkaGroups deletes some Kafka groups whose members have all expired, and some old positions of producers. It returns
// how many of both. The offsets of the groups stay.
func (s *Store) PurgeKafkaGroups(ctx context.Context) (removed int64, err error) {
	err = s.commit(ctx, "purge Kafka groups", purgeKafkaGroups, nil, []any{&removed})
	return removed, err
}
