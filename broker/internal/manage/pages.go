package manage

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// PageStore reads the lists that have an entry per partition, one entry at a time.
type PageStore interface {
	EachPartition(ctx context.Context, q *store.Queue, each func(*store.PartitionDetail)) error
	EachPartitionActivity(ctx context.Context, q *store.Queue, each func(*store.PartitionDetail, store.PartitionActivity)) error
	EachPartitionSummary(ctx context.Context, tenant uuid.UUID, f store.ResourceFilter, each func(*store.PartitionSummary)) (matching int64, err error)
	EachDepth(ctx context.Context, q *store.Queue, group string, each func(store.PartitionDepth)) (conflation bool, err error)
	EachLaggingLane(ctx context.Context, tenant uuid.UUID, least time.Duration, page wire.Page, each func(*store.Lane)) error
	EachGroupLane(ctx context.Context, tenant uuid.UUID, group, queue string, page wire.Page, each func(*store.Lane)) error
}

// parsePage returns the whole list for a request that names no limit.
func parsePage(args *wire.Args) wire.Page { return args.Page(math.MaxInt32, math.MaxInt32) }

// onPage reports whether the entry with the index i is on the page.
func onPage(page wire.Page, i int) bool { return i >= page.Offset && i-page.Offset < page.Limit }

// pages returns the store's PageStore, or one that reads whole lists and cuts them.
func (api *API) pages() PageStore {
	if api.Features.Pages != nil {
		return api.Features.Pages
	}
	return wholeLists{api.DB}
}

type wholeLists struct{ db Store }

// EachPartition implements PageStore.
func (w wholeLists) EachPartition(ctx context.Context, q *store.Queue, each func(*store.PartitionDetail)) error {
	all, err := w.db.QueuePartitions(ctx, q)
	visit(all, each)
	return err
}

func visit[T any](all []T, each func(*T)) {
	for i := range all {
		each(&all[i])
	}
}

// EachPartitionActivity implements PageStore.
func (w wholeLists) EachPartitionActivity(ctx context.Context, q *store.Queue, each func(*store.PartitionDetail, store.PartitionActivity)) error {
	activity, err := w.db.QueueActivity(ctx, q)
	if err != nil {
		return err
	}
	return w.EachPartition(ctx, q, func(p *store.PartitionDetail) { each(p, activity[p.ID]) })
}

// EachPartitionSummary implements PageStore.
func (w wholeLists) EachPartitionSummary(ctx context.Context, tenant uuid.UUID, f store.ResourceFilter, each func(*store.PartitionSummary)) (int64, error) {
	page, matching, err := w.db.Partitions(ctx, tenant, f)
	visit(page, each)
	return matching, err
}

// EachDepth implements PageStore.
func (w wholeLists) EachDepth(ctx context.Context, q *store.Queue, group string, each func(store.PartitionDepth)) (bool, error) {
	d, err := w.db.QueueDepth(ctx, q, group)
	for _, p := range d.Partitions {
		each(p)
	}
	return d.Conflation, err
}

// EachLaggingLane implements PageStore.
func (w wholeLists) EachLaggingLane(ctx context.Context, tenant uuid.UUID, least time.Duration, page wire.Page, each func(*store.Lane)) error {
	all, err := w.db.LaggingLanes(ctx, tenant, least)
	visit(httpapi.Paginate(all, page), each)
	return err
}

// EachGroupLane implements PageStore.
func (w wholeLists) EachGroupLane(ctx context.Context, tenant uuid.UUID, group, queue string, page wire.Page, each func(*store.Lane)) error {
	all, err := w.db.GroupLanes(ctx, tenant, group)
	visit(httpapi.Paginate(slices.DeleteFunc(all, func(l store.Lane) bool { return queue != "" && l.Queue != queue }), page), each)
	return err
}
