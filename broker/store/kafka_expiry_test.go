package store

import (
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/kafka/coordinator"
	"github.com/queengate/queengate/wire"
)

const eightDaysPass = "UPDATE queen.unregistered_groups SET last_poll_at = last_poll_at - interval '8 days' WHERE tenant_id = $1"

// abandonedGroup returns a world whose only group, "old", last committed eight days ago.
func abandonedGroup(t *testing.T) (*world, lane) {
	t.Helper()
	w := newWorld(t)
	l := w.newTopic(1)[0]
	if code, err := w.commitKafka("old", 0, 0, nil, l); code != 0 || err != nil {
		t.Fatal(code, err)
	}
	w.exec(eightDaysPass, w.tenant)
	return w, l
}

func TestRefusedRequestsExpireNoGroup(t *testing.T) {
	t.Parallel()
	w, l := abandonedGroup(t)
	for _, refused := range []string{
		`seek_group_within(1, $1, 'new', 'misspelt', NULL, NULL) WHERE moved = 0`,
		`seek_group_within(1, $1, 'new', '` + w.queue + `', 'misspelt', NULL) WHERE moved = 0`,
		`register_group_within(1, $1, 'new', 'absent', 'all', NULL, false, 0, NULL) WHERE outcome = 'full'`,
		`register_scope_within(1, $1, 'new', 'sales', '', 'all', NULL, false, 0, NULL) WHERE outcome = 'full'`,
		`commit_kafka_offsets($1, 'new', 'unknown', '', 1, 1, '{` + l.uid.String() + `}', '{0}', '{""}') WHERE code = 25`,
	} {
		if w.count("SELECT count(*) FROM queen."+refused+" AND existing IS NULL", w.tenant) != 1 {
			t.Fatalf("another result from %s", refused)
		}
		if w.count("SELECT count(*) FROM queen.log_consumers WHERE partition_id = $1 AND consumer_group = 'old'", l.id) != 1 ||
			w.count("SELECT count(*) FROM queen.expired_groups WHERE tenant = $1", w.tenant) != 0 {
			t.Fatalf("the group expired in %s", refused)
		}
	}
}

// This test calls the routines and records no activity in the background.
func TestEveryUsePostponesAGroupsExpiry(t *testing.T) {
	t.Parallel()
	w, l := abandonedGroup(t)
	join := func() error { return joinKafkaGroup(w.ctx, w.store, w.tenant, "old", "m", nil) }
	for name, use := range map[string]func() error{
		"seek": func() error {
			return only(w.store.Seek(w.ctx, w.tenant, "old", w.queue, "", wire.Seek{ToEnd: true}, nil))
		},
		"commit": func() error { return only(w.commitKafka("old", 0, 0, nil, l)) },
		"shared commit": func() error {
			return only(w.store.AdvanceKafkaOffsets(w.ctx, []*coordinator.Commit{
				{Tenant: w.tenant, Group: "old", Generation: -1, Partitions: []uuid.UUID{l.uid}, Offsets: []int64{0}, Metadata: [][]byte{nil}},
			}))
		},
		"join": join,
		"heartbeat": func() error {
			if err := join(); err != nil {
				return err
			}
			w.exec(eightDaysPass, w.tenant)
			w.exec("UPDATE queen.kafka_members SET expires_at = expires_at - interval '3 seconds' WHERE tenant_id = $1", w.tenant)
			return only(w.store.TouchKafkaMember(w.ctx, w.tenant, "old", "m"))
		},
	} {
		w.exec(eightDaysPass, w.tenant)
		if err := use(); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		w.exec("SELECT queen.delete_kafka_groups($1, '{old}')", w.tenant)
		if _, err := w.commitKafka("new", 0, 0, new(int64(1)), l); err == nil || wire.AsError(err).Code != wire.QuotaExceeded {
			t.Fatalf("a new group after the old one's %s: %v", name, err)
		}
	}
}

func TestExpiryWaitsForACommitInProgress(t *testing.T) {
	t.Parallel()
	w, l := abandonedGroup(t)
	created := make(chan error, 1)
	err := pgx.BeginFunc(w.ctx, w.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(w.ctx, `SELECT queen.commit_kafka_offsets($1, 'old', '', '', -1, 1, ARRAY[$2::uuid], '{0}', '{""}')`, w.tenant, l.uid); err != nil {
			return err
		}
		go func() { created <- only(w.commitKafka("new", 0, 0, new(int64(1)), l)) }()
		w.waiting(1)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := <-created; err == nil || wire.AsError(err).Code != wire.QuotaExceeded {
		t.Errorf("a new group during the old one's commit: %v", err)
	}
}
