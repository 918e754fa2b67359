package park

import (
	"slices"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

const backlog = 3 * maxEntries

// markBacklog marks the partitions 1 to backlog, each with the offsets 0 and 1.
func markBacklog(reg *Registry) {
	for id := int64(1); id <= backlog; id++ {
		reg.Notify(tenant, key.Queue, id, 1, 2)
	}
}

func TestALargeBacklogIsServedInOrderWithFewEntries(t *testing.T) {
	testkit.SkipIfShort(t)
	bubble(t, func(t *testing.T, reg *Registry) {
		tk := reg.Join(key, Pin{})
		markBacklog(reg)
		if ready, _ := tk.Supply(); ready != backlog {
			t.Errorf("%d partitions are ready, want %d", ready, backlog)
		}
		// Each claim takes one message, so a partition goes to the back of the line once.
		for i := range int64(2 * backlog) {
			if got := tk.Reserve(1); !slices.Equal(got, []int64{i%backlog + 1}) {
				t.Fatalf("claim %d got %v", i, got)
			}
			tk.Report([]Outcome{{Kind: Acked, Last: 1, Through: i / backlog}})
			if n := tk.readySet.entries.Len(); n > maxEntries+maxReady {
				t.Fatalf("%d entries after claim %d", n, i)
			}
		}
		if got := tk.Reserve(1); got != nil || tk.readySet.overflow != nil {
			t.Errorf("%v and %+v are left", got, tk.readySet.overflow)
		}
	})
}

func TestAPartitionInTheOverflowKeepsItsOffsetAndCanBePinned(t *testing.T) {
	testkit.SkipIfShort(t)
	bubble(t, func(t *testing.T, reg *Registry) {
		tk := reg.Join(key, Pin{})
		markBacklog(reg)
		for last := int64(2); last < 5; last++ {
			reg.Notify(tenant, key.Queue, backlog, last, 1)
			pinned := start(reg, key, Pin{ID: backlog}, time.Minute, nil)
			want(t, pinned, Ready, backlog)
			// Another broker holds the lease, and its ack predates the notification.
			pinned.waiter.Report([]Outcome{{Kind: Foreign, Until: time.Now().Add(time.Hour)}})
			reg.Release(key, backlog, last-1, last-1)
		}
		if n := len(tk.readySet.overflow.order); n != backlog-maxReady {
			t.Errorf("the overflow has %d places, want %d", n, backlog-maxReady)
		}
		if all := tk.Reserve(2 * backlog); len(all) != backlog || !slices.IsSorted(all) {
			t.Errorf("%d partitions were ready, want each of %d once", len(all), backlog)
		}
	})
}

func TestTheOverflowOfAScopeKeepsTheQueues(t *testing.T) {
	bubble(t, func(t *testing.T, reg *Registry) {
		queues := []string{"a", "b", "c"}
		reg.Cover(tenant, "scope", queues)
		tk := reg.Join(Key{Tenant: tenant, Queue: "scope", Group: "g"}, Pin{})
		for id := range int64(maxReady + 9) {
			reg.Notify(tenant, queues[id%3], id, 0, 1)
		}
		ids := tk.Reserve(backlog)
		for i, queue := range tk.Reserved() {
			if queue != queues[ids[i]%3] {
				t.Fatalf("partition %d is in queue %q", ids[i], queue)
			}
		}
		if len(ids) != maxReady+9 {
			t.Errorf("%d partitions were ready", len(ids))
		}
	})
}
