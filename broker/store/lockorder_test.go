package store

import (
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// A deletion locks a partition and then its cursors. A transaction that updates a cursor twice makes PostgreSQL check the
// foreign key again, which locks them in the opposite order.
func TestNoWriterHoldsACursorWhileItWaitsForThePartition(t *testing.T) {
	t.Parallel()
	for name, write := range map[string]func(*world, AckGroup) error{
		"ack with next": func(w *world, ack AckGroup) error {
			return only(w.store.AckBundle(w.ctx, []AckGroup{ack}))
		},
		"transaction with next": func(w *world, ack AckGroup) error {
			return only(w.store.TransactBundle(w.ctx, nil, []AckGroup{ack}))
		},
		"forced dead letter": func(w *world, ack AckGroup) error {
			// Not ForceDeadLetterHead, whose earlier statement would do the waiting.
			return only(w.pool.Exec(w.ctx, forceDeadLetterHead, w.tenant, ack.Partition, ack.Group, 0, uuid.New(), nil, nil, nil, "by hand", nil))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			l, next := w.seededLane("a")
			w.push(l, 1, 1)
			lease, _ := w.lease(l, 1)
			ack := w.group(l, lease, known(0, wire.AckCompleted))
			ack.Next = &next

			deletion := w.connect()
			if _, err := deletion.Exec(w.ctx, "BEGIN; SELECT FROM queen.log_partitions FOR UPDATE"); err != nil {
				t.Fatal(err)
			}
			done := make(chan error, 1)
			go func() { done <- write(w, ack) }()
			testkit.Eventually(t, 30*time.Second, "the writer waits or is done", func() (waits bool) {
				w.scan("SELECT count(*) > 0 FROM pg_stat_activity WHERE $1 = ANY (pg_blocking_pids(pid))", []any{deletion.PgConn().PID()}, &waits)
				return waits || len(done) > 0
			})
			if _, err := deletion.Exec(w.ctx, "SELECT FROM queen.log_consumers FOR UPDATE NOWAIT; COMMIT"); err != nil {
				t.Errorf("a deletion would deadlock: %v", err)
			}
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			var committed int64
			if w.scan("SELECT committed FROM queen.log_consumers", nil, &committed); committed != 0 {
				t.Errorf("the cursor is at %d, want 0", committed)
			}
		})
	}
}
