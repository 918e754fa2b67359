package control

import (
	"cmp"
	"net/http"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/controlplane/move"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

// These routes only record jobs; package move does the work.
func moveRoutes() []route {
	const both = scopeClusters | scopeCells
	return []route{
		{
			method: "POST", admin: "/clusters/{cluster}/move", scope: both, status: http.StatusAccepted, callsCells: true,
			summary: "Move a cluster to another cell; its ephemeral messages are lost", handler: withBody(startMove),
		},
		{
			method: "POST", admin: "/clusters/{cluster}/move/plan", scope: both, readOnly: true,
			summary: "Check a move and estimate its pause, without starting it", handler: withBody(planMove),
		},
		{
			method: "GET", admin: "/moves", scope: scopeClusters, orScope: scopeCells, summary: "List moves, exports and imports, newest first",
			query: paged("cluster", "state"), handler: noBody(listMoves),
		},
		{method: "GET", admin: "/moves/{move}", scope: scopeClusters, orScope: scopeCells, summary: "Get a move's progress", handler: noBody(getMove)},
		{method: "POST", admin: "/moves/{move}/cancel", scope: both, summary: "Cancel a move that has not switched cells yet", handler: noBody(cancelMove)},
	}
}

const selectMoves = `SELECT id, kind, cluster, source AS "from", target AS "to", state, bytes_copied, bytes_total, max_bytes_per_sec,
		attempts, pause_ms, error, waiting_for, created_at, finished_at,
		CASE WHEN state IN ('activating', 'cleaning', 'done') THEN 1 ELSE least(bytes_copied::float8 / greatest(bytes_total, 1), 0.99) END AS progress
	FROM queengate.moves`

func listMoves(c *call) (wire.List[wire.Move], error) {
	return list[wire.Move](c, listing{
		sql: selectMoves, key: "created_at, id", desc: true, filters: []string{"cluster"},
		choices: map[string][]string{"state": {"queued", "copying", "activating", "cleaning", "aborting", "done", "failed", "cancelled"}},
	})
}

func getMove(c *call) (wire.Move, error) { return readMove(c, asID(c.r.PathValue("move"))) }

func readMove(c *call, id uuid.UUID) (wire.Move, error) {
	return one[wire.Move](c, "move", selectMoves+" WHERE id = $1", id)
}

func maxPause(in wire.MoveRequest) time.Duration {
	return cmp.Or(time.Duration(in.MaxPauseMS)*time.Millisecond, move.DefaultMaxPause)
}

func planMove(c *call, in wire.MoveRequest) (plan wire.MovePlan, err error) {
	cluster, err := getCluster(c)
	if err != nil {
		return plan, err
	}
	rate, err := value[float64](c, "cell", "SELECT queengate.cluster_rate($1) FROM queengate.check_move($1, $2, $3)", c.cluster, in.Cell, in.Force)
	if err != nil {
		return plan, err
	}
	if c.api.opts.Mover == nil {
		return plan, wire.Errorf(wire.Conflict, "this gateway runs without the cell key that moves need")
	}
	estimate, err := c.api.opts.Mover.Check(c.ctx, cluster.BrokerTenant, cluster.Cell, in.Cell, maxPause(in))
	if err != nil {
		return plan, wire.Errorf(wire.Conflict, "%v", err)
	}
	if !in.Force {
		c.api.measureCells(c.ctx, []string{in.Cell})
		if err := c.exec("cell", "SELECT queengate.check_disk($1, $2)", in.Cell, estimate.Bytes); err != nil {
			return plan, err
		}
	}
	return wire.MovePlan{
		Cluster: cluster.Slug, From: cluster.Cell, To: in.Cell, Bytes: estimate.Bytes, PauseMS: estimate.Pause.Milliseconds(), MsgsPerSec: rate,
	}, nil
}

func startMove(c *call, in wire.MoveRequest) (started wire.Move, err error) {
	plan, err := planMove(c, in)
	if err != nil {
		return started, err
	}
	defer c.api.opts.Mover.Wake()
	defer func(pool querier) { c.db = pool }(c.db)
	err = pg.Tx(c.ctx, c.api.opts.Pool, func(tx pgx.Tx) error { // not transact: queue_move takes the write lock after its checks
		c.db = tx
		actor, actorID := c.caller.actor()
		id, err := value[uuid.UUID](c, "cell", "SELECT queengate.queue_move($1, $2, $3, $4, $5, $6) FROM queengate.act_as($7, $8)",
			c.cluster, in.Cell, in.Force, cmp.Or(in.MaxBytesPerSec, move.DefaultBytesPerSec), maxPause(in).Milliseconds(), plan.Bytes,
			actor, actorID.String())
		if err == nil {
			started, err = readMove(c, id)
		}
		return err
	})
	return started, err
}

func cancelMove(c *call) (wire.Move, error) {
	job, err := getMove(c)
	e := edit{c, err}
	e.set(true, "", "SELECT queengate.cancel_move($1)", job.ID)
	return edited(e, getMove)
}
