package control

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

// checkCells asks all active cells at once whether they are ready, and how full their disks are. It must run
// before the write lock is taken.
func checkCells(c *call) {
	c.catchUp() // another gateway may just have added a cell
	ctx, cancel := context.WithTimeout(c.ctx, brokerTimeout)
	defer cancel()
	cells := c.api.opts.Cache.Snapshot().Cells()
	errs := make([]error, len(cells))
	var asking sync.WaitGroup
	for i, cell := range cells {
		if cell.Status == "active" {
			asking.Go(func() { errs[i] = c.api.opts.Gateway.Cells().CheckReady(ctx, cell.Slug) })
		}
	}
	asking.Wait()
	for i, cell := range cells {
		if errs[i] != nil {
			c.cellProblems = append(c.cellProblems, errs[i].Error())
		} else if cell.Status == "active" {
			c.readyCells = append(c.readyCells, cell.Slug)
		}
	}
	c.api.measureCells(c.ctx, c.readyCells)
}

// measureCells records the database size of those cells whose disk size is known. After a failure, placement uses the last one.
func (a *API) measureCells(ctx context.Context, cells []string) {
	ctx, cancel := context.WithTimeout(ctx, brokerTimeout)
	defer cancel()
	pool := pg.Wrap(a.opts.Pool)
	var withDisk []string
	err := pool.QueryRow(ctx, "SELECT ARRAY(SELECT slug::text FROM queengate.cells WHERE slug = ANY ($1::text[]) AND capacity_bytes IS NOT NULL)", cells).Scan(&withDisk)
	var asking errgroup.Group
	for _, cell := range withDisk {
		asking.Go(func() error {
			bytes, err := a.cellSizes.get(ctx, cell, brokerTimeout, func(ctx context.Context) (int64, error) {
				db, err := a.opts.Gateway.Cells().Database(ctx, cell)
				return db.Bytes, err
			})
			if err == nil {
				_, err = pool.Exec(ctx, "SELECT queengate.record_cell_size($1, $2)", cell, bytes)
			}
			return err
		})
	}
	if err = cmp.Or(err, asking.Wait()); err != nil {
		a.opts.Log.Debug("cannot measure a cell's database; placement uses its last size", "err", err)
	}
}

// ReadyCells returns the active cells whose brokers can serve a new cluster. It waits for the brokers, up to a few seconds.
func (a *API) ReadyCells(ctx context.Context) []string {
	c := &call{ctx: ctx, api: a}
	checkCells(c)
	return c.readyCells
}

func prepareCluster(c *call) error {
	if c.input.(wire.ClusterCreate).Cell == "" {
		checkCells(c)
	}
	return nil
}

// placeCluster returns the cell for a new cluster: the named one, or else the least loaded of those that checkCells found
// ready.
func placeCluster(c *call, plan, cell string) (string, error) {
	if err := c.exec("plan", "SELECT queengate.check_assignable($1)", plan); err != nil || cell != "" {
		return cell, err
	}
	cell, err := value[string](c, "cell", "SELECT coalesce(queengate.least_loaded_ready_cell($1, $2), '')", plan, c.readyCells)
	if err != nil || cell != "" {
		return cell, err
	}
	e := fieldError(wire.BrokerUnavailable, "cell", "no active cell of the plan's class is ready: "+strings.Join(c.cellProblems, "; "))
	e.RetryAfter, e.Outcome = time.Second, wire.OutcomeNone
	return "", e
}
