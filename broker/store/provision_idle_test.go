package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
)

func TestIdlePartitionsGiveWayUpToTenTimesTheLimit(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	tenant, caps := uuid.New(), Caps{MaxPartitions: new(int64(2))}
	add := func(name any, refusal string) {
		t.Helper()
		_, err := w.store.Provision(w.ctx, tenant, []Pair{{"q", fmt.Sprint("p", name)}}, caps)
		if (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
			t.Fatalf("partition %v: got %v, want %q", name, err, refusal)
		}
	}
	// Kafka partition 1 always counts, which leaves room for one more.
	if err := w.store.ChangeKafkaTopic(w.ctx, tenant, kafkawire.TopicChange{Queue: "q", Partitions: 2}, true, caps); err != nil {
		t.Fatal(err)
	}
	for i := range 19 {
		add(i, "")
		add("early", "partition limit is reached") // the last one still waits for its first message
		w.exec(`UPDATE queen.log_partitions SET created_at = now() - interval '2 minutes'
			WHERE queue_id IN (SELECT id FROM queen.queues WHERE tenant_id = $1)`, tenant)
		levels, err := w.store.Levels(w.ctx, []uuid.UUID{tenant})
		if want := int64(max(1, (i+2)/10)); err != nil || levels[tenant]["partitions"] != want {
			t.Fatalf("with %d idle partitions: got %v, %v; want level %d", i+1, levels, err, want)
		}
	}
	add("last", "ten times")
	if idle, err := w.store.IdlePartitions(w.ctx, tenant, 1); err != nil || idle["q"] != 19 {
		t.Errorf("got %v, %v; want 19 idle partitions", idle, err)
	}
}
