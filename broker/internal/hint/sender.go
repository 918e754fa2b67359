// Package hint encodes and sends the notifications with which brokers wake each other's parked polls. A hint only says
// where to look, so a lost one delays a delivery but cannot change it.
package hint

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/mesh"
	"github.com/queengate/queengate/broker/store"
)

// Broadcaster is the sending side of the mesh.
type Broadcaster interface {
	Broadcast(kind mesh.Kind, payload []byte)
	Stats() mesh.Stats
}

// Sender batches hints for the other brokers. Hints that arrive during a write go out in the next frame, merged per
// partition, so frames grow with load and a single push is announced at once.
type Sender struct {
	mesh Broadcaster // nil: no mesh
	wake chan struct{}
	soon atomic.Bool // the timer of ChangedSoon is running

	mu       sync.Mutex // guards all below
	pushed   map[int64]Pushed
	released map[releasedKey]Released
	created  []Created
	changed  bool
}

type releasedKey struct {
	partition int64
	group     string
}

const (
	// maxHints limits queued hints per kind. If pushes overflow, peers are told to read the change feed instead.
	maxHints = 8192
	// maxFrameBytes is where a frame is full. Names have at most 512 bytes, so the last entry fits too.
	maxFrameBytes = 256 << 10
	// changedDelay is how long ChangedSoon collects calls.
	changedDelay = 250 * time.Millisecond
)

// NewSender returns a sender. If m is nil, it discards all hints.
func NewSender(m Broadcaster) *Sender {
	return &Sender{mesh: m, wake: make(chan struct{}, 1), pushed: map[int64]Pushed{}, released: map[releasedKey]Released{}}
}

// noPeers reports whether no other broker is connected.
func (h *Sender) noPeers() bool { return h.mesh == nil || h.mesh.Stats().Out == 0 }

// Pushed announces new messages.
func (h *Sender) Pushed(all []groupcommit.Committed) {
	if h.noPeers() {
		return
	}
	h.mu.Lock()
	for i := range all {
		l := &all[i]
		m := Pushed{Tenant: l.Tenant, Queue: l.Queue, Partition: l.Partition, Last: l.LastOffset, Count: int64(l.Count)}
		if old, ok := h.pushed[m.Partition]; ok {
			m.Count += old.Count
			m.Last = max(m.Last, old.Last)
		} else if len(h.pushed) >= maxHints {
			h.changed = true
			continue
		}
		h.pushed[m.Partition] = m
	}
	h.mu.Unlock()
	h.signal()
}

// Released announces a lease that ended before its expiry.
func (h *Sender) Released(f Released) {
	if h.noPeers() {
		return
	}
	h.mu.Lock()
	// If the hint is dropped, the peers' lease probe finds the release within a second.
	if k := (releasedKey{f.Partition, f.Group}); len(h.released) < maxHints {
		h.released[k] = f // the latest release wins
	}
	h.mu.Unlock()
	h.signal()
}

// Created announces a new partition.
func (h *Sender) Created(p *store.Partition) {
	if h.noPeers() {
		return
	}
	h.mu.Lock()
	if len(h.created) < maxHints {
		h.created = append(h.created, Created{p.Tenant, p.Queue, p.Name, p.ID})
	}
	h.mu.Unlock()
	h.signal()
}

// Changed asks peers to read the change feed, after a change to a cursor, a queue or a switch.
func (h *Sender) Changed() {
	if h.noPeers() {
		return
	}
	h.mu.Lock()
	h.changed = true
	h.mu.Unlock()
	h.signal()
}

// ChangedSoon is Changed for what applications do at a high rate. All calls within changedDelay cause one read of the feed.
func (h *Sender) ChangedSoon() {
	if h.noPeers() || h.soon.Swap(true) {
		return
	}
	time.AfterFunc(changedDelay, func() {
		h.soon.Store(false)
		h.Changed()
	})
}

func (h *Sender) signal() {
	select {
	case h.wake <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// Run sends what was gathered, until ctx ends.
func (h *Sender) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-h.wake:
		}
		h.mu.Lock()
		pushed, released, created, changed := h.pushed, h.released, h.created, h.changed
		h.pushed, h.released, h.created, h.changed = map[int64]Pushed{}, map[releasedKey]Released{}, nil, false
		h.mu.Unlock()
		h.send(pushed, released, created, changed)
	}
}

func (h *Sender) send(pushed map[int64]Pushed, released map[releasedKey]Released, created []Created, changed bool) {
	var buf []byte
	// New partitions go first, so that polls waiting on a name know its id when the push arrives.
	for i := range created {
		buf = created[i].append(buf)
		buf = h.flush(KindCreated, buf, maxFrameBytes)
	}
	buf = h.flush(KindCreated, buf, 1)
	for _, m := range pushed {
		buf = m.append(buf)
		buf = h.flush(KindPushed, buf, maxFrameBytes)
	}
	buf = h.flush(KindPushed, buf, 1)
	for _, f := range released {
		buf = f.append(buf)
		buf = h.flush(KindReleased, buf, maxFrameBytes)
	}
	h.flush(KindReleased, buf, 1)
	if changed {
		h.mesh.Broadcast(KindChanged, nil)
	}
}

// flush sends buf if it has at least the given size, and returns the buffer to continue with.
func (h *Sender) flush(kind mesh.Kind, buf []byte, least int) []byte {
	if len(buf) < least {
		return buf
	}
	h.mesh.Broadcast(kind, buf)
	return nil // the mesh now owns buf
}
