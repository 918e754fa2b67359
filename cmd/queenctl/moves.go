package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/settings/parse"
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
	f.BoolVar(&m.Force, "force", false, "ignore the class, capacity and disk size of the target")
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
