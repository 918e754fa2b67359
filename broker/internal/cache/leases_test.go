package cache

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
)

func span(after int64, txns ...string) Delivered {
	d := Delivered{Partition: 1, UID: uuid.New(), After: after}
	for i, txn := range txns {
		d.Add(after+1+int64(i), segment.HashID(txn))
	}
	return d
}

func TestLocateNamesOffsetsOnlyWhenTheyAreCertain(t *testing.T) {
	t.Parallel()
	txns := []string{"a", "twice", "b", "twice"}
	for i := range 20 {
		txns = append(txns, fmt.Sprint(i))
	}
	d := span(9, txns...)
	want := map[string]int64{"a": 10, "twice": -1, "b": 12, "unknown": -1, "19": 33}
	for name, padding := range map[string]int{"few items": 0, "many items": 20} {
		var items []store.AckItem
		var asked []string
		for txn := range want {
			asked = append(asked, txn)
			items = append(items, store.AckItem{Hash: segment.HashID(txn), Offset: -1})
		}
		for range padding {
			items = append(items, store.AckItem{Hash: segment.HashID("padding"), Offset: -1})
		}
		d.Locate(items)
		for i, txn := range asked {
			if items[i].Offset != want[txn] {
				t.Errorf("%s: %s is at %d, want %d", name, txn, items[i].Offset, want[txn])
			}
		}
	}
}

func TestASpanWithAGapIsNotRemembered(t *testing.T) {
	t.Parallel()
	d := span(0, "a")
	d.Add(5, segment.HashID("b"))
	d.Add(6, segment.HashID("c"))
	items := []store.AckItem{{Hash: segment.HashID("a"), Offset: -1}, {Hash: segment.HashID("c"), Offset: -1}}
	d.Locate(items)
	if items[0].Offset != -1 || items[1].Offset != -1 {
		t.Errorf("offsets %d, %d from a span with a gap", items[0].Offset, items[1].Offset)
	}
}

func TestLeasesAreForgottenByReleaseByTimeAndForRoom(t *testing.T) {
	t.Parallel()
	r := NewLeases(1000)
	key := park.Key{Tenant: uuid.New(), Queue: "q", Group: "g"}
	two := uuid.New()
	a, b := span(0, "a"), span(0, "b")
	b.Partition = 2
	r.Grant(two, key, time.Minute, []Delivered{a, b})
	if _, parts := r.Get(two.String(), uuid.New()); parts != nil {
		t.Error("another tenant learns of the lease")
	}
	_, before := r.Get(two.String(), key.Tenant)
	r.Release(two.String(), 1)
	if _, parts := r.Get(two.String(), key.Tenant); len(parts) != 1 || parts[0].Partition != 2 || before[0].Partition != 1 {
		t.Errorf("after one release: %v, a reader's copy %v", parts, before)
	}
	r.Release(two.String(), 2)
	if _, parts := r.Get(two.String(), key.Tenant); parts != nil || r.shards[0].Len() != 0 || r.shards[0].Size() != 0 {
		t.Error("a lease without partitions is kept")
	}
	old, extended := uuid.New(), uuid.New()
	r.Grant(old, key, time.Second, []Delivered{a})
	r.Grant(extended, key, time.Second, []Delivered{a})
	r.Extend(extended.String(), time.Now().Add(time.Hour))
	r.Sweep(time.Now().Add(time.Minute))
	if _, parts := r.Get(old.String(), key.Tenant); parts != nil {
		t.Error("an old lease is kept")
	}
	if _, parts := r.Get(extended.String(), key.Tenant); parts == nil {
		t.Error("an extended lease is forgotten")
	}
	for range 10 {
		r.Grant(uuid.New(), key, time.Minute, []Delivered{a})
	}
	if r.shards[0].Size() > 1000 || r.shards[0].Len() == 0 {
		t.Errorf("%d bytes in %d leases, want at most 1000", r.shards[0].Size(), r.shards[0].Len())
	}
}

func TestLeasesAreFoundAndForgottenInEveryShard(t *testing.T) {
	t.Parallel()
	r, key := NewLeases(64<<20), park.Key{Tenant: uuid.New(), Queue: "q", Group: "g"}
	for i := range 500 {
		id := uuid.New()
		r.Grant(id, key, time.Minute, []Delivered{{Partition: int64(i)}})
		if _, parts := r.Get(id.String(), key.Tenant); len(parts) != 1 || parts[0].Partition != int64(i) {
			t.Fatalf("lease %d: got %+v", i, parts)
		}
	}
	if len(r.shards) != maxLeaseShards || r.Len() != 500 {
		t.Errorf("%d leases in %d shards", r.Len(), len(r.shards))
	}
	if r.Forget(key); r.Len() != 0 {
		t.Errorf("%d leases are left", r.Len())
	}
}

func TestLeasesOfABusyTenantEvictOnlyItsOwn(t *testing.T) {
	t.Parallel()
	c, quiet, lease := NewLeases(10_000), park.Key{Tenant: uuid.New()}, uuid.New()
	c.Grant(lease, quiet, time.Minute, []Delivered{span(0, "a")})
	for range 100 {
		c.Grant(uuid.New(), park.Key{}, time.Minute, []Delivered{span(0, "a")})
	}
	if _, parts := c.Get(lease.String(), quiet.Tenant); parts == nil || c.Len() > 100 {
		t.Errorf("the quiet tenant's lease is %v, among %d", parts, c.Len())
	}
}
