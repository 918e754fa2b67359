package capacity

import (
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/queengate/queengate/internal/poison"
)

// Budget bounds the bytes of all buffered bodies, with a share per cluster and, if there are several, per cell.
// Safe for concurrent use.
type Budget struct {
	total, share, cellShare int64
	used                    atomic.Int64
}

// NewBudget returns a budget of total bytes. Every share has room for one body of maxBody bytes.
func NewBudget(total, maxBody int64) *Budget {
	return &Budget{total: total, share: max(total/4, maxBody), cellShare: max(total/2, maxBody)}
}

// Take reserves n bytes for a cluster, or reports false and reserves nothing.
func (b *Budget) Take(l *Cluster, n int64) bool {
	used, own := b.used.Add(n), l.bodyBytes.Add(n)
	cellFull := l.Cell != nil && !fits(own, l.Cell.bodyBytes.Add(n), b.cellShare) && l.Cell.tracker.severalCells.Load()
	if own > b.share || !fits(own, used, b.total) || cellFull {
		b.Release(l, n)
		return false
	}
	return true
}

// fits reports whether a cluster may hold own of the used bytes. Once the others hold over a quarter of the limit, it may hold only
// as much as remains free, so that a few clusters at their shares leave room for small ones.
func fits(own, used, limit int64) bool {
	return used <= limit && (used-own <= limit/4 || own <= limit-used)
}

// Release returns what Take reserved.
func (b *Budget) Release(l *Cluster, n int64) {
	if l.Cell != nil {
		l.Cell.bodyBytes.Add(-n)
	}
	l.bodyBytes.Add(-n)
	b.used.Add(-n)
}

// MayDelay reports whether a body that is in memory may stay there while its request is delayed. A quarter of the budget,
// and of the cluster's share, is left to requests that need not wait, such as acks. Only a cluster that holds at most a
// sixteenth of what is free may wait in the budget's last quarter, so that others' bodies do not take its delays away.
func (b *Budget) MayDelay(l *Cluster) bool {
	used, own := b.used.Load(), l.bodyBytes.Load()
	return own <= b.share/4*3 && (used <= b.total/4*3 || own <= (b.total-used)/16)
}

// Used returns the bytes that are reserved.
func (b *Budget) Used() int64 { return b.used.Load() }

// Share returns the bytes that one cluster may reserve.
func (b *Budget) Share() int64 { return b.share }

// MinBuffer is the size of the smallest Buffer.
const MinBuffer = 4 << 10

// bodies pools buffers of MinBuffer << class bytes. It holds pointers, because storing a slice would allocate.
var bodies [24]sync.Pool

// Buffer is a request body in memory, charged to the byte budget by the size of its buffer.
type Buffer struct {
	Bytes  []byte // the body so far; read into its spare capacity
	room   *[]byte
	owned  bool // room does not return to the pool
	class  int
	budget *Budget
	load   *Cluster
}

func classOf(n int64) int {
	if n <= MinBuffer {
		return 0
	}
	return bits.Len64(uint64(n-1) / MinBuffer)
}

func takeBody(class int) *[]byte {
	if room, ok := bodies[class].Get().(*[]byte); ok {
		return room
	}
	room := make([]byte, MinBuffer<<class)
	return &room
}

// NewBuffer returns an empty buffer with room for size bytes, or nil if the budget is used up.
func NewBuffer(budget *Budget, load *Cluster, size int64) *Buffer {
	class := classOf(size)
	if !budget.Take(load, MinBuffer<<class) {
		return nil
	}
	room := takeBody(class)
	return &Buffer{Bytes: (*room)[:0], room: room, class: class, budget: budget, load: load}
}

// Grow doubles the buffer, or reports that the budget is used up.
func (b *Buffer) Grow() bool {
	if b.class+1 >= len(bodies) || !b.budget.Take(b.load, MinBuffer<<(b.class+1)) {
		return false
	}
	bigger := takeBody(b.class + 1)
	b.Bytes = append((*bigger)[:0], b.Bytes...)
	Return(b.room)
	b.budget.Release(b.load, MinBuffer<<b.class)
	b.room = bigger
	b.class++
	return true
}

// Own takes a complete body out of the pool, so that references to it stay valid. It counts against the budget until Release.
// nil is allowed.
func (b *Buffer) Own() {
	if b != nil {
		b.Bytes, b.owned = slices.Clip(b.Bytes), true
	}
}

// Release returns the buffer and its bytes of the budget. Without Own, the body must not be used afterwards. nil is allowed.
func (b *Buffer) Release() {
	if b == nil {
		return
	}
	if !b.owned {
		Return(b.room)
	}
	b.budget.Release(b.load, MinBuffer<<b.class)
	b.Bytes, b.room = nil, nil
}

// Borrow returns a pooled slice of at least size bytes that is charged to no budget. Pass it to Return afterwards.
func Borrow(size int) *[]byte { return takeBody(classOf(int64(size))) }

// Return gives a slice from Borrow back to its pool.
func Return(room *[]byte) {
	poison.Bytes(*room)
	bodies[classOf(int64(len(*room)))].Put(room)
}
