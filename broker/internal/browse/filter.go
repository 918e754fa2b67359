package browse

import (
	"cmp"
	"context"

	"github.com/queengate/queengate/broker/internal/joblist"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// matches applies the page's filter to a message, given the ranges that hold it.
func (pg *pager) matches(lane *store.BrowsePartition, ranges []*joblist.Range) bool {
	if pg.state != "" {
		return pg.state == joblist.Worst(ranges).State
	}
	return pg.status == statusAny || pg.status == statusOf(lane, ranges).status
}

// narrow restricts each partition to the offsets that can match the filter, so that a scan does not have to cross a backlog.
func (pg *pager) narrow(ctx context.Context, lanes []*store.BrowsePartition) error {
	switch wanted := cmp.Or(pg.state, pg.status); wanted {
	case statusAny:
		return nil
	case statusPending:
		for _, l := range lanes {
			l.Low = max(l.Low, firstUncommitted(l))
		}
		return nil
	case statusCompleted: // the state has the same name
		return pg.api.eachRange(ctx, lanes, windowsOf(lanes), wire.JobStateWaiting, func(i int, r *joblist.Range) {
			if l := lanes[i]; r.Last >= l.High && (pg.state != "" || decidesStatus(l, r.Group)) {
				l.High = min(l.High, r.First-1)
			}
		})
	case statusProcessing:
		return pg.narrowTo(ctx, lanes, wire.JobStateRunning)
	default:
		return pg.narrowTo(ctx, lanes, wanted)
	}
}

// narrowTo restricts each partition to the offsets from its first job in a state to its last.
func (pg *pager) narrowTo(ctx context.Context, lanes []*store.BrowsePartition, state string) error {
	windows := windowsOf(lanes)
	for _, l := range lanes {
		l.Low, l.High = l.High+1, -1
	}
	return pg.api.eachRange(ctx, lanes, windows, state, func(i int, r *joblist.Range) {
		lanes[i].Low, lanes[i].High = min(lanes[i].Low, r.First), max(lanes[i].High, r.Last)
	})
}

func windowsOf(lanes []*store.BrowsePartition) []store.OffsetRange {
	windows := make([]store.OffsetRange, len(lanes))
	for i, l := range lanes {
		windows[i] = store.OffsetRange{Partition: l.ID, Low: l.Low, High: l.High}
	}
	return windows
}

func firstUncommitted(l *store.BrowsePartition) int64 {
	if len(l.Cursors) == 0 {
		return l.LogStart
	}
	committed := l.High
	for _, c := range l.Cursors {
		if decidesStatus(l, c.Group) {
			committed = min(committed, c.Committed)
		}
	}
	return committed + 1
}
