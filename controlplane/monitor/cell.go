package monitor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/internal/protocol/usagewire"
	"github.com/queengate/queengate/plans"
)

// concurrentReads is how many clusters of a cell are read at once.
const concurrentReads = 4

// cell checks the clusters of one cell.
type cell struct {
	*Monitor
	slug       string
	costlyBusy sync.Mutex // held by checkCostly

	busy     sync.Mutex // held by a check
	checks   int
	works    bool // it responds, and its database works
	delivers bool // it works, and pops are not paused
	cursor   usagewire.Cursor
	clusters map[uuid.UUID]*cluster // by broker tenant
}

// checkClusters returns the clusters that are due for their thresholds during the pause after a costly reading, for checkCostly.
func (cell *cell) checkClusters(ctx context.Context, targets []*target) (costly map[*cluster]*target, _ error) {
	cell.checks++
	cell.follow(targets)
	switchesErr := cell.checkSwitches(ctx, targets)
	asking, cancel := context.WithTimeout(ctx, quickTimeout)
	defer cancel()
	changes, err := cell.opts.Cells.StorageChanges(asking, cell.slug, cell.cursor)
	if err != nil {
		// Thresholds and quotas are then checked as if everything had changed.
		cell.works, cell.delivers = false, false
		changes, err = usagewire.Changes{}, fmt.Errorf("ask cell %s for changes: %w", cell.slug, err)
		if asking.Err() != nil {
			return nil, err // the cell hangs
		}
	}
	cell.noteChanges(changes)
	exempt, bounded := cell.due()
	costly = map[*cluster]*target{}
	for _, c := range exempt {
		if c.pauseUntil.After(cell.now()) {
			c.inFlight.Store(true)
			costly[c] = c.target
		}
	}
	exempt = slices.DeleteFunc(exempt, func(c *cluster) bool { return costly[c] != nil })
	levels, levelsErr := cell.checkLevels(ctx, slices.Concat(exempt, bounded))
	return costly, errors.Join(switchesErr, err, levelsErr, cell.checkDue(ctx, exempt, bounded, levels))
}

func (cell *cell) checkDue(ctx context.Context, exempt, bounded []*cluster, levels clusterLevels) error {
	var reads errgroup.Group
	reads.SetLimit(concurrentReads)
	for _, c := range exempt {
		reads.Go(func() error { return cell.checkCluster(ctx, c, levels) })
	}
	deadline := cell.now().Add(cellTimeout)
	for _, c := range bounded {
		reads.Go(func() error {
			if cell.now().After(deadline) {
				return nil // it stays due
			}
			return cell.checkCluster(ctx, c, levels)
		})
	}
	return reads.Wait()
}

// checkCostly checks only thresholds. It runs beside the cell's next checks, so that slow clusters do not delay their neighbours.
func (cell *cell) checkCostly(ctx context.Context, costly map[*cluster]*target) error {
	if len(costly) == 0 {
		return nil
	}
	cell.costlyBusy.Lock()
	defer cell.costlyBusy.Unlock()
	var reads errgroup.Group
	reads.SetLimit(concurrentReads)
	for c, t := range costly {
		reads.Go(func() error {
			defer c.inFlight.Store(false)
			asking, cancel := context.WithTimeout(ctx, 2*cellTimeout)
			defer cancel()
			queues, err := findings.ReadQueues(cell.reader(asking, t.Cluster))
			if err != nil {
				return fmt.Errorf("check the thresholds of cluster %s: %w", t.Slug, err)
			}
			return cell.checkThresholds(ctx, t, &queues)
		})
	}
	return reads.Wait()
}

// checkSwitches reports the findings that all clusters of the cell share.
func (cell *cell) checkSwitches(ctx context.Context, targets []*target) error {
	found, err := cell.readSwitches(ctx, cell.slug)
	cell.works = err == nil && len(found[fromDatabase]) == 0
	cell.delivers = cell.works && !slices.ContainsFunc(found[fromCell], findings.PausesDeliveries)
	for _, t := range targets {
		err = cmp.Or(err, cell.report(ctx, t, found, nil))
	}
	return err
}

// checkLevels reads storage and counts in one request, for the findings of the due clusters and for quota events, which it raises.
// Most counts change without a sign, so every few checks it covers all clusters with a receiver of those events.
func (cell *cell) checkLevels(ctx context.Context, due []*cluster) (clusterLevels, error) {
	forQuotas := func(c *cluster) bool {
		return c.wants.quotas && (cell.checks%slowChecks == 1 || c.changed && c.Limits.MaxRetainedBytes != nil)
	}
	var quotas, others []*plans.Cluster
	for _, c := range cell.clusters {
		if forQuotas(c) {
			quotas = append(quotas, c.Cluster)
		}
	}
	for _, c := range due {
		if cell.works && !forQuotas(c) {
			others = append(others, c.Cluster)
		}
	}
	levels, err := cell.readLevels(ctx, cell.slug, slices.Concat(quotas, others), cellTimeout)
	return levels, errors.Join(err, cell.raiseQuotaEvents(ctx, quotas, levels))
}

// checkCluster reads a cluster once, passes that reading to its thresholds and rules, and decides when to read it again.
func (cell *cell) checkCluster(ctx context.Context, c *cluster, levels clusterLevels) error {
	asking, cancel := context.WithTimeout(ctx, 3*cellTimeout)
	defer cancel()
	var age time.Duration
	began, read := cell.now(), cell.readerWithAge(asking, c.Cluster, &age)
	queues, err := findings.ReadQueues(read)
	listed, withExpiries := err == nil, !c.expiriesDueAt.After(began)
	var found observed
	if c.skipped = !cell.checksFindings(c); listed && !c.skipped {
		found, err = runRules(read, c.Cluster, &queues, levels, withExpiries)
	}
	ended := cell.now()
	if listed {
		err = errors.Join(err, cell.checkThresholds(ctx, c.target, &queues), cell.report(ctx, c.target, found, &queues))
		err = errors.Join(err, cell.saveReading(ctx, c.Cluster, found, &queues, levels))
	}

	c.readAt = began.Add(-age)
	c.backlog = err != nil || queues.Backlog || c.readAt.Before(c.activeAt)
	c.scheduleAfter(began, ended, queues.Rows, c.backlog || !c.skipped && !levels.complete)
	if _, ok := found[fromRetention]; ok {
		c.expiriesDueAt = began.Add(cell.clock().span(slowChecks))
	} else if !withExpiries {
		c.readBy(c.expiriesDueAt)
	}
	if err != nil {
		cell.reads.WithLabelValues("failed").Inc()
		return fmt.Errorf("check cluster %s: %w", c.Slug, err)
	}
	cell.reads.WithLabelValues("ok").Inc()
	return nil
}
