package capacity

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/demand"
)

// Plans supplies the clusters' cells and request rates.
type Plans interface {
	Snapshot() *plans.Snapshot
	OnChange(f func(old, new *plans.Snapshot))
}

// Cluster is what a cluster uses of this gateway. Safe for concurrent use. The zero value belongs to no cell and can only
// be charged for bodies.
type Cluster struct {
	ID           uuid.UUID
	Cell         *Cell
	Conns        atomic.Int64 // open connections
	HeldRefusals atomic.Int64 // refusals that are being delayed
	Refusals     RefusalRate
	Dashboard    DashboardBudget
	ScopedTokens ScopedTokenBudget
	Demand       *demand.Tracker

	bodyBytes atomic.Int64
	lastUsed  atomic.Int64 // Unix seconds
	lastWrite atomic.Int64 // Unix seconds
	moved     atomic.Bool
}

// Moved reports that the cluster has changed its cell, so that Tracker.Cluster has a new entry for it.
func (c *Cluster) Moved() bool { return c.moved.Load() }

// Touch notes a request that may write.
func (c *Cluster) Touch(now time.Time) {
	c.TouchRead(now)
	if s := now.Unix(); c.lastWrite.Load() != s {
		c.lastWrite.Store(s)
	}
}

// TouchRead notes a request that only polls or reads.
func (c *Cluster) TouchRead(now time.Time) {
	if s := now.Unix(); c.lastUsed.Load() != s {
		c.lastUsed.Store(s)
	}
}

// Cell is what the requests for one cell use of this gateway. Requests pile up when a cell hangs, so everything that they
// hold while they wait is bounded per cell. Safe for concurrent use.
type Cell struct {
	Slots *fair.Semaphore[uuid.UUID] // a fair semaphore of requests in flight

	admission *fair.Admission[uuid.UUID] // of the requests with PriorityPush, to Slots
	tracker   *Tracker
	bodyBytes atomic.Int64
}

// Config holds the limits of a Tracker. proxy.Config describes its fields.
type Config struct {
	MaxConns, MaxInFlight int
	SlotWait              time.Duration
}

// Tracker holds a Cluster and a Cell for each one that has had a request. Safe for concurrent use.
type Tracker struct {
	Demand    *demand.Recorder           // set before use; nil: demand is not recorded
	BodyTurns *fair.Scheduler[uuid.UUID] // shares the CPU time for large and compressed bodies

	cfg          Config
	plans        Plans
	cells        sync.Map // slug -> *Cell
	severalCells atomic.Bool

	// mu guards clusters.
	mu       sync.RWMutex
	clusters map[uuid.UUID]*Cluster
}

// NewTracker returns an empty Tracker, and subscribes it to p.
func NewTracker(c Config, p Plans) *Tracker {
	t := &Tracker{cfg: c, plans: p, clusters: map[uuid.UUID]*Cluster{}}
	cores := runtime.NumCPU()
	t.BodyTurns = fair.NewScheduler(fair.LimitsFor(8*cores, cores), t.weight)
	countCells := func(_, snap *plans.Snapshot) { t.severalCells.Store(snap != nil && len(snap.Cells()) > 1) }
	countCells(nil, p.Snapshot())
	p.OnChange(countCells)
	p.OnChange(t.dropMoved)
	return t
}

// dropMoved forgets the clusters that have changed their cell, whose requests must take the slots of the new one.
func (t *Tracker) dropMoved(old, snap *plans.Snapshot) {
	if old == nil || slices.Equal(old.Clusters(), snap.Clusters()) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, c := range t.clusters {
		if before, now := old.ClusterByID(id), snap.ClusterByID(id); before != nil && now != nil && before.Cell != now.Cell {
			c.moved.Store(true)
			delete(t.clusters, id)
		}
	}
}

// Cluster returns the entry of a cluster, creating it if necessary.
func (t *Tracker) Cluster(id uuid.UUID) *Cluster {
	t.mu.RLock()
	c := t.clusters[id]
	t.mu.RUnlock()
	if c != nil {
		return c
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if c = t.clusters[id]; c == nil {
		c = &Cluster{ID: id, Cell: t.cellOf(id), Demand: t.Demand.Track(id)}
		t.clusters[id] = c
	}
	return c
}

// cellOf returns the entry of a cluster's cell. Clusters that have just been deleted share one.
func (t *Tracker) cellOf(cluster uuid.UUID) *Cell {
	slug := ""
	if c := t.plans.Snapshot().ClusterByID(cluster); c != nil {
		slug = c.Cell
	}
	cell, ok := t.cells.Load(slug)
	if !ok {
		cell, _ = t.cells.LoadOrStore(slug, &Cell{tracker: t, Slots: t.newSlots(), admission: fair.NewAdmission(t.weight)})
	}
	return cell.(*Cell)
}

// idleTime is how long the entry of an unused cluster is kept.
const idleTime = 10 * time.Minute

// Use says that a cluster had requests, and whether any of them may have written.
type Use struct {
	Cluster uuid.UUID
	Wrote   bool
}

// Active returns the clusters used since the given time, and forgets those that have long been idle.
func (t *Tracker) Active(since, now time.Time) []Use {
	t.mu.Lock()
	defer t.mu.Unlock()
	used := make([]Use, 0, len(t.clusters))
	for id, c := range t.clusters {
		last := c.lastUsed.Load()
		if last >= since.Unix() {
			used = append(used, Use{id, c.lastWrite.Load() >= since.Unix()})
		}
		if last < now.Add(-idleTime).Unix() && c.Conns.Load() == 0 && c.bodyBytes.Load() == 0 {
			delete(t.clusters, id)
		}
	}
	return used
}
