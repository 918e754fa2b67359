package broker

import (
	"sync"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/wire"
)

// pushBatch is one push request in progress. It is pooled. The zero value can collect items and resolve partitions, which
// is all that a transaction needs; submit also needs done to be set.
type pushBatch struct {
	b        *Broker
	caller   *authn.Identity
	span     tracing.Span // of the request
	items    []itemIndex
	groups   []*pushGroup
	byName   map[store.Pair]*pushGroup // index of groups, once there are many
	spare    []*pushGroup              // empty groups for reuse
	response []wire.PushResult
	pending  sync.WaitGroup

	client    *netconn.HangUp // nil if no client waits for the batch
	wait      pushWait
	withdrawn bool // set by OnHangUp

	unique           bool // some item has dedupUntil
	mixedRules       bool // two items with one id differ in it
	repeatsCancelled bool // some item is a duplicate of a cancelled job

	// Closures created once, to avoid allocations: each calls add, and done is pending.Done.
	each func(int, wire.PushItem) error
	done func()
}

var pushBatches = sync.Pool{New: func() any {
	p := new(pushBatch)
	p.each = func(_ int, item wire.PushItem) error {
		p.add(item)
		return nil
	}
	p.done = p.pending.Done
	return p
}}

const (
	// compareAll is the number of names or ids up to which a linear search is cheaper than a map.
	compareAll = 8
	// maxKeptItems bounds what a pooled batch keeps.
	maxKeptItems = 1024
)

// free returns the batch to the pool, unless it has grown large.
func (p *pushBatch) free() {
	if cap(p.items) <= maxKeptItems && len(p.groups)+len(p.spare) <= maxKeptItems {
		p.reset()
		pushBatches.Put(p)
	}
}

// reset clears the batch's references, including those to the request body.
func (p *pushBatch) reset() {
	for _, g := range p.groups {
		clear(g.frames)
		clear(g.out)
		*g = pushGroup{frames: g.frames[:0], out: g.out[:0]}
	}
	p.spare = append(p.spare, p.groups...)
	clear(p.groups)
	clear(p.items)
	clear(p.response)
	p.items, p.groups, p.response, p.byName = p.items[:0], p.groups[:0], p.response[:0], nil
	p.b, p.caller, p.span = nil, nil, tracing.Span{}
	p.client, p.wait, p.withdrawn = nil, pushWait{}, false
	p.unique, p.mixedRules, p.repeatsCancelled = false, false, false
}

// itemIndex locates the result of one item. An item that repeats a transaction id, a follower, shares the first one's
// result.
type itemIndex struct {
	group    *pushGroup
	frame    int
	follower bool
}

// pushGroup is the items of one partition, in request order.
type pushGroup struct {
	pair      store.Pair
	partition store.Partition
	frames    []segment.Frame
	out       []groupcommit.Result
	first     map[string]int // transaction id to frame, once there are many
	retry     []int          // the frames to retry
	buffered  []bool         // the frames that are in the spool; nil: none

	producer *kafkawire.Producer // of an idempotent Kafka batch

	until   map[int]wire.DedupUntil // by frame; nil: none has one
	encoded []segment.Frame         // frames as encodeSegment has last encrypted them
}

func (p *pushBatch) add(item wire.PushItem) {
	g := p.group(store.Pair{Queue: item.Queue, Partition: item.Partition})
	txn := string(item.TransactionID)
	p.unique = p.unique || item.DedupUntil != ""
	if txn == "" {
		txn = httpkit.NewUUID().String()
	} else if i, seen := g.find(txn); seen {
		p.items = append(p.items, itemIndex{g, i, true})
		p.mixedRules = p.mixedRules || g.until[i] != item.DedupUntil
		return
	}
	if item.DedupUntil != "" {
		if g.until == nil {
			g.until = map[int]wire.DedupUntil{}
		}
		g.until[len(g.frames)] = item.DedupUntil
	}
	p.items = append(p.items, itemIndex{g, len(g.frames), false})
	g.frames = append(g.frames, segment.Frame{
		TransactionID: txn, Payload: item.Content(), ProducerSub: p.caller.Subject,
		NewID: len(item.TransactionID) == 0,
	})
}

// group returns the group of a partition. Most requests name one, or the same one many times in a row.
func (p *pushBatch) group(pair store.Pair) *pushGroup {
	if n := len(p.items); n > 0 {
		if last := p.items[n-1].group; last.pair == pair {
			return last
		}
	}
	if len(p.groups) <= compareAll {
		for _, g := range p.groups {
			if g.pair == pair {
				return g
			}
		}
	} else if g := p.byName[pair]; g != nil {
		return g
	}
	var g *pushGroup
	if n := len(p.spare); n > 0 {
		g, p.spare = p.spare[n-1], p.spare[:n-1]
	} else {
		g = new(pushGroup)
	}
	g.pair = pair
	p.groups = append(p.groups, g)
	switch n := len(p.groups); {
	case n == compareAll+1:
		p.byName = make(map[store.Pair]*pushGroup, 4*n)
		for _, g := range p.groups {
			p.byName[g.pair] = g
		}
	case n > compareAll:
		p.byName[pair] = g
	}
	return g
}

// find returns the frame with the transaction id. If there is none, the caller must append it as the next frame.
func (g *pushGroup) find(txn string) (int, bool) {
	if len(g.frames) <= compareAll {
		for i := range g.frames {
			if g.frames[i].TransactionID == txn {
				return i, true
			}
		}
		return 0, false
	}
	if g.first == nil {
		g.first = make(map[string]int, 4*len(g.frames))
		for i := range g.frames {
			g.first[g.frames[i].TransactionID] = i
		}
	}
	if i, ok := g.first[txn]; ok {
		return i, true
	}
	g.first[txn] = len(g.frames)
	return 0, false
}
