package store

import (
	"fmt"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestARefusedBundleWritesNothingAndNamesTheCause(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	lock := func(t *testing.T, rows string, l lane) {
		tx, err := w.pool.Begin(w.ctx)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = tx.Rollback(w.ctx) })
		if _, err := tx.Exec(w.ctx, fmt.Sprintf("SELECT FROM queen.%s = %d FOR UPDATE", rows, l.id)); err != nil {
			t.Fatal(err)
		}
	}
	const push, ack = "[1] []", "[] [1]"
	var bad lane
	var s Segment
	var g AckGroup
	for name, tt := range map[string]struct {
		refused string
		spoil   func(*testing.T)
	}{
		"duplicate":         {push, func(*testing.T) { s = w.segmentOf(bad, "new", txn(0)) }},
		"missing partition": {push, func(*testing.T) { s.PartitionID = -1 }},
		"other database":    {push, func(*testing.T) { s.Known = 12345 }},
		"plaintext":         {push, func(*testing.T) { w.exec("UPDATE queen.log_partitions SET encrypted = true WHERE id = $1", bad.id) }},
		"locked partition":  {push, func(t *testing.T) { lock(t, "log_partitions WHERE id", bad) }},
		"locked cursor":     {ack, func(t *testing.T) { lock(t, "log_consumers WHERE partition_id", bad) }},
		"other lease":       {ack, func(*testing.T) { g.Lease = uuid.NewString() }},
		"other tenant":      {ack, func(*testing.T) { g.Tenant = uuid.New() }},
		"beyond the lease":  {ack, func(*testing.T) { g.Items[0].Offset = 2 }},
		"unknown offset":    {ack, func(*testing.T) { g.Items = append(g.Items, said(0, wire.AckCompleted)) }},
		"not a completion":  {ack, func(*testing.T) { g.Items = append(g.Items, known(0, wire.AckRetry)) }},
		"expired lease": {ack, func(*testing.T) {
			w.exec("UPDATE queen.log_consumers SET lease_expires_at = now() WHERE partition_id = $1", bad.id)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			step := func(l lane) (Segment, AckGroup) {
				w.push(l, 3)
				lease, _ := w.lease(l, 2)
				return w.segmentOf(l, "new"), w.group(l, lease, known(1, wire.AckCompleted))
			}
			bad = w.lane("bad " + name)
			good := w.lane("good " + name)
			s, g = step(bad)
			goodSegment, goodGroup := step(good)
			tt.spoil(t)
			before := w.state()
			v, err := w.store.TransactBundle(w.ctx, []Segment{goodSegment, s}, []AckGroup{goodGroup, g})
			if err != nil || fmt.Sprint(v.RefusedPushes, v.RefusedAcks) != tt.refused || w.state() != before {
				t.Fatalf("%+v, %v; state unchanged: %v", v, err, w.state() == before)
			}
			v, err = w.store.TransactBundle(w.ctx, []Segment{goodSegment}, []AckGroup{goodGroup})
			if err != nil || !v.Committed() || v.Pushes[0].Base != 3 || !v.Acks[0].LeaseReleased || w.cursor(good, wire.QueueModeGroup).Committed != 1 {
				t.Errorf("without the cause: %+v, %v", v, err)
			}
		})
	}
}

func TestABundleGivesUpOnALockedCursorOfAnUnorderedQueue(t *testing.T) {
	t.Parallel()
	j := newWorld(t).newJobs("")
	j.push(j.lane, 1)
	g := j.group(j.lane, j.expect(1, "0-0#1"), known(0, wire.AckCompleted))
	g.Unordered = true
	tx, err := j.pool.Begin(j.ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(j.ctx) }()
	if _, err := tx.Exec(j.ctx, "SELECT FROM queen.log_consumers WHERE partition_id = $1 FOR UPDATE", j.lane.id); err != nil {
		t.Fatal(err)
	}
	if v, err := j.store.TransactBundle(j.ctx, nil, []AckGroup{g}); err != nil || v.Committed() || j.spans() != 1 {
		t.Errorf("%+v, %v; %d spans", v, err, j.spans())
	}
}
