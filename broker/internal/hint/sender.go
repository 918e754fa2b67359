// Package hint encodes and sends the notifications with which brokers wake each other's parked polls. A hint only says
// where to look, so a lost one delays a delivery but cannot change it.
package hint

import (
	"context"
	"sync"

	"github.com/queengate/queengate/broker/fuse"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/mesh"
)

// Broadcaster is the sending side of the mesh.
type Broadcaster interface {
	Broadcast(kind mesh.Kind, payload []byte)
	Stats() mesh.Stats
}

// Sender gathers what the other brokers should hear of. What comes while a frame is being written goes out with the
// next, each partition once, so frames grow with the load and a lone push is heard of at once.
type Sender struct {
	mesh Broadcaster // nil: this broker is alone
	wake chan struct{}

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
	// maxHints bounds what waits. Beyond it the others are told to read the feed, which knows of every push, if a little later.
	maxHints = 8192
	// maxFrameBytes is where a frame is full. Names have at most 512 bytes, so the last entry fits too.
	maxFrameBytes = 256 << 10
)

func NewSender(m Broadcaster) *Sender {
	return &Sender{mesh: m, wake: make(chan struct{}, 1), pushed: map[int64]Pushed{}, released: map[releasedKey]Released{}}
}

// noPeers reports that nobody would hear.
func (h *Sender) noPeers() bool { return h.mesh == nil || h.mesh.Stats().Out == 0 }

// Pushed tells of new messages.
func (h *Sender) Pushed(all []fuse.Landed) {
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

// Released tells of a lease that has ended before its time.
func (h *Sender) Released(f Released) {
	if h.noPeers() {
		return
	}
	h.mu.Lock()
	// One that finds no room is found free by the probe of doubtful leases, within a second.
	if k := (releasedKey{f.Partition, f.Group}); len(h.released) < maxHints {
		h.released[k] = f // the later one says more
	}
	h.mu.Unlock()
	h.signal()
}

// Created tells of a partition that has come to be.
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

// Changed tells that the change feed has something that is not a message: a cursor that was moved, a queue that was
// configured or deleted, a switch.
func (h *Sender) Changed() {
	if h.noPeers() {
		return
	}
	h.mu.Lock()
	h.changed = true
	h.mu.Unlock()
	h.signal()
}

func (h *Sender) signal() {
	select {
	case h.wake <- struct{}{}:
	default: // the loop has not looked yet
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
		marks, released, names, news := h.pushed, h.released, h.created, h.changed
		h.pushed, h.released, h.created, h.changed = map[int64]Pushed{}, map[releasedKey]Released{}, nil, false
		h.mu.Unlock()
		h.send(marks, released, names, news)
	}
}

func (h *Sender) send(marks map[int64]Pushed, released map[releasedKey]Released, names []Created, news bool) {
	var buf []byte
	// Names first: who waits for one looks the partition up and is then ready for its mark.
	for i := range names {
		buf = names[i].append(buf)
		buf = h.flush(KindCreated, buf, maxFrameBytes)
	}
	buf = h.flush(KindCreated, buf, 1)
	for _, m := range marks {
		buf = m.append(buf)
		buf = h.flush(KindPushed, buf, maxFrameBytes)
	}
	buf = h.flush(KindPushed, buf, 1)
	for _, f := range released {
		buf = f.append(buf)
		buf = h.flush(KindReleased, buf, maxFrameBytes)
	}
	h.flush(KindReleased, buf, 1)
	if news {
		h.mesh.Broadcast(KindChanged, nil)
	}
}

// flush sends buf when it has at least so many bytes, and returns what to go on with.
func (h *Sender) flush(kind mesh.Kind, buf []byte, least int) []byte {
	if len(buf) < least {
		return buf
	}
	h.mesh.Broadcast(kind, buf)
	return nil // the frame keeps it
}
