package lease

import (
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
)

// The lease ids of a pop that has an id contain a Tag, by which they are found if the response is lost. See "Lost responses" in
// docs/design/delivery.md. The bytes of such an id are:
//
//	0 to 1    the time in seconds, which keeps new entries of the lease index together
//	2 to 9    the tag
//	10 to 13  a counter with a random start, so that a repeated pop gets other ids; but see MarkPrefetched
//	14 to 15  the wire.Share

// Source is what a pop reads: a queue or, without one, the queues of a namespace and task.
type Source struct {
	Tenant                 uuid.UUID
	Queue, Namespace, Task string
	Group                  string
}

// Tag is 58 bits of a hash, around the version and variant of a UUID.
type Tag [8]byte

// Tag returns the tag of a pop. A lease id does not reveal the pop's id, and the same id has another tag for another source.
func (s Source) Tag(popID uuid.UUID) Tag {
	text := append(make([]byte, 0, 256), popID[:]...)
	for _, name := range [...]string{s.Queue, s.Namespace, s.Task, s.Group} {
		text = append(text, name...)
		text = append(text, 0)
	}
	sum := sha256.Sum256(text)
	tag := Tag(sum[:len(Tag{})])
	tag[4] = tag[4]&0x0f | 0x80
	tag[6] = tag[6]&0x3f | 0x80
	return tag
}

// TagOf returns the bytes of a lease id that hold a tag.
func TagOf(id uuid.UUID) Tag { return Tag(id[2:10]) }

// IDs makes the lease ids of one pop.
type IDs struct {
	Tag     Tag
	counter uint32
}

// NewIDs returns the IDs of the pop with that tag.
func NewIDs(tag Tag) *IDs { return &IDs{Tag: tag, counter: rand.Uint32()} }

// Next returns a new id without its share.
func (g *IDs) Next() (id uuid.UUID) {
	g.counter++
	binary.BigEndian.PutUint16(id[0:], uint16(time.Now().Unix()))
	copy(id[2:], g.Tag[:])
	binary.BigEndian.PutUint32(id[10:], g.counter)
	return id
}

// Tagged is a live lease on one partition, found by its tag.
type Tagged struct {
	ID, PartitionUID uuid.UUID
	First            int64 // offset
	Unordered        bool
}

// maxLostPops bounds the pops that a broker remembers as lost. Beyond it, the tenant with the most loses its oldest.
const maxLostPops = 16384

// LostPops remembers the pops that their clients have given up, because they may still be waiting. It is safe for concurrent use.
type LostPops struct {
	mu   sync.RWMutex                            // guards tags
	tags *fair.Map[uuid.UUID, lostPop, struct{}] // nil before the first Add
}

type lostPop struct {
	tenant uuid.UUID
	tag    Tag
}

// Add records lost pops of a tenant.
func (l *LostPops) Add(tenant uuid.UUID, tags []Tag) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tags == nil {
		l.tags = fair.NewMap[uuid.UUID, lostPop, struct{}](maxLostPops, 0)
	}
	for _, tag := range tags {
		l.tags.Put(tenant, lostPop{tenant, tag}, struct{}{}, 1)
	}
}

// Has reports whether a pop is known to be lost.
func (l *LostPops) Has(tenant uuid.UUID, tag Tag) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.tags != nil && l.tags.Get(lostPop{tenant, tag}) != nil
}

// maxReleases is how often the same message is released as lost. After that its leases expire and count as deliveries, because the
// message may be the cause: a response that is too large for a proxy, or for the client's timeout, is lost every time.
const maxReleases = 3

// Releases counts the releases of the latest lost messages. It is safe for concurrent use.
type Releases struct {
	mu     sync.Mutex                                      // guards counts
	counts *fair.Map[uuid.UUID, lostMessage, releaseCount] // nil before the first Allow
}

// lostMessage is the first message of a lease.
type lostMessage struct {
	tenant, partition uuid.UUID
	group             string
	offset            int64
}

type releaseCount struct {
	leases int
	last   uuid.UUID // so that a repeated request counts once
}

// Allow counts a lost lease, and reports whether it may be released.
func (r *Releases) Allow(source Source, l Tagged) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.counts == nil {
		r.counts = fair.NewMap[uuid.UUID, lostMessage, releaseCount](maxLostPops, 0)
	}
	message := lostMessage{source.Tenant, l.PartitionUID, source.Group, l.First}
	var count releaseCount
	if known := r.counts.Get(message); known != nil {
		count = *known
	}
	if count.last != l.ID {
		count = releaseCount{count.leases + 1, l.ID}
		r.counts.Put(source.Tenant, message, count, 1)
	}
	return count.leases <= maxReleases
}
