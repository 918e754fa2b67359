package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/parse"
	"github.com/queengate/queengate/wire"
)

const ephemeralWarning = "Messages in ephemeral queues are lost in a move; everything else comes along."

var moveTable = table[wire.Move]{"JOB KIND CLUSTER FROM TO STATE PROGRESS PAUSE STARTED NOTE", func(m wire.Move) row {
	pause := ""
	if m.PauseMS != nil {
		pause = parse.FormatMilliseconds(*m.PauseMS)
	}
	return row{m.ID, m.Kind, m.Cluster, m.From, m.To, m.State, fmt.Sprintf("%.0f%%", 100*m.Progress), pause, m.CreatedAt, cmp.Or(m.Error, m.WaitingFor)}
}}

var movePlanTable = table[wire.MovePlan]{"CLUSTER FROM TO SIZE EST-PAUSE", func(p wire.MovePlan) row {
	return row{p.Cluster, p.From, p.To, roundedSize(p.Bytes), parse.FormatMilliseconds(p.PauseMS)}
}}

func (a *app) movesCommand() *cobra.Command {
	show, names := moveTable.printer(a), moveTable.names(a, (*control.Client).Moves)
	return group("moves", "Follow and cancel moves of clusters between cells",
		moveTable.listCommand(a, "List moves, exports and imports", (*control.Client).Moves, "cluster", "state"),
		command(a.admin, "wait JOB", "Wait for a move to finish", func(ctx context.Context, c *control.Client, args []string) error {
			return show(a.awaitMove(ctx, c, args[0]))
		}, names),
		command(a.admin, "cancel JOB", "Cancel a move that has not switched cells yet", func(ctx context.Context, c *control.Client, args []string) error {
			return show(c.CancelMove(ctx, args[0]))
		}, names),
	)
}

// moveFlags are the flags that "clusters move" and "cells drain" share.
type moveFlags struct {
	wire.MoveRequest
	dryRun, wait bool
}

func (m *moveFlags) register(cmd *cobra.Command) {
	f := cmd.Flags()
	f.Var(parsed(&m.MaxBytesPerSec, parse.Bytes), "rate", "most `bytes` to copy per second and cluster (default 64MiB)")
	f.Var(parsed(&m.MaxPauseMS, func(text string) (int64, error) {
		d, err := parseDuration(text)
		return int64(d / time.Millisecond), err
	}), "max-pause", "longest `duration` for which a cluster may pause (default 10s)")
	f.BoolVar(&m.Force, "force", false, "ignore the class and capacity of the target")
	f.BoolVar(&m.dryRun, "dry-run", false, "only check and show the plan")
	f.BoolVar(&m.wait, "wait", false, "show progress until the end")
}

func (a *app) moveClusterCommand() *cobra.Command {
	var flags moveFlags
	cmd := command(a.admin, "move CLUSTER CELL", "Move a cluster to another cell while it serves", func(ctx context.Context, c *control.Client, args []string) error {
		flags.Cell = args[1]
		a.notef(ephemeralWarning)
		if flags.dryRun {
			return movePlanTable.printer(a)(c.PlanMove(ctx, args[0], flags.MoveRequest))
		}
		job, err := c.MoveCluster(ctx, args[0], flags.MoveRequest)
		if err == nil && flags.wait {
			job, err = a.awaitMove(ctx, c, job.ID.String())
		} else if err == nil {
			a.notef("'queenctl moves wait %s' shows the progress.", job.ID)
		}
		return moveTable.printer(a)(job, err)
	}, a.clusterNames(), cellTable.names(a, (*control.Client).Cells))
	flags.register(cmd)
	return cmd
}

// awaitMove fails unless the job ends as done. It keeps waiting while the gateway restarts.
func (a *app) awaitMove(ctx context.Context, c *control.Client, id string) (wire.Move, error) {
	ctx, stop := interruptible(ctx)
	defer stop()
	bar := a.startProgress("Moving", 100)
	defer bar.stop()
	var reported string
	for seen := time.Now(); ; {
		job, err := c.Move(ctx, id)
		refusal, _ := errors.AsType[*control.Error](err)
		switch {
		case err == nil && job.State == "done":
			return job, nil
		case err == nil && job.State == "cancelled":
			return job, fmt.Errorf("the %s of cluster %s was cancelled", job.Kind, job.Cluster)
		case err == nil && job.State == "failed":
			return job, fmt.Errorf("the %s of cluster %s has failed: %s", job.Kind, job.Cluster, job.Error)
		case err == nil:
			seen = time.Now()
			bar.set(int64(100 * job.Progress))
			if job.WaitingFor != "" && job.WaitingFor != reported {
				reported = job.WaitingFor
				a.notef("Retrying: %s", reported)
			}
		case refusal != nil && refusal.Status < http.StatusInternalServerError, time.Since(seen) > time.Minute:
			return job, err
		}
		if pause(ctx) != nil {
			return job, fmt.Errorf("the move continues on the server; 'queenctl moves wait %s' follows it", id)
		}
	}
}

func (a *app) drainCellCommand() *cobra.Command {
	var flags moveFlags
	cmd := command(a.admin, "drain CELL", "Move every cluster off a cell", func(ctx context.Context, c *control.Client, args []string) error {
		plans, err := planDrain(ctx, c, args[0], flags.MoveRequest)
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
func planDrain(ctx context.Context, c *control.Client, cell string, request wire.MoveRequest) ([]wire.MovePlan, error) {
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
	targets := slices.DeleteFunc(cells, func(to wire.Cell) bool {
		return to.Slug == cell || to.Status != "active" || request.Cell != "" && to.Slug != request.Cell || region != "" && to.Region != region
	})
	clusters, err := clustersIn(ctx, c, cell)
	if err != nil {
		return nil, err
	}
	moves, err := control.Collect(c.Moves(ctx, largePages()))
	if err != nil {
		return nil, err
	}
	plans := []wire.MovePlan{}
	for _, cluster := range clusters {
		leaving := func(m wire.Move) bool {
			return m.Kind == "move" && m.Cluster == cluster.Slug && (m.State == "queued" || m.State == "copying")
		}
		if cluster.Status == "deleting" || cluster.TenantStatus == "deleting" || slices.ContainsFunc(moves, leaving) {
			continue
		}
		plan, err := placeMove(ctx, c, cluster.Slug, targets, request)
		if err != nil {
			return nil, fmt.Errorf("no cell%s can take cluster %s, so nothing was moved: %w", where, cluster.Slug, err)
		}
		plans = append(plans, plan)
	}
	return plans, nil
}

func clustersIn(ctx context.Context, c *control.Client, cell string) ([]wire.Cluster, error) {
	filter := largePages()
	filter["cell"] = cell
	return control.Collect(c.Clusters(ctx, filter))
}

// placeMove returns the plan for the least loaded target that accepts the cluster, and adds the cluster to that target's load.
func placeMove(ctx context.Context, c *control.Client, cluster string, targets []wire.Cell, request wire.MoveRequest) (_ wire.MovePlan, refusals error) {
	slices.SortStableFunc(targets, func(a, b wire.Cell) int { return cmp.Compare(a.CommittedRate/a.Capacity, b.CommittedRate/b.Capacity) })
	for i := range targets {
		to := &targets[i]
		request.Cell = to.Slug
		plan, err := c.PlanMove(ctx, cluster, request)
		if err == nil && !request.Force && to.Clusters > 0 && to.CommittedRate+plan.MsgsPerSec > to.Capacity {
			err = fmt.Errorf("the other clusters fill the capacity of cell %s", to.Slug)
		}
		if err == nil {
			to.Clusters, to.CommittedRate = to.Clusters+1, to.CommittedRate+plan.MsgsPerSec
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
