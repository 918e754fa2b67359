package cache

import (
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
)

// Segments is an LRU cache of decoded segments, so that groups and redeliveries decompress and verify the same bytes
// once. Segments are immutable, but ids and offsets can be reused after a failover or restore, so the key includes the
// tenant and the database incarnation, and callers check a result with Segment.Is.
type Segments struct {
	mu sync.Mutex
	*lru[SegmentKey, Segment]
}

// SegmentKey is the position of a segment.
type SegmentKey struct {
	Tenant          uuid.UUID
	Life            store.Life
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
	return &Segments{lru: newLRU[SegmentKey, Segment](limit)}
}

// Get returns the segment that is cached for a position.
func (c *Segments) Get(k SegmentKey) Segment {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.get(k)
	if s == nil {
		return Segment{}
	}
	c.touch(k)
	s.used = time.Now()
	return *s
}

// Sweep drops what has not been used since before.
func (c *Segments) Sweep(before time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for k, s := range c.oldestFirst {
		if !s.used.Before(before) {
			break
		}
		c.remove(k)
	}
}

// Open returns a reader of a stored segment. Two callers may open the same one at once; the later stays.
func (c *Segments) Open(tenant uuid.UUID, partition int64, s *store.StoredSegment) (*segment.Reader, error) {
	k := SegmentKey{Tenant: tenant, Life: s.Life, Partition: partition, Base: s.Base}
	if cached := c.Get(k); cached.Is(s) {
		return cached.Reader, nil
	}
	r, err := segment.Open(s.Blob)
	if err != nil {
		return nil, err
	}
	size := readerBytes(r)
	if size > c.limit/8 || s.Life == 0 {
		return r, nil // too large to cache, or from an unknown incarnation
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.put(k, Segment{r, s.CreatedAt, time.Now()}, size)
	return r, nil
}

// Clear drops everything.
func (c *Segments) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clear()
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
