package cache

import (
	"strconv"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
)

func TestAChangeOfConfigurationCostsPushesOneLookUpPerQueue(t *testing.T) {
	t.Parallel()
	n, tenant := NewNames(), uuid.New()
	at := func(id, queue int64, name string, window time.Duration) store.Partition {
		return store.Partition{ID: id, Tenant: tenant, QueueID: queue, Queue: "q", Name: name, DedupWindow: window}
	}
	age := func() { // as if refreshAge had passed
		known := n.queues[queueKey{tenant, "q"}]
		known.latest.loaded = known.latest.loaded.Add(-refreshAge)
		for name, p := range known.partitions.All() {
			p.loaded = p.loaded.Add(-refreshAge)
			known.partitions.Put(name, p)
		}
	}
	n.Put(0, []store.Partition{at(1, 7, "a", time.Hour), at(2, 7, "b", time.Hour)})
	n.Expire(tenant)
	age()
	for _, name := range []string{"a", "b"} {
		if _, ok := n.Target(tenant, "q", name); ok {
			t.Errorf("%s is used although the options of its queue may have changed", name)
		}
	}
	n.Put(1, []store.Partition{at(1, 7, "a", time.Minute)})
	for name, id := range map[string]int64{"a": 1, "b": 2} {
		if p, ok := n.Target(tenant, "q", name); !ok || p.ID != id || p.DedupWindow != time.Minute {
			t.Errorf("%s is partition %d with a window of %s, known: %t", name, p.ID, p.DedupWindow, ok)
		}
	}
	if _, ok := n.Partition(tenant, "q", "b"); ok {
		t.Error("a pop uses a partition that may have been deleted since it was looked up")
	}
	if _, ok := n.Target(tenant, "q", "c"); ok {
		t.Error("a partition is known that was never looked up")
	}

	n.Put(1, []store.Partition{at(3, 8, "a", time.Hour)})
	if p, ok := n.Target(tenant, "q", "b"); ok {
		t.Errorf("partition %d of a queue that was deleted and made again is still used", p.ID)
	}
	if want := 1 + 1; n.partitions != want {
		t.Errorf("%d entries counted, want %d", n.partitions, want)
	}
}

func TestALargeQueueEvictsOnlyItsOwnPartitions(t *testing.T) {
	t.Parallel()
	n, tenant := NewNames(), uuid.New()
	n.Put(0, []store.Partition{{ID: 1, Tenant: tenant, QueueID: 1, Queue: "small", Name: "a"}})
	for i := range maxKnownPartitions {
		n.Put(0, []store.Partition{{ID: int64(i + 2), Tenant: tenant, QueueID: 2, Queue: "large", Name: strconv.Itoa(i)}})
	}
	if held := n.queues[queueKey{tenant, "large"}].partitions.Len(); held != 3 || n.partitions != held+3 {
		t.Errorf("the large queue has %d partitions of %d entries, want the 3 that came after the cache was full", held, n.partitions)
	}
	if _, ok := n.Target(tenant, "small", "a"); !ok {
		t.Error("the small queue was evicted")
	}
}

func TestATenantWithManyQueuesEvictsOnlyItsOwn(t *testing.T) {
	t.Parallel()
	n, small, large := NewNames(), uuid.New(), uuid.New()
	n.Put(0, []store.Partition{{ID: 1, Tenant: small, QueueID: 1, Queue: "q", Name: "a"}})
	for i := range maxKnownPartitions / 2 {
		n.Put(0, []store.Partition{{ID: 2, Tenant: large, QueueID: 2, Queue: strconv.Itoa(i), Name: "a"}})
	}
	if _, ok := n.Target(small, "q", "a"); !ok || n.partitions != 4 {
		t.Errorf("the small tenant is cached: %t; %d entries, want a queue and a partition of each tenant", ok, n.partitions)
	}
}

func TestALookUpThatOverlapsAnExpiryStaysStale(t *testing.T) {
	t.Parallel()
	n, tenant := NewNames(), uuid.New()
	for name, expire := range map[string]func(){
		"Expire": func() { n.Expire(tenant) }, "ForgetTenant": func() { n.ForgetTenant(tenant) }, "ExpireAll": n.ExpireAll, "Clear": n.Clear,
	} {
		before := n.Version()
		expire()
		after := n.Version()
		n.Expire(uuid.New())
		if !n.ChangedSince(tenant, before) || n.ChangedSince(tenant, after) {
			t.Errorf("%s must expire the lookups that began before it, and no later ones", name)
		}
	}
}

func TestAQueueIsReadAgainWhenAPushFindsItRecreated(t *testing.T) {
	t.Parallel()
	n, tenant, reads := NewNames(), uuid.New(), 0
	for _, id := range []int64{7, 7, 8} {
		n.Put(0, []store.Partition{{ID: 1, Tenant: tenant, QueueID: id, Queue: "q", Name: "a"}})
		q, err := n.Queue(tenant, "q", func() (*store.Queue, error) {
			reads++
			return &store.Queue{ID: id}, nil
		})
		if err != nil || q.ID != id {
			t.Fatalf("after a push to queue %d, a pop uses %+v: %v", id, q, err)
		}
	}
	if reads != 2 {
		t.Errorf("the queue was read %d times, want once per id", reads)
	}
}

func TestTheLargestQueueStaysIfAnotherTenantHasMore(t *testing.T) {
	t.Parallel()
	n, small, large := NewNames(), uuid.New(), uuid.New()
	for i := range minEviction {
		n.Put(0, []store.Partition{{ID: 1, Tenant: small, QueueID: 1, Queue: "q", Name: strconv.Itoa(i)}})
	}
	for i := range maxKnownPartitions / 2 {
		n.Put(0, []store.Partition{{ID: 2, Tenant: large, QueueID: 2, Queue: strconv.Itoa(i), Name: "a"}})
	}
	if _, ok := n.Target(small, "q", "0"); !ok {
		t.Error("the smaller tenant's partitions were evicted")
	}
}
