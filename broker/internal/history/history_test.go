package history

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
)

// noStore stands in for the database in tests that write nothing.
type noStore struct{ Store }

func (noStore) Pool() store.PoolStats { return store.PoolStats{} }

func TestHistoryIsBoundedAndNamesNoMinuteTwice(t *testing.T) {
	t.Parallel()
	polls := park.New(1)
	defer polls.Close()
	h := New("test", Deps{DB: noStore{}, Park: polls, Work: &Totals{}})
	h.mu.Lock()
	defer h.mu.Unlock()
	tenant := uuid.New()
	for i := range maxRows + 20_000 {
		h.Add(tenant, fmt.Sprint(i), store.Activity{PushMessages: 1})
	}
	if h.Lost.Load() == 0 {
		t.Error("nothing was given up")
	}
	quiet := uuid.New()
	h.Add(quiet, "q", store.Activity{PushMessages: 1})
	now := time.Now()
	first := h.takeMinuteLocked(now)
	if !slices.ContainsFunc(first.Queues, func(q store.QueueMinute) bool { return q.Tenant == quiet && q.PushMessages == 1 }) {
		t.Error("the quiet tenant's queue is not recorded")
	}
	if n := len(first.Queues); n > maxRows {
		t.Errorf("%d rows", n)
	}
	h.Add(tenant, "q", store.Activity{PushMessages: 1})
	back := h.takeMinuteLocked(now.Add(-time.Hour))
	if !back.Bucket.After(first.Bucket) {
		t.Errorf("buckets %v and %v", first.Bucket, back.Bucket)
	}
}

func TestAWrittenMinuteIsLetGo(t *testing.T) {
	t.Parallel()
	h := New("host", Deps{})
	h.waiting = []*store.Minute{{Queues: []store.QueueMinute{{Tenant: uuid.New()}}}, {}}
	h.rows = 3
	kept := h.waiting
	h.dropFirstLocked()
	if kept[0] != nil || len(h.waiting) != 1 || h.rows != 1 {
		t.Errorf("the first minute is still held: %v; %d wait with %d rows", kept[0], len(h.waiting), h.rows)
	}
}
