package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestAClaimWaitsForACursorLongerThanCommitsTake(t *testing.T) {
	t.Parallel()
	j := newWorld(t).newJobs("")
	j.push(j.lane, 5)
	j.exec(`CREATE FUNCTION slow_claim() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN PERFORM pg_sleep(0.1); NEW.last_error := current_setting('lock_timeout'); RETURN NEW; END $$;
		CREATE TRIGGER slow_claim BEFORE INSERT ON queen.log_spans FOR EACH ROW EXECUTE FUNCTION slow_claim()`)
	defer j.exec("DROP FUNCTION slow_claim CASCADE")
	for i := range 5 {
		j.expect(1, fmt.Sprintf("%d-%d#1", i, i))
	}
	var first, last time.Duration
	j.scan("SELECT min(last_error::interval), max(last_error::interval) FROM queen.log_spans", nil, &first, &last)
	if first != defaultCursorWait || last < 300*time.Millisecond {
		t.Errorf("the lock timeout went from %v to %v, want from %v to three commits", first, last, defaultCursorWait)
	}
	ctx := dbwork.WithLockWait(t.Context(), dbwork.LockWait{Timeout: defaultCursorWait})
	if j.store.commits.observe(time.Millisecond); j.store.lockTimeout(ctx) != defaultCursorWait {
		t.Errorf("after a fast commit, the wait is %v", j.store.lockTimeout(ctx))
	}
}

func TestALockTimeoutKeepsTheResultsOfEarlierCommits(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	locked, ordered := w.newJobs(""), w.lane("ordered")
	unseeded := w.lane("unseeded")
	locked.push(locked.lane, 1)
	w.push(ordered, 2)
	w.push(unseeded, 1)
	job := locked.expect(1, "0-0#1")
	lease, _ := w.lease(ordered, 1)
	tx, err := w.pool.Begin(w.ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(w.ctx) }()
	if _, err := tx.Exec(w.ctx, fmt.Sprintf(`SET LOCAL idle_in_transaction_session_timeout = 0;
		SELECT FROM queen.log_consumers k, queen.log_partitions p WHERE k.partition_id = %d AND p.id = %d FOR UPDATE`, locked.lane.id, unseeded.id)); err != nil {
		t.Fatal(err)
	}
	ctx, done := dbwork.WithLockWait(w.ctx, dbwork.LockWait{}), known(0, wire.AckCompleted)
	jobAck := w.group(locked.lane, job, done)
	jobAck.Unordered = true

	acked, err := w.store.AckBundle(ctx, []AckGroup{jobAck, w.group(ordered, lease, done)})
	if err != nil || !pg.LockTimeout(acked[0].Err) || !acked[1].Items[0].Success {
		t.Errorf("acks: %+v, %v", acked, err)
	}
	claimed, err := w.store.ClaimBundle(ctx, []Claim{w.claim(wire.QueueModeGroup, unseeded), w.claim(wire.QueueModeGroup, ordered)})
	if err != nil || claimed[0][0].Status != ClaimSkipped || claimed[1][0].Status != ClaimTook {
		t.Errorf("claims: %+v, %v", claimed, err)
	}
	if _, err := w.store.TransactBundle(ctx, nil, []AckGroup{jobAck}); !pg.LockTimeout(err) {
		t.Errorf("transaction: %v, want a lock timeout", err)
	}
}

func TestAnAckSetsItsLockTimeoutBeforeItsRoutineRuns(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	w.exec(`CREATE FUNCTION note_timeout() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN NEW.last_error := current_setting('lock_timeout'); RETURN NEW; END $$;
		CREATE TRIGGER note_timeout BEFORE UPDATE ON queen.log_consumers FOR EACH ROW EXECUTE FUNCTION note_timeout()`)
	defer w.exec("DROP FUNCTION note_timeout CASCADE")
	for round := range 8 { // PostgreSQL changes to a generic plan after five
		ctx, want := dbwork.WithLockWait(w.ctx, dbwork.LockWait{Timeout: 3 * time.Second}), "3s"
		if round%2 == 1 {
			ctx, want = w.ctx, "5s"
		}
		j := w.newJobs("")
		j.push(j.lane, 1)
		acks := []AckGroup{j.runJob(0, wire.AckCompleted)}
		for _, status := range []wire.AckStatus{wire.AckCompleted, wire.AckRetry} {
			l := w.lane(fmt.Sprint(round, status))
			w.push(l, 1)
			lease, _ := w.lease(l, 1)
			acks = append(acks, w.group(l, lease, known(0, status)))
		}
		for i, v := range noError(w.store.AckBundle(ctx, acks)) {
			var got string
			if w.scan("SELECT last_error FROM queen.log_consumers WHERE partition_id = $1", []any{v.PartitionID}, &got); got != want {
				t.Errorf("round %d, ack %d: the lock timeout was %s, want %s", round, i, got, want)
			}
		}
	}
}
