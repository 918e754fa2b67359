package cache

import (
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/fair"
)

// Segments is a cache of decoded segments, so that groups and redeliveries decompress and verify the same bytes
// once. Segments are immutable, but ids and offsets can be reused after a failover or restore, so the key includes the
// tenant and the database incarnation, and callers check a result with Segment.Is.
type Segments struct {
	mu       sync.Mutex
	limit    int64
	segments *fair.Map[uuid.UUID, SegmentKey, Segment]
}

// segmentIdleAfter is how long an unread segment is safe from the evictions of larger tenants. Most are never read again.
const segmentIdleAfter = 10 * time.Second

// SegmentKey is the position of a segment.
type SegmentKey struct {
	Tenant          uuid.UUID
	Incarnation     store.Incarnation
	Partition, Base int64
}

// Segment is a cached segment. The zero value is a cache miss.
type Segment struct {
	Reader        *segment.Reader
	created, used time.Time
}

// Is reports whether the database's segment at the same position is the cached one.
func (s Segment) Is(stored *store.StoredSegment) bool {
	return s.Reader != nil && s.created.Equal(stored.CreatedAt)
}

// NewSegments returns a cache of at most limit bytes.
func NewSegments(limit int64) *Segments {
	return &Segments{limit: limit, segments: fair.NewMap[uuid.UUID, SegmentKey, Segment](limit, segmentIdleAfter)}
}

// Get returns the segment that is cached for a position.
func (c *Segments) Get(k SegmentKey) Segment {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.segments.Get(k)
	if s == nil {
		return Segment{}
	}
	c.segments.Touch(k)
	s.used = time.Now()
	return *s
}

// Sweep drops what has not been used since before.
func (c *Segments) Sweep(before time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for k, s := range c.segments.OldestFirst {
		if !s.used.Before(before) {
			break
		}
		c.segments.Remove(k)
	}
}

// Open returns a reader of a stored segment. Two callers may open the same one at once; the later stays.
func (c *Segments) Open(tenant uuid.UUID, partition int64, s *store.StoredSegment) (*segment.Reader, error) {
	k := SegmentKey{Tenant: tenant, Incarnation: s.Incarnation, Partition: partition, Base: s.Base}
	if cached := c.Get(k); cached.Is(s) {
		return cached.Reader, nil
	}
	r, err := segment.Open(s.Blob)
	if err != nil {
		return nil, err
	}
	size := readerBytes(r)
	if size > c.limit/8 || s.Incarnation == 0 {
		return r, nil // too large to cache, or from an unknown incarnation
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.segments.Put(tenant, k, Segment{r, s.CreatedAt, time.Now()}, size)
	return r, nil
}

// Clear drops everything.
func (c *Segments) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.segments.Clear()
}

// readerBytes estimates what a reader holds: its frames and the bookkeeping of the cache.
func readerBytes(r *segment.Reader) int64 {
	n := int64(256)
	for i := range r.Len() {
		f := r.Frame(i)
		n += int64(len(f.Payload) + len(f.TransactionID) + len(f.ProducerSub) + len(f.TraceID) + 16)
	}
	return n
}
