package store

import (
	"maps"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/idlepoll"
)

func (w *world) saveIdlePolls(broker uuid.UUID, at time.Time, polls ...idlepoll.Poll) {
	w.t.Helper()
	if err := w.store.SaveIdlePolls(w.ctx, broker, at, polls); err != nil {
		w.t.Fatal(err)
	}
}

func TestIdlePollsOfSeveralBrokers(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	want := func(polls map[int64]time.Time) {
		t.Helper()
		if got, err := w.store.IdlePolls(w.ctx, w.tenant); err != nil || !maps.EqualFunc(got, polls, time.Time.Equal) {
			t.Errorf("got %v, %v; want %v", got, err, polls)
		}
	}
	a, b, now := uuid.New(), uuid.New(), w.now()
	earlier, ended := now.Add(-time.Hour), now.Add(-time.Second)
	waiting := idlepoll.Poll{Tenant: w.tenant, Group: 1}
	w.saveIdlePolls(uuid.New(), now.Add(-25*time.Hour), idlepoll.Poll{Tenant: w.tenant, Group: 3})
	w.saveIdlePolls(a, earlier, waiting)
	w.saveIdlePolls(b, now, idlepoll.Poll{Tenant: w.tenant, Group: 2, Ended: ended}, waiting)
	want(map[int64]time.Time{1: now, 2: ended})
	w.saveIdlePolls(b, now, waiting)
	want(map[int64]time.Time{1: now})
	w.saveIdlePolls(b, now)
	want(map[int64]time.Time{1: earlier})
}

func (w *world) buffersRead(sql string) float64 {
	w.t.Helper()
	var plans []struct{ Plan map[string]any }
	w.scan("EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) "+sql, nil, &plans)
	return plans[0].Plan["Shared Hit Blocks"].(float64) + plans[0].Plan["Shared Read Blocks"].(float64)
}

func TestIdlePollsOfManyTenantsTakeFewRows(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	polls := make([]idlepoll.Poll, 10_000)
	for i := range polls {
		polls[i] = idlepoll.Poll{Tenant: uuid.New(), Group: int64(i)}
	}
	w.saveIdlePolls(uuid.New(), w.now(), polls...)
	var rows, bytes int
	w.scan("SELECT count(*), sum(pg_column_size(p)) FROM queen.idle_polls p", nil, &rows, &bytes)
	if rows > 64 || bytes > 10*len(polls) {
		t.Errorf("%d idle groups take %d rows and %d bytes", len(polls), rows, bytes)
	}
}

func TestRecentBacklogsDueReadsNoIdleTenant(t *testing.T) {
	t.Parallel()
	w := newUnusedWorld(t)
	pushed, sought, pending := uuid.New(), uuid.New(), uuid.New()
	w.exec("INSERT INTO queen.tenants (tenant_id) VALUES ($1), ($2), ($3)", pushed, sought, pending)
	w.exec("INSERT INTO queen.tenants (tenant_id, queue_count) SELECT gen_random_uuid(), 1 FROM generate_series(1, 2000)")
	w.exec(`INSERT INTO queen.backlog_history SELECT tenant_id, ` + allQueues + `, now() - interval '1 hour', 0, 0 FROM queen.tenants`)
	w.exec(`INSERT INTO queen.backlog_history VALUES ($1, `+allQueues+`, now() - interval '15 minutes', 1, 1)`, pending)
	w.exec("INSERT INTO queen.cursor_moves (tenant_id, queue) VALUES ($1, 'q')", sought)
	minute := &Minute{Bucket: w.now().Add(-time.Minute), Queues: []QueueMinute{{Tenant: pushed, Queue: "q", Activity: Activity{PushMessages: 1}}}}
	if err := w.store.WriteMinute(w.ctx, Broker{ID: uuid.New(), Started: w.now()}, minute); err != nil {
		t.Fatal(err)
	}
	if due, err := w.store.RecentBacklogsDue(w.ctx); err != nil || len(due) != 3 || due[2] != pending {
		t.Errorf("due: %v, %v; want %v, %v and %v", due, err, pushed, sought, pending)
	}
	recent, all := w.buffersRead(recentBacklogsDue), w.buffersRead(backlogsDue)
	if t.Logf("%v buffers; %v for all tenants", recent, all); recent > 100 {
		t.Error("want at most 100")
	}
}
