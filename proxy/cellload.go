package proxy

import (
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/plans"
)

// cellLoad is what the requests for one cell occupy of this gateway. Requests pile up when a cell hangs, so whatever they
// hold while they wait is bounded per cell. Safe for concurrent use.
type cellLoad struct {
	all       *cellLoads
	slots     *fair.Places[uuid.UUID]
	bodyBytes atomic.Int64
}

// hasNeighbours reports whether the gateway has other cells to keep memory for.
func (l *cellLoad) hasNeighbours() bool { return l.all.several.Load() }

// cellLoads holds a cellLoad for each cell that has had a request. Safe for concurrent use.
type cellLoads struct {
	book    Book
	cfg     *Config
	bySlug  sync.Map    // of *cellLoad
	several atomic.Bool // the snapshot has more than one cell
}

func newCellLoads(c *Config, book Book) *cellLoads {
	ls := &cellLoads{book: book, cfg: c}
	count := func(_, snap *plans.Snapshot) { ls.several.Store(snap != nil && len(snap.Cells()) > 1) }
	count(nil, book.Snapshot())
	book.OnChange(count)
	return ls
}

// of returns the load of a cluster's cell. Clusters that have just been deleted share one.
func (ls *cellLoads) of(cluster uuid.UUID) *cellLoad {
	slug := ""
	if c := ls.book.Snapshot().ClusterByID(cluster); c != nil {
		slug = c.Cell
	}
	l, ok := ls.bySlug.Load(slug)
	if !ok {
		l, _ = ls.bySlug.LoadOrStore(slug, &cellLoad{all: ls, slots: newPlaces(ls.cfg, ls.book)})
	}
	return l.(*cellLoad)
}

// slotStats sums the slots of all cells.
func (ls *cellLoads) slotStats() (inFlight int, sum fair.PlacesStats) {
	for _, l := range ls.bySlug.Range {
		s := l.(*cellLoad).slots.Stats()
		inFlight += ls.cfg.MaxInFlight - s.Free
		sum.Waiting, sum.Owners, sum.Turns = sum.Waiting+s.Waiting, sum.Owners+s.Owners, sum.Turns+s.Turns
	}
	return inFlight, sum
}
