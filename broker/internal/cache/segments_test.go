package cache

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
)

// stored is a segment of one message at offset 0, as it was in that incarnation of the database.
func stored(incarnation store.Incarnation, payload string) *store.StoredSegment {
	var b segment.Builder
	b.Reset()
	b.Add(&segment.Frame{TransactionID: "t", Payload: []byte(payload)})
	return &store.StoredSegment{Blob: b.Append(nil), Incarnation: incarnation}
}

func TestASegmentOfAnotherIncarnationIsNotTakenForTheCachedOne(t *testing.T) {
	t.Parallel()
	c := NewSegments(1 << 20)
	payload := func(s *store.StoredSegment) string {
		r, err := c.Open(uuid.Nil, 7, s)
		if err != nil {
			t.Fatal(err)
		}
		return string(r.Frame(0).Payload)
	}
	for i, want := range []string{"old", "old", "new", "new", "old"} {
		incarnation := store.Incarnation(1)
		if want == "new" {
			incarnation = 2
		}
		if got := payload(stored(incarnation, want)); got != want {
			t.Errorf("%d: got %s, want %s", i, got, want)
		}
	}
	if c.Get(SegmentKey{Incarnation: 2, Partition: 7, Base: 0}).Reader == nil || c.segments.Size() <= 0 {
		t.Error("the newer one is not kept")
	}
	if c.Get(SegmentKey{Incarnation: 3, Partition: 7, Base: 0}).Reader != nil {
		t.Error("a segment of an earlier incarnation is found in a later one")
	}
	if payload(stored(0, "unknown")); c.Get(SegmentKey{Incarnation: 0, Partition: 7, Base: 0}).Reader != nil {
		t.Error("a segment of no incarnation is kept")
	}
	c.Clear()
	if c.Get(SegmentKey{Incarnation: 2, Partition: 7, Base: 0}).Reader != nil || c.segments.Size() != 0 || c.segments.Len() != 0 {
		t.Error("something is left after a clear")
	}
}

func TestACacheOfNothingKeepsNothing(t *testing.T) {
	t.Parallel()
	c := NewSegments(-1)
	if _, err := c.Open(uuid.Nil, 7, stored(1, "x")); err != nil || c.segments.Size() != 0 {
		t.Errorf("got %d bytes, %v", c.segments.Size(), err)
	}
}

func TestSegmentsThatNobodyReadsAreForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := NewSegments(1 << 20)
		blob := segment.Encode(nil, []segment.Frame{{TransactionID: "a", Payload: []byte("1")}})
		for base := range int64(2) {
			if _, err := c.Open(uuid.Nil, 1, &store.StoredSegment{Base: base, Blob: blob, Incarnation: 1}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		c.Get(SegmentKey{Incarnation: 1, Partition: 1, Base: 0})
		c.Sweep(time.Now().Add(-time.Second))
		if c.Get(SegmentKey{Incarnation: 1, Partition: 1, Base: 0}).Reader == nil ||
			c.Get(SegmentKey{Incarnation: 1, Partition: 1, Base: 1}).Reader != nil {
			t.Errorf("kept: the one in use %v, the other %v", c.Get(SegmentKey{Incarnation: 1, Partition: 1, Base: 0}).Reader != nil,
				c.Get(SegmentKey{Incarnation: 1, Partition: 1, Base: 1}).Reader != nil)
		}
		c.Sweep(time.Now().Add(time.Second))
		if c.segments.Len() != 0 || c.segments.Size() != 0 {
			t.Errorf("%d segments of %d bytes are left", c.segments.Len(), c.segments.Size())
		}
	})
}

func TestSegmentsOfABusyTenantEvictOnlyItsOwn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, quiet := NewSegments(10_000), uuid.New()
		for partition, tenant := range append([]uuid.UUID{quiet}, make([]uuid.UUID, 100)...) {
			if _, err := c.Open(tenant, int64(partition), stored(1, "x")); err != nil {
				t.Fatal(err)
			}
		}
		if c.Get(SegmentKey{Tenant: quiet, Incarnation: 1}).Reader == nil || c.Get(SegmentKey{Incarnation: 1, Partition: 1}).Reader != nil {
			t.Error("want the quiet tenant's segment, and not the busy tenant's first")
		}
	})
}
