package groupcommit

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
)

// cacheDriver uses a cache as write queues do, with its own clock.
type cacheDriver struct {
	cache
	now time.Time
}

func newCacheDriver(limit int64) *cacheDriver {
	c := &cacheDriver{now: time.UnixMilli(1_700_000_000_000)}
	c.init(limit)
	return c
}

// pin attaches a partition's entry, and adds n unordered ids to it.
func (c *cacheDriver) pin(tenant, partition int64, n int) *entry {
	wq := &writeQueue{part: store.Partition{ID: partition, DedupWindow: time.Hour}}
	binary.BigEndian.PutUint64(wq.part.Tenant[8:], uint64(tenant))
	c.attach(wq)
	e := wq.entry
	if !e.complete {
		e.reset(time.Hour)
		e.complete = true
	}
	hashes := make([]byte, 16*n)
	for i := range n {
		binary.LittleEndian.PutUint64(hashes[16*i:], rand.Uint64())
	}
	e.add(&store.SidecarRow{Base: e.top + 1, End: e.top + int64(n), CreatedAt: c.now, Hashes: hashes})
	return e
}

func (c *cacheDriver) push(tenant, partition int64, n int) *entry {
	e := c.pin(tenant, partition, n)
	c.release(e, c.now)
	return e
}

func (e *entry) isWhole() bool { return !e.dropped && e.complete && e.usage.evicted == 0 }

func TestTheTenantThatHoldsTheMostLosesItsIDs(t *testing.T) {
	t.Parallel()
	for name, pause := range map[string]time.Duration{"both push steadily": 0, "the smaller one is idle": 10 * time.Second} {
		c := newCacheDriver(1 << 20)
		small := c.push(1, 0, 20_000)
		for i := range int64(220) {
			c.now = c.now.Add(pause)
			c.push(2, 1+i%20, 500)
		}
		if !small.isWhole() || c.evictions == 0 || c.bytes > c.limit {
			t.Errorf("%s: the smaller tenant has %+v after %d evictions, of %d bytes", name, small.usage, c.evictions, c.bytes)
		}
	}
}

func TestEmptyEntriesOfALargerTenantMakeRoom(t *testing.T) {
	t.Parallel()
	for _, pinned := range []bool{false, true} {
		c := newCacheDriver(100 * entryBytes)
		for partition := range int64(100) {
			if e := c.pin(2, 1+partition, 0); !pinned {
				c.release(e, c.now)
			}
		}
		if !c.push(1, 0, 100).isWhole() || c.bytes > c.limit {
			t.Errorf("pinned %t: the smaller tenant got no room, or %d bytes exceed the limit", pinned, c.bytes)
		}
	}
}

func TestTheOnlyBusyTenantGetsTheWholeCache(t *testing.T) {
	t.Parallel()
	for _, idleTenants := range []int64{0, 500} {
		c := newCacheDriver(1 << 20)
		for tenant := range idleTenants {
			c.push(2+tenant, 100+tenant, 100)
		}
		c.now = c.now.Add(keepSmallFor)
		for partition := range int64(100) {
			c.push(1, partition, 800)
		}
		for partition := range int64(100) {
			if e := c.entries[partition]; e == nil || !e.isWhole() {
				t.Fatalf("beside %d idle tenants, partition %d has lost ids", idleTenants, partition)
			}
		}
		if held := c.tenants[uuid.UUID{15: 1}].bytes; held < c.limit/4*3 {
			t.Errorf("the test fills only %d bytes", held)
		}
	}
}

func TestExpiredIDsGoBeforeThoseOfTheLargestTenant(t *testing.T) {
	t.Parallel()
	c := newCacheDriver(1 << 20)
	c.push(1, 0, 30_000)
	c.now = c.now.Add(time.Hour + skew)
	if !c.push(2, 1, 75_000).isWhole() || len(c.tenants) != 1 {
		t.Errorf("%d tenants are cached, want only the active one with all its ids", len(c.tenants))
	}
}

func TestTheOverflowWarningNamesTheLargestTenant(t *testing.T) {
	t.Parallel()
	c := newCacheDriver(1 << 20)
	c.push(1, 0, 10)
	largest := c.push(2, 1, 1000).tenant.id
	var log bytes.Buffer
	f := &Committer{log: slog.New(slog.NewTextHandler(&log, nil)), cache: c.cache}
	for range overflowSearches {
		f.noteOverflowLocked(&search{}, c.now)
	}
	if !strings.Contains(log.String(), "largest_tenant="+largest.String()) {
		t.Errorf("got %s", &log)
	}
}

// BenchmarkFullCache pushes in turn to 100,000 partitions of 5,000 tenants, whose ids do not fit.
func BenchmarkFullCache(b *testing.B) {
	const partitions = 100_000
	c := newCacheDriver(partitions * (entryBytes + 300))
	push := func(n int64) {
		c.now = c.now.Add(10 * time.Microsecond)
		c.push(n%5000, n%partitions, 20)
	}
	n := int64(0)
	for ; n < 2*partitions; n++ {
		push(n)
	}
	before := c.evictions
	for ; b.Loop(); n++ {
		push(n)
	}
	b.ReportMetric(float64(c.evictions-before)/float64(b.N), "evictions/op")
}
