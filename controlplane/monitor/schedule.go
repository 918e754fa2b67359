package monitor

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/protocol/usagewire"
	"github.com/queengate/queengate/plans"
)

// docs/design/idle-tenants.md#findings explains when a cluster is read.
const (
	// maxReadsPerCheck bounds the clusters of one cell that one check reads for their findings.
	maxReadsPerCheck = 100
	// quietInterval is the longest time between two readings of a cluster. It finds what gave no sign of activity.
	quietInterval = time.Hour
	// A costly cluster waits pausePerRow for each of its partitions and cursors, and pauseFactor times as long as its reading took.
	pausePerRow = time.Millisecond
	pauseFactor = 20
	// maxCostPause bounds that wait.
	maxCostPause = 30 * time.Minute
	// slowChecks is the number of checks between two readings of counts, and of the retention history.
	slowChecks = 4
)

// cluster is a target with its schedule.
type cluster struct {
	*target
	activeAt, readAt  time.Time
	dueAt, pauseUntil time.Time
	expiriesDueAt     time.Time   // the earliest time to read its retention history again
	changed           bool        // since the last check
	backlog           bool        // the last reading showed one, failed, or was older than the last activity
	skipped           bool        // its findings could not be checked at the last reading
	inFlight          atomic.Bool // checkCostly is reading it
}

func (c *cluster) markActive(now time.Time) {
	c.activeAt, c.changed = now, true
	c.readBy(now)
}

func (c *cluster) readBy(t time.Time) {
	if c.dueAt.After(t) {
		c.dueAt = t
	}
}

// scheduleAfter sets the time of the next reading. With unfinished work, a finding can arise by time alone.
func (c *cluster) scheduleAfter(began, now time.Time, rows int64, unfinished bool) {
	c.dueAt = now.Add(quietInterval/2 + rand.N(quietInterval/2))
	c.pauseUntil = now.Add(min(max(time.Duration(rows)*pausePerRow, now.Sub(began)*pauseFactor), maxCostPause))
	if unfinished {
		c.readBy(now.Add(now.Sub(c.activeAt) / 2))
	}
}

// follow makes the cell hold exactly the targets, and notes the activity that the control database shows.
func (cell *cell) follow(targets []*target) {
	known, now := cell.clusters, cell.now()
	cell.clusters = make(map[uuid.UUID]*cluster, len(targets))
	for _, t := range targets {
		c := known[t.BrokerTenant]
		if c == nil {
			c = &cluster{target: &target{}, dueAt: now}
		}
		c.changed = false
		if t.activeUntil.After(c.readAt) || !reflect.DeepEqual(c.Cluster, t.Cluster) || !reflect.DeepEqual(c.wants, t.wants) {
			c.markActive(now)
		}
		c.target, cell.clusters[t.BrokerTenant] = t, c
	}
}

// noteChanges notes the activity that the brokers show.
func (cell *cell) noteChanges(changes usagewire.Changes) {
	now := cell.now()
	if cell.cursor = changes.Next; !changes.Complete {
		// Any cluster may have changed. Half of each check goes to them, and the rest to those that become active.
		n := 0
		for _, c := range cell.clusters {
			if turn := now.Add(cell.opts.Interval * time.Duration(n/(maxReadsPerCheck/2))); c.readAt.IsZero() || c.dueAt.After(turn) {
				c.dueAt = turn
			}
			c.changed = true
			n++
		}
	}
	for _, tenant := range changes.Changed {
		if c := cell.clusters[tenant]; c != nil {
			c.markActive(now)
		}
	}
}

// checksFindings is false while workers are refused, since all of them would then seem to have stopped.
func (cell *cell) checksFindings(c *cluster) bool {
	return cell.delivers && c.Status < plans.Paused
}

// due returns the clusters to read now. Those that are due for their thresholds are exempt from all bounds. Of the rest, those with
// unsettled findings come first, and then those that have waited longest.
func (cell *cell) due() (exempt, bounded []*cluster) {
	now := cell.clock()
	var unsettled, others []*cluster
	for _, c := range cell.clusters {
		isDue := !c.dueAt.After(now.Time)
		switch {
		case c.inFlight.Load():
		case len(c.wants.watchers) > 0 && (c.changed || c.backlog || isDue):
			exempt = append(exempt, c)
		case !cell.works || c.pauseUntil.After(now.Time):
		case cell.checksFindings(c) && c.unsettled(now):
			unsettled = append(unsettled, c)
		case isDue || c.skipped && cell.checksFindings(c):
			others = append(others, c)
		}
	}
	slices.SortFunc(unsettled, func(a, b *cluster) int { return a.readAt.Compare(b.readAt) })
	slices.SortFunc(others, func(a, b *cluster) int { return a.dueAt.Compare(b.dueAt) })
	// Findings that keep coming and going must leave room for the others.
	first := min(len(unsettled), max(maxReadsPerCheck/2, maxReadsPerCheck-len(others)))
	return exempt, append(unsettled[:first], others[:min(len(others), maxReadsPerCheck-first)]...)
}

// unsettled reports whether a finding waits for another reading of the cluster.
func (c *cluster) unsettled(now clock) bool {
	for _, t := range c.tracked {
		if t.source != fromControl && t.source != fromCell && t.source != fromDatabase && t.unsettled(now) {
			return true
		}
	}
	return false
}
