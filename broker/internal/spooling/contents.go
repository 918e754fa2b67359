package spooling

import (
	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/spool"
)

// Size is an amount of messages.
type Size struct {
	Messages int
	Bytes    int64
}

func sizeOf(record []byte) Size { return Size{1, spool.RecordBytes(record)} }

func (a Size) plus(b Size) Size { return Size{a.Messages + b.Messages, a.Bytes + b.Bytes} }

func (a Size) negated() Size { return Size{-a.Messages, -a.Bytes} }

// cost is the drain's work in one number. A batch that has reached either of its limits costs at least drainBytes.
func (a Size) cost() int64 { return a.Bytes + int64(a.Messages)*(drainBytes/drainRecords) }

// contents counts the spooled messages. The zero value is empty.
type contents struct {
	partitions map[Key]Size
	tenants    map[uuid.UUID]Size
	total      Size
}

// add changes the counts of a partition by n, which may be negative.
func (c *contents) add(key Key, n Size) {
	if c.partitions == nil {
		c.partitions, c.tenants = map[Key]Size{}, map[uuid.UUID]Size{}
	}
	addTo(c.partitions, key, n)
	addTo(c.tenants, key.Tenant, n)
	c.total = c.total.plus(n)
}

func addTo[K comparable](sizes map[K]Size, key K, n Size) {
	if sum := sizes[key].plus(n); sum.Messages > 0 {
		sizes[key] = sum
	} else {
		delete(sizes, key)
	}
}
