//go:build system

package store

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/queengate/queengate/wire"
)

// A wipe that stops anywhere is gone on with by calling it again; every step is small.
func TestAWipeGoesOnWhereItStopped(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	tables := w.tenantTables()
	of := w.fill("tenant")
	total := func() (n int) {
		for table, where := range tables {
			var rows int
			w.scan("SELECT count(*) FROM queen."+table+" WHERE "+where, []any{of.id, of.partitions, of.queues}, &rows)
			n += rows
		}
		return n
	}
	at := total()
	for calls := 1; ; calls++ {
		tx, err := w.pool.Begin(w.ctx)
		if err != nil {
			t.Fatal(err)
		}
		step := func() (what string, removed int64, done bool) {
			row := tx.QueryRow(w.ctx, "SELECT what, removed, done FROM queen.wipe_tenant($1, 1)", of.id)
			if err := row.Scan(&what, &removed, &done); err != nil {
				t.Fatal(err)
			}
			return what, removed, done
		}
		// A crash in the step: nothing has happened.
		step()
		if err := tx.Rollback(w.ctx); err != nil {
			t.Fatal(err)
		}
		if n := total(); n != at {
			t.Fatalf("a step that was rolled back has changed %d rows into %d", at, n)
		}
		if tx, err = w.pool.Begin(w.ctx); err != nil {
			t.Fatal(err)
		}
		what, removed, done := step()
		if err := tx.Commit(w.ctx); err != nil {
			t.Fatal(err)
		}
		n := total()
		// A partition takes its cursors and leaves a row that says its log is to be swept, and one of the ledger.
		if at-n > 6 || removed > 3 {
			t.Errorf("one step of one row (%s, %d) has removed %d", what, removed, at-n)
		}
		if at = n; done {
			break
		}
		if calls > 200 {
			t.Fatalf("no end of it: %s", what)
		}
	}
	if at != 0 {
		t.Errorf("%d rows are left", at)
	}
}

// A tenant that goes on during its wipe is one that begins anew: nothing of before comes back, and what is new works.
func TestATenantThatWritesDuringItsWipeBeginsAnew(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	of := w.fill("tenant")
	sub := *w
	sub.tenant = of.id
	fresh := 0
	for range 1000 {
		step, err := w.store.WipeTenant(w.ctx, of.id)
		if err != nil {
			t.Fatal(err)
		}
		if step.Done {
			break
		}
		if fresh < 3 && step.What == "log" {
			fresh++
			ps, err := w.store.Provision(w.ctx, of.id, []Pair{{"sales.orders", "a"}}, Caps{MaxQueues: ptr[int64](1)})
			if err != nil {
				t.Fatal(err)
			}
			vs, err := w.store.PushBundle(w.ctx, []Segment{sub.segmentOf(lane{ps[0].ID, ps[0].UID}, "m0")})
			if err != nil || vs[0].Status != PushStored || vs[0].Base != 0 {
				t.Fatalf("%+v %v", vs, err)
			}
			of.partitions = append(of.partitions, ps[0].ID)
			of.queues = append(of.queues, ps[0].QueueID)
		}
	}
	if left := w.rowsOf(w.tenantTables(), of); fresh == 0 || len(left) > 0 {
		t.Errorf("written to %d times, left: %v", fresh, slices.Sorted(maps.Keys(left)))
	}
}

// A closed tenant creates nothing any more, whoever was about to: those who came before are wiped, those who come after
// are refused, and a wipe that has said it is done stays true.
func TestAClosedTenantNeverBeginsAgain(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	of := w.fill("tenant")
	begin := make(chan struct{})
	var writers sync.WaitGroup
	for i := range 4 {
		writers.Go(func() {
			<-begin
			for n := 0; ; n++ {
				_, err := w.store.Provision(w.ctx, of.id, []Pair{{fmt.Sprintf("q%d-%d", i, n), "a"}}, Caps{})
				if Closed(err) {
					return
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	close(begin)
	for range 2 {
		if err := w.store.CloseTenant(w.ctx, of.id); err != nil {
			t.Fatal(err)
		}
	}
	w.wipe(of.id)
	writers.Wait()
	var left int
	w.scan("SELECT (SELECT count(*) FROM queen.queues WHERE tenant_id = $1) + (SELECT count(*) FROM queen.tenants WHERE tenant_id = $1)",
		[]any{of.id}, &left)
	if left != 0 {
		t.Errorf("%d queues and tenants are left", left)
	}
	if _, err := w.store.Provision(w.ctx, of.id, []Pair{{"sales.orders", "a"}}, Caps{}); !Closed(err) {
		t.Errorf("it begins anew: %v", err)
	}
	if _, err := w.store.Seek(w.ctx, of.id, "g", "sales.orders", "", wire.Seek{ToEnd: true}, nil); err != nil {
		t.Errorf("a seek of nothing: %v", err)
	}
	// After the wipe, waiting polls register again and a broker saves the tenant's last minute.
	for _, group := range []string{"g", wire.QueueModeGroup} {
		seed := Seed{Mode: wire.SeedAll}
		if _, err := w.store.Register(w.ctx, of.id, group, "sales.orders", seed); err != nil {
			t.Error(err)
		}
		if _, err := w.store.RegisterScope(w.ctx, Scope{Tenant: of.id, Namespace: "sales"}, group, seed); err != nil {
			t.Error(err)
		}
	}
	w.exec(`SELECT queen.write_history(gen_random_uuid(), 'late', 1, now(), now(), ARRAY[$1::uuid], '{sales.orders}',
		array_fill(1::bigint, '{12}'), '{0}', 1, 1, 0, array_fill(0::float8, '{11}'))`, of.id)
	if len(w.wipe(of.id)) != 1 {
		t.Error("there was something to wipe again")
	}
}
