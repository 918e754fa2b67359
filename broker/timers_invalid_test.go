package broker

import (
	"fmt"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// Earlier releases imported such rows. Each fault is in a partition of its own, ahead of the valid timer.
func TestInvalidRowsDoNotHoldUpOtherTimers(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := serveTimers(t, setup(t, nil).pool, nil)
	w.switchTimers(`{"timersFire":false}`)
	for i, damage := range []string{
		"UPDATE queen.timers SET deliver_at = '-infinity' WHERE queue = $1",
		"UPDATE queen.timers SET raw_bytes = 2147483647 WHERE queue = $1",
		"UPDATE queen.timers SET txn = repeat('x', 70000) WHERE queue = $1",
		"UPDATE queen.log_partitions p SET last_offset = 9223372036854775806 FROM queen.queues q WHERE q.id = p.queue_id AND q.name = $1",
		`WITH gone AS (DELETE FROM queen.timers WHERE queue = $1 RETURNING *)
		 INSERT INTO queen.timers SELECT tenant_id, message_id, 1e9, deliver_at, created_at, updated_at, raw_bytes, shard, queue,
		    timer_key || n, txn, producer_sub, payload FROM gone, generate_series(1, 600) n`,
	} {
		queue := fmt.Sprint("invalid-", i)
		w.schedule(scheduleOp(queue, "a", 0), scheduleOp(queue, "b", 0))
		if tag, err := w.pool.Exec(t.Context(), damage, queue); err != nil || tag.RowsAffected() == 0 {
			t.Fatalf("%s: %v, %v", damage, tag, err)
		}
	}
	w.schedule(scheduleOp("valid", "k", 0))
	w.switchTimers(`{"timersFire":true}`)
	if got := w.awaitFired("valid"); len(got) != 1 {
		t.Errorf("got %d messages, want 1", len(got))
	}
}
