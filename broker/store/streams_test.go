package store

import (
	"context"
	"errors"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

func registerTestStream(ctx context.Context, db *Store, tenant uuid.UUID, hash string) (uuid.UUID, error) {
	r, err := db.RegisterStream(ctx, tenant, &wire.StreamRegistration{Name: "s", SourceQueue: "q", ConfigHash: hash, Reset: true}, nil)
	return r.QueryID, err
}

// cycleOn commits c with one state row.
func cycleOn(ctx context.Context, db *Store, c *Cycle) (err error) {
	if c.Query, err = registerTestStream(ctx, db, c.Source.Tenant, "v1"); err != nil {
		return err
	}
	c.State = []StateChange{{Key: "k", Value: []byte("1"), Bytes: 2}}
	return only(db.CommitCycle(ctx, c))
}

// The stream methods take part in the deadlock test.
func init() {
	readers = append(readers, "ListStreams", "StreamSource", "StreamState", "StreamPartitions")
	writers["RegisterStream"] = func(h *hunter) error { return only(registerTestStream(h.ctx, h.db, h.tenant, h.name())) }
	writers["DeleteStream"] = func(h *hunter) error { return only(h.db.DeleteStream(h.ctx, h.tenant, "s")) }
	writers["CommitCycle"] = func(h *hunter) (err error) {
		for i, p := range h.partitions() {
			c := &Cycle{Source: p, Pushes: h.segments(), Group: h.group()}
			if i > 0 {
				c.Ack = &wire.CycleAck{LeaseID: uuid.NewString()} // locks the cursor too
			}
			err = errors.Join(err, cycleOn(h.ctx, h.db, c))
		}
		return err
	}
	writers["ClaimStream"] = func(h *hunter) (err error) {
		c := wire.StreamClaim{Group: h.group(), LeaseSeconds: 1}
		for _, p := range h.partitions() {
			c.PartitionIDs = append(c.PartitionIDs, p.UID)
		}
		if c.QueryID, err = registerTestStream(h.ctx, h.db, h.tenant, "v1"); err == nil {
			_, err = h.db.ClaimStream(h.ctx, h.tenant, &c, uuid.New())
		}
		if errors.Is(err, ErrUnknownStream) {
			return nil
		}
		return err
	}
}

func TestStreamStatePreventsPartitionCleanup(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	ps, err := w.store.Provision(w.ctx, w.tenant, []Pair{{"q", "p"}}, Caps{})
	if err != nil {
		t.Fatal(err)
	}
	task := w.task("partitions")
	check := func(err error, want int) {
		t.Helper()
		var listed, deleted int
		w.scan("SELECT count(*) FROM queen.idle_partitions('0 s', 100) WHERE partition_id = $1", []any{ps[0].ID}, &listed)
		w.scan("SELECT queen.reclaim_partitions($1, $2, $3, $4, $5, '0 s')", []any{task.Task, task.Holder, task.Fence, w.tenant, []int64{ps[0].ID}}, &deleted)
		if err != nil || listed != want || deleted != want {
			t.Fatalf("listed %d, deleted %d, want %d; error %v", listed, deleted, want, err)
		}
	}
	check(cycleOn(w.ctx, w.store, &Cycle{Source: ps[0]}), 0)
	check(only(w.store.DeleteStream(w.ctx, w.tenant, "s")), 1)
}

func TestACycleWithAnEndedLeaseWritesNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	l := w.lane("a")
	w.push(l, 1)
	ps, err := w.store.Provision(w.ctx, w.tenant, []Pair{{w.queue, "a"}}, Caps{})
	if err != nil {
		t.Fatal(err)
	}
	wantRows := func(when, lease string, want int) {
		t.Helper()
		err := cycleOn(w.ctx, w.store, &Cycle{Source: ps[0], Group: wire.QueueModeGroup, Ack: &wire.CycleAck{LeaseID: lease}})
		if got := w.count("SELECT count(*) FROM queen.stream_state"); err != nil || got != want {
			t.Fatalf("%s: %d state rows, want %d; error %v", when, got, want, err)
		}
	}
	ended, _ := w.lease(l, 1)
	w.expire()
	wantRows("after expiry", ended, 0)
	current, _ := w.lease(l, 1)
	wantRows("after redelivery", ended, 0)
	wantRows("with the current lease", current, 1)
}
