package control

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// checkCells asks the named cell, or else all active ones, whether they can take a cluster, and how full their disks are. It must run
// before the write lock is taken.
func checkCells(c *call, named string) {
	c.catchUp() // another gateway may just have added a cell
	var candidates []*plans.Cell
	for _, cell := range c.api.opts.Cache.Snapshot().Cells() {
		if cell.Status == "active" && (named == "" || cell.Slug == named) {
			candidates = append(candidates, cell)
		}
	}
	described := describeCells(c, func(other *plans.Cell) bool {
		return slices.ContainsFunc(candidates, func(cell *plans.Cell) bool { return mayShareDatabase(cell, other) })
	})
	c.unsuitableCells = map[string]string{}
	for _, cell := range described {
		if !slices.ContainsFunc(candidates, func(candidate *plans.Cell) bool { return candidate.Slug == cell.Slug }) {
			continue
		}
		if cell.err != nil {
			c.cellProblems = append(c.cellProblems, cell.err.Error())
		} else if cause := whyUnsuitable(c, cell, described); cause != "" {
			c.cellProblems = append(c.cellProblems, cause)
			c.unsuitableCells[cell.Slug] = cause
		} else {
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
	checkCells(c, "")
	return c.readyCells
}

func prepareCluster(c *call) error {
	checkCells(c, c.input.(wire.ClusterCreate).Cell)
	return nil
}

// placeCluster returns the cell for a new cluster: the named one, or else the least loaded of those that checkCells found
// ready. A named cell need not be ready, but must not be known as unsuitable.
func placeCluster(c *call, plan, cell string) (string, error) {
	if cause := c.unsuitableCells[cell]; cause != "" {
		return "", fieldError(wire.Conflict, "cell", cause)
	}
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
