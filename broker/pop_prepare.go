package broker

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// noQueue is the epoch of a ring whose queue does not exist; ids of queues are positive.
const noQueue = -1

// errQueueChanged means that the queue was created or deleted since the pop looked it up.
var errQueueChanged = errors.New("the queue has changed")

func epochOf(queue *store.Queue) int64 {
	if queue == nil {
		return noQueue
	}
	return queue.ID
}

// prepare makes the ring good for this incarnation of the queue: the group is registered, which seeds its cursors, and
// what is pending is read. Once per ring.
func (p *popping) prepare(queue *store.Queue) error {
	b, ring := p.b, p.ticket.Ring()
	epoch := epochOf(queue)
	if queue != nil {
		p.queueID = cmp.Or(p.queueID, queue.ID)
		ring.SetDelay(seconds(queue.Options.DelayedProcessing))
	}
	return ring.Prepare(epoch, func() ([]park.Pending, error) {
		current, err := b.queue(p.key.Tenant, p.key.Queue) // the scan may be a repeat, with queue out of date
		if err != nil {
			return nil, err
		}
		if epochOf(current) != epoch {
			return nil, errQueueChanged
		}
		seed := p.seed()
		if seed.Mode == wire.SeedNew && p.queueID != 0 && epoch != p.queueID {
			// The queue was deleted with its registrations. Whatever it holds now is newer than this poll.
			seed.Mode = wire.SeedAll
		}
		ctx, cancel := p.x.DBContext()
		defer cancel()
		conflates, err := b.db.Register(ctx, p.key.Tenant, p.key.Group, p.key.Queue, seed)
		if err != nil {
			return nil, err
		}
		ring.SetConflating(conflates)
		if queue == nil {
			return nil, nil
		}
		return nil, b.seedRing(p.key.Tenant, ring, func(ctx context.Context, each func(*store.Pending)) error {
			return b.features.pending.EachPending(ctx, queue.ID, p.key.Group, seconds(queue.Options.DelayedProcessing), each)
		})
	})
}

// seed says where the group starts on a partition it has no cursor for: at the beginning in queue mode, else as the
// query or the configuration says.
func (p *popping) seed() store.Seed {
	mode, from := p.q.Start(p.b.cfg.SubscriptionMode)
	return store.Seed{Mode: mode, From: from, Conflation: p.q.Conflation, MaxGroups: p.x.Caller.Caps.Grants.Groups}
}

// findPartition looks up the partition of a pinned pop; 0 when there is none.
func (p *popping) findPartition() (int64, error) {
	name := p.partition
	if known, ok := p.b.names.Partition(p.key.Tenant, p.key.Queue, name); ok {
		return known.ID, nil
	}
	version := p.b.names.Version.Load()
	ctx, cancel := p.x.DBContext()
	defer cancel()
	found, err := p.b.db.Lookup(ctx, p.key.Tenant, []store.Pair{{Queue: p.key.Queue, Partition: name}})
	if err != nil {
		return 0, err
	}
	p.b.names.Put(version, found)
	return found[0].ID, nil
}

// settleForm applies what the group's first registration has decided, which is known once the ring is prepared.
func (p *popping) settleForm() {
	conflating := p.ticket.Ring().Conflating()
	p.conflate = conflating && !p.q.AutoAck
	p.conflict = p.q.Conflation && !conflating
}

func (b *Broker) pending(p *store.Pending) park.Pending {
	return park.Pending{
		Partition: p.PartitionID, Last: p.LastOffset, Committed: p.Committed,
		LeasedUntil: b.clock.local(p.LeasedUntil), VisibleAt: b.clock.local(p.VisibleAt),
	}
}

// pendingStore is Store.Pending and Store.PendingIn without their slices, which take 100 MB for a million partitions.
type pendingStore interface {
	EachPending(ctx context.Context, queueID int64, group string, delay time.Duration, each func(*store.Pending)) error
	EachPendingIn(ctx context.Context, queues []int64, group string, each func(*store.Pending)) error
}

// pendingSlices is the pendingStore of a Store that has only the slices.
type pendingSlices struct{ db Store }

// EachPending implements pendingStore.
func (s pendingSlices) EachPending(ctx context.Context, queueID int64, group string, delay time.Duration, each func(*store.Pending)) error {
	found, err := s.db.Pending(ctx, queueID, group, delay)
	for i := range found {
		each(&found[i])
	}
	return err
}

// EachPendingIn implements pendingStore.
func (s pendingSlices) EachPendingIn(ctx context.Context, queues []int64, group string, each func(*store.Pending)) error {
	found, err := s.db.PendingIn(ctx, queues, group)
	for i := range found {
		each(&found[i])
	}
	return err
}

// seedRing gives a ring the pending partitions that scan finds, one by one.
func (b *Broker) seedRing(tenant uuid.UUID, ring *park.Ring, scan func(context.Context, func(*store.Pending)) error) error {
	err := b.dbHealth.RetryIfSlow(dbwork.ForTenant(b.resources.Database, tenant), httpapi.DBTimeout, func(ctx context.Context) error {
		return scan(ctx, func(found *store.Pending) {
			p := b.pending(found)
			p.Queue = found.Queue
			ring.Seed(p)
		})
	})
	return b.explainSlowRead(err)
}
