package store

import (
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/internal/testkit"
)

func fromProducer(s Segment, id int64, epoch int16) Segment {
	s.Producers = append(s.Producers, kafkawire.Producer{ID: id, Epoch: epoch, Next: int32(s.Count)})
	return s
}

func (w *world) wantProducers(want ...int64) {
	w.t.Helper()
	var got []int64
	if w.scan("SELECT array_agg(producer_id ORDER BY producer_id) FROM queen.kafka_producers", nil, &got); !slices.Equal(got, want) {
		w.t.Errorf("the producers %v have rows, want %v", got, want)
	}
}

func TestKafkaEpochsAreCheckedUnderThePartitionLock(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	locked, free := w.lane("locked"), w.lane("free")
	noError(w.store.PushBundle(w.ctx, []Segment{fromProducer(fromProducer(w.segmentOf(locked, "a", "b"), 1, 0), 2, 0), w.segmentOf(free, "a")}))
	tx := noError(w.connect().Begin(w.ctx))
	noError(tx.Exec(w.ctx, "SELECT FROM queen.log_partitions WHERE id = $1 FOR NO KEY UPDATE", locked.id))
	noError(tx.Exec(w.ctx, "UPDATE queen.kafka_producers SET epoch = 1"))

	late := fromProducer(fromProducer(fromProducer(w.segmentOf(locked, "c", "d", "e"), 1, 0), 2, 0), 3, 0)
	got := noError(w.store.PushBundle(w.ctx, []Segment{
		late, fromProducer(w.segmentOf(free, "a"), 4, 0), fromProducer(w.segmentOf(lane{id: 1 << 40}, "a"), 5, 0), w.segmentOf(w.lane("other"), "a"),
	}))
	for i, want := range []PushStatus{PushBusy, PushDuplicate, PushMissing, PushStored} {
		if got[i].Status != want {
			t.Errorf("segment %d has the status %d, want %d", i, got[i].Status, want)
		}
	}

	done := make(chan PushVerdict, 1)
	go func() {
		v := PushVerdict{Status: PushBusy}
		for v.Status == PushBusy {
			v = noError(w.store.PushBundleWait(w.ctx, []Segment{late}))[0]
		}
		done <- v
	}()
	testkit.Eventually(t, testkit.Patience, "the push to wait", func() (waits bool) {
		w.scan("SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'", nil, &waits)
		return waits
	})
	noError(0, tx.Commit(w.ctx))
	if v := <-done; v.Status != PushFenced || !slices.Equal(v.Fenced, []int64{1, 2}) {
		t.Errorf("the push that waited: %+v", v)
	}
	w.wantProducers(1, 2)
	if v := noError(w.store.PushBundle(w.ctx, []Segment{fromProducer(w.segmentOf(free, "b"), 1, 0)}))[0]; v.Status != PushStored {
		t.Errorf("the old epoch in another partition: %+v", v)
	}
}

func TestKafkaProducersExpireAndAreLimitedPerTenant(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	other := uuid.New()
	ours, theirs := w.lane("p"), noError(w.store.Provision(w.ctx, other, []Pair{{"q", "p"}}, Caps{}))[0]
	// A producer's id is its age in hours.
	const insert = "INSERT INTO queen.kafka_producers SELECT $1, n, $2, now() - n * interval '1 hour', 0, 0 FROM unnest($3::int[]) n"
	w.exec(insert, ours.id, w.tenant, []int{1, 2, 3, 25, 26})
	w.exec(insert, theirs.ID, other, []int{23, 27})
	noError(w.store.PushBundle(w.ctx, []Segment{fromProducer(w.segmentOf(ours, "a"), 26, 0)}))
	if n := noError(w.store.PurgeKafkaGroups(w.ctx)); n != 2 {
		t.Errorf("%d rows were purged, want 2", n)
	}
	w.wantProducers(1, 2, 3, 23, 26)
	w.exec("SELECT queen.purge_kafka_producers(2, 100)")
	w.wantProducers(1, 23, 26)
}
