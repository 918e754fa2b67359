package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

// lowDiskShare is the share of its disk beyond which a cell is a last resort, as it is for new clusters.
const lowDiskShare = 0.8

func (a *app) drainCellCommand() *cobra.Command {
	var flags moveFlags
	cmd := command(a.admin, "drain CELL", "Move every cluster off a cell", func(ctx context.Context, c *control.Client, args []string) error {
		plans, err := a.planDrain(ctx, c, args[0], flags.MoveRequest)
		if err != nil {
			return err
		}
		a.notef(ephemeralWarning)
		if flags.dryRun {
			return printList(a, plans, movePlanTable.header, movePlanTable.cells)
		}
		if err := a.confirm(fmt.Sprintf("move %s off cell %s", count(len(plans), "cluster"), args[0]), args[0]); err != nil {
			return err
		}
		return a.drain(ctx, c, args[0], plans, flags)
	}, cellTable.names(a, (*control.Client).Cells))
	flags.register(cmd)
	cmd.Flags().StringVar(&flags.Cell, "to", "", "`cell` for all clusters; by default each goes to the least loaded cell of its region that can take it")
	return cmd
}

// planDrain chooses a target for each cluster of a cell that is not leaving already. It fails if one has none.
func (a *app) planDrain(ctx context.Context, c *control.Client, cell string, request wire.MoveRequest) ([]wire.MovePlan, error) {
	cells, err := control.Collect(c.Cells(ctx, largePages()))
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(cells, func(other wire.Cell) bool { return other.Slug == cell })
	if i < 0 {
		return nil, fmt.Errorf("unknown cell %s", cell)
	}
	region, where := "", ""
	if request.Cell == "" && cells[i].Region != "" {
		region, where = cells[i].Region, " of region "+cells[i].Region
	}
	var targets []*drainTarget
	for _, to := range cells {
		if to.Slug != cell && to.Status == "active" && (request.Cell == "" || to.Slug == request.Cell) && (region == "" || to.Region == region) {
			targets = append(targets, a.measureTarget(ctx, c, to))
		}
	}
	classes, err := planClasses(ctx, c)
	if err != nil {
		return nil, err
	}
	clusters, err := clustersIn(ctx, c, cell)
	if err != nil {
		return nil, err
	}
	moves, err := control.Collect(c.Moves(ctx, largePages()))
	if err != nil {
		return nil, err
	}
	leaving := map[string]bool{}
	for _, m := range moves {
		if m.Kind == "move" && (m.State == "queued" || m.State == "copying") {
			leaving[m.Cluster] = true
		}
	}
	plans := []wire.MovePlan{}
	for _, cluster := range clusters {
		if cluster.Status == "deleting" || cluster.TenantStatus == "deleting" || leaving[cluster.Slug] {
			continue
		}
		plan, err := placeMove(ctx, c, cluster.Slug, cmp.Or(classes[cluster.Plan], cells[i].Class), targets, request)
		if err != nil {
			return nil, fmt.Errorf("no cell%s can take cluster %s, so nothing was moved: %w", where, cluster.Slug, err)
		}
		plans = append(plans, plan)
	}
	for _, to := range targets {
		a.warnOfTarget(to)
	}
	return plans, nil
}

// planClasses returns the cell class of each plan. It returns none to a key without the scope plans, which may still drain a cell.
func planClasses(ctx context.Context, c *control.Client) (map[string]string, error) {
	plans, err := control.Collect(c.Plans(ctx, largePages()))
	if refusal, ok := errors.AsType[*control.Error](err); ok && refusal.Status == http.StatusForbidden {
		err = nil
	}
	classes := map[string]string{}
	for _, plan := range plans {
		classes[plan.Code] = plan.CellClass
	}
	return classes, err
}

// drainTarget is a cell with the clusters that a drain has planned for it so far.
type drainTarget struct {
	wire.Cell
	bytes      int64    // of its database and of those clusters
	planned    []string // their slugs
	otherClass []string // those whose plan has another class
}

func (a *app) measureTarget(ctx context.Context, c *control.Client, cell wire.Cell) *drainTarget {
	if cell.CapacityBytes == 0 {
		return &drainTarget{Cell: cell}
	}
	db, err := c.CellDatabase(ctx, cell.Slug)
	if err != nil {
		a.notef("Warning: cannot check the disk of cell %s: %v", cell.Slug, err)
	}
	return &drainTarget{Cell: cell, bytes: db.Bytes}
}

// lowDisk returns the share of the disk that will be used if it exceeds lowDiskShare, and otherwise 0.
func (t *drainTarget) lowDisk() float64 {
	if share := float64(t.bytes) / float64(t.CapacityBytes); t.CapacityBytes > 0 && share > lowDiskShare {
		return share
	}
	return 0
}

// rank orders the targets for a cluster whose plan has the class. The lowest is the best.
func (t *drainTarget) rank(class string) []float64 {
	var mismatch float64
	if t.Class != class {
		mismatch = 1
	}
	return []float64{mismatch, t.lowDisk(), t.CommittedRate / t.Capacity}
}

func (a *app) warnOfTarget(t *drainTarget) {
	switch {
	case len(t.planned) == 0:
		return
	case len(t.otherClass) > 0:
		a.notef("Warning: cell %s is %s, but gets %s of another class, such as %s.", t.Slug, t.Class, count(len(t.otherClass), "cluster"), t.otherClass[0])
	case t.Class == "dedicated":
		a.notef("Warning: cell %s is dedicated, and gets %s, such as %s; check that it is not another tenant's.", t.Slug, count(len(t.planned), "cluster"), t.planned[0])
	}
	if share := t.lowDisk(); share > 0 {
		a.notef("Warning: the database of cell %s will fill about %.0f%% of its disk.", t.Slug, 100*share)
	}
}

func clustersIn(ctx context.Context, c *control.Client, cell string) ([]wire.Cluster, error) {
	filter := largePages()
	filter["cell"] = cell
	return control.Collect(c.Clusters(ctx, filter))
}

// placeMove returns the plan for the best target that accepts the cluster, and adds the cluster to that target.
func placeMove(ctx context.Context, c *control.Client, cluster, class string, targets []*drainTarget, request wire.MoveRequest) (_ wire.MovePlan, refusals error) {
	slices.SortStableFunc(targets, func(a, b *drainTarget) int { return slices.Compare(a.rank(class), b.rank(class)) })
	for _, to := range targets {
		request.Cell = to.Slug
		plan, err := c.PlanMove(ctx, cluster, request)
		if err == nil && !request.Force && to.Clusters > 0 && to.CommittedRate+plan.MsgsPerSec > to.Capacity {
			err = fmt.Errorf("the other clusters fill the capacity of cell %s", to.Slug)
		}
		if err == nil {
			to.Clusters, to.CommittedRate = to.Clusters+1, to.CommittedRate+plan.MsgsPerSec
			to.bytes, to.planned = to.bytes+plan.Bytes, append(to.planned, cluster)
			if request.Force && to.Class != class {
				to.otherClass = append(to.otherClass, cluster)
			}
			return plan, nil
		}
		refusals = errors.Join(refusals, err)
	}
	return wire.MovePlan{}, cmp.Or(refusals, errors.New("there is no active target"))
}

// drain closes the cell to new clusters and queues all moves. Gateways run them a few at a time. Its jobs include
// those that an earlier command has started.
func (a *app) drain(ctx context.Context, c *control.Client, cell string, plans []wire.MovePlan, flags moveFlags) (failures error) {
	if _, err := c.UpdateCell(ctx, cell, wire.CellPatch{Status: new("draining")}); err != nil {
		return err
	}
	jobs, err := control.Collect(c.Moves(ctx, largePages()))
	if err != nil {
		return err
	}
	jobs = slices.DeleteFunc(append([]wire.Move{}, jobs...), func(m wire.Move) bool { return m.Kind != "move" || m.From != cell || m.FinishedAt != nil })
	for _, plan := range plans {
		flags.Cell = plan.To
		if job, err := c.MoveCluster(ctx, plan.Cluster, flags.MoveRequest); err != nil {
			failures = errors.Join(failures, fmt.Errorf("cluster %s: %w", plan.Cluster, err))
		} else {
			jobs = append(jobs, job)
		}
	}
	for i := 0; flags.wait && i < len(jobs); i++ {
		job, err := a.awaitMove(ctx, c, jobs[i].ID.String())
		if failures = errors.Join(failures, err); job.FinishedAt == nil {
			break
		}
		jobs[i] = job
	}
	if flags.wait && failures == nil {
		failures = checkEmpty(ctx, c, cell)
	}
	return errors.Join(printList(a, jobs, moveTable.header, moveTable.cells), failures)
}

func checkEmpty(ctx context.Context, c *control.Client, cell string) error {
	left, err := clustersIn(ctx, c, cell)
	if err == nil && len(left) > 0 {
		err = fmt.Errorf("cell %s still has %s, such as %s; wait for any deletion to finish, then drain it again", cell, count(len(left), "cluster"), left[0].Slug)
	}
	return err
}
