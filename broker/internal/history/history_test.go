package history

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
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

// downStore refuses every write.
type downStore struct{ noStore }

func (downStore) WriteMinute(context.Context, store.Broker, *store.Minute) error {
	return errors.New("database unavailable")
}

func TestTheTenantWithTheMostUnwrittenRowsLosesItsOldest(t *testing.T) {
	t.Parallel()
	polls := park.New(1)
	defer polls.Close()
	h := New("test", Deps{DB: downStore{}, Log: slog.New(slog.DiscardHandler), Park: polls, Work: &Totals{}})
	const minutes, queues = 3, maxRows / 2
	quiet, busy, now := uuid.New(), uuid.New(), time.Now()
	for range minutes {
		h.Pushed(quiet, "q", 1)
		for i := range queues {
			h.Pushed(busy, fmt.Sprint(i), 1)
		}
		now = now.Add(Interval)
		h.Flush(t.Context(), now)
	}
	var kept []int
	for _, m := range h.waiting {
		if kept = append(kept, len(m.Queues)); !slices.ContainsFunc(m.Queues, func(q store.QueueMinute) bool { return q.Tenant == quiet }) {
			t.Errorf("the quiet tenant lost the minute %v", m.Bucket)
		}
	}
	if want := []int{1, queues + 1 - 2*minutes, queues + 1}; !slices.Equal(kept, want) {
		t.Errorf("the minutes have %v rows, want %v", kept, want)
	}
	if lost, want := h.Lost.Load(), int64(minutes*(queues+2)-maxRows); h.rows != maxRows || lost != want {
		t.Errorf("%d rows wait and %d are lost, want %d and %d", h.rows, lost, maxRows, want)
	}
}
