package broker

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/fuse"
	"github.com/queengate/queengate/broker/internal/browse"
	"github.com/queengate/queengate/broker/internal/dlq"
	"github.com/queengate/queengate/broker/internal/history"
	"github.com/queengate/queengate/broker/internal/manage"
	"github.com/queengate/queengate/broker/internal/stats"
	"github.com/queengate/queengate/broker/janitor"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// Store is the database side of a broker; *store.Store implements it. Its method set is fixed, because other modules
// may implement it too: a new feature gets its own field in Deps.
type Store interface {
	fuse.Pusher
	janitor.Store
	browse.Store
	dlq.Store
	history.Store
	manage.Store
	stats.Store

	Provision(ctx context.Context, tenant uuid.UUID, pairs []store.Pair, caps store.Caps) ([]store.Partition, error)
	Changes(ctx context.Context, window time.Duration) (changes []store.Change, now store.Shared, err error)
	Register(ctx context.Context, tenant uuid.UUID, group, queue string, seed store.Seed) (conflates bool, err error)
	RegisterScope(ctx context.Context, scope store.Scope, group string, seed store.Seed) (conflates bool, err error)
	ScopeQueues(ctx context.Context, scopes []store.Scope) ([][]store.Member, error)
	FetchRanges(ctx context.Context, tenant uuid.UUID, entries []wire.FetchEntry, records, total int64) ([]store.Range, error)
	Blobs(ctx context.Context, life store.Life, keys []store.SegmentKey) ([]store.StoredSegment, error)
	SafeTime(ctx context.Context) (at time.Time, degraded bool, err error)
	Changed(ctx context.Context, tenant uuid.UUID, queue string, since time.Time, after string, limit int) (page []wire.ChangedPartition, exists bool, err error)
	PendingIn(ctx context.Context, queues []int64, group string) ([]store.Pending, error)
	ClaimBundle(ctx context.Context, claims []store.Claim) ([][]store.Claimed, error)
	AckBundle(ctx context.Context, groups []store.AckGroup) ([]store.AckVerdict, error)
	Transact(ctx context.Context, t *store.Transaction) (store.TransactionVerdict, error)
	Extend(ctx context.Context, tenant uuid.UUID, lease string, seconds int) (renewed int, expires time.Time, err error)
	ExtendKnown(ctx context.Context, tenant uuid.UUID, lease string, seconds int, partitions []int64) (renewed int, expires time.Time, err error)
	Pending(ctx context.Context, queueID int64, group string, delay time.Duration) ([]store.Pending, error)
	FoldUsage(ctx context.Context) (moved int64, err error)
	Switches(ctx context.Context) (store.Switches, error)
	SetSwitch(ctx context.Context, key string, on bool) error
	CellTotals(ctx context.Context) (store.Totals, error)
	Lingering(ctx context.Context) (int, error)
	PurgeHistory(ctx context.Context, keep time.Duration) (removed int64, err error)
	PurgeTraces(ctx context.Context, keep time.Duration) (removed int64, err error)
	PendingOf(ctx context.Context, partitions []int64, groups []string, delay []time.Duration) ([]store.Pending, error)
}

// guarded wraps a shared commit so that it has the usual timeout and fails at once while the database hangs.
func guarded[In, Out any](b *Broker, run func(context.Context, In) (Out, error)) func(In) (Out, error) {
	return func(in In) (none Out, err error) {
		if err := b.unanswered(); err != nil {
			return none, err
		}
		ctx, cancel := sharedDBContext()
		defer cancel()
		return run(ctx, in)
	}
}

// provision finds partitions and creates the missing ones.
func (b *Broker) provision(tenant uuid.UUID, pairs []store.Pair, caps store.Caps) ([]store.Partition, error) {
	if err := b.unanswered(); err != nil {
		return nil, err
	}
	ctx, cancel := b.resources.DBContext(tenant)
	defer cancel()
	return b.db.Provision(ctx, tenant, pairs, caps)
}

func (b *Broker) claimBatch(ctx context.Context, claims []store.Claim) ([][]store.Claimed, error) {
	return b.db.ClaimBundle(ctx, claims)
}

func (b *Broker) ackBatch(ctx context.Context, groups []store.AckGroup) ([]store.AckVerdict, error) {
	return b.db.AckBundle(ctx, groups)
}

// queue returns a queue from the cache or the database, or nil if it does not exist.
func (b *Broker) queue(tenant uuid.UUID, name string) (*store.Queue, error) {
	return b.names.Queue(tenant, name, func() (*store.Queue, error) {
		ctx, cancel := b.resources.DBContext(tenant)
		defer cancel()
		return b.db.LookupQueue(ctx, tenant, name)
	})
}
