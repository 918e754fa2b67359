package cache

import (
	"sync"
	"time"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
)

// Segments is an LRU cache of decoded segments, so that groups and redeliveries decompress and verify the same bytes
// once. Segments are immutable, but ids and offsets can be reused after a failover or restore, so the key includes the
// database incarnation (store.Life).
type Segments struct {
	mu sync.Mutex
	*lru[SegmentKey, cachedSegment]
}

// SegmentKey identifies a segment within one database incarnation.
type SegmentKey struct {
	Life            store.Life
	Partition, Base int64
}

type cachedSegment struct {
	reader *segment.Reader
	used   time.Time
}

// NewSegments returns a cache of at most limit bytes.
func NewSegments(limit int64) *Segments {
	return &Segments{lru: newLRU[SegmentKey, cachedSegment](limit)}
}

// Get returns a cached reader, or nil.
func (c *Segments) Get(k SegmentKey) *segment.Reader {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.get(k)
	if s == nil {
		return nil
	}
	c.touch(k)
	s.used = time.Now()
	return s.reader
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

// Open returns a reader of a stored segment. Two callers may open the same one at once; the earlier stays.
func (c *Segments) Open(partition int64, s *store.StoredSegment) (*segment.Reader, error) {
	k := SegmentKey{Life: s.Life, Partition: partition, Base: s.Base}
	if r := c.Get(k); r != nil {
		return r, nil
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
	if c.get(k) == nil {
		c.put(k, cachedSegment{r, time.Now()}, size)
	}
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
