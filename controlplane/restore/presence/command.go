package presence

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/controlplane/cellclient"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/lineage"
	"github.com/queengate/queengate/internal/wait"
)

// verdictTimeout exceeds the time for which a cell waits for silent gateways, or for a heartbeat to stand still.
const verdictTimeout = 15 * time.Second

var errRefused = errors.New(lineage.Refusal)

// ErrInUse means that a cell has refused a take-over.
var ErrInUse = errors.New(
	"cannot take the cell over: make the control database that it serves read-only, or stop that database's gateways",
)

// Introduce makes a command's calls to a cell carry the lineage of its control database, and the id of the cell's database. It
// waits while the cell does, and fails if any broker refuses. With takeOver, the cell switches to this control database unless
// gateways still write to the one that it serves.
func Introduce(ctx context.Context, control *pgxpool.Pool, cell *cellclient.Cell, takeOver bool) error {
	if err := NameDatabase(ctx, control, cell); err != nil {
		return err
	}
	conn, err := pg.Wrap(control).Acquire(ctx)
	if err != nil {
		return err
	}
	found, err := read(ctx, conn.Conn().PgConn())
	conn.Release()
	if err != nil {
		return err
	}
	cell.Lineage = found.String
	reason, giveUp, failure := lineage.Running, time.Now().Add(verdictTimeout), errRefused
	if takeOver {
		reason, failure = lineage.TakeOver, ErrInUse
	}
	for now := range wait.NowAndEvery(ctx, announceInterval) {
		switch got := announce(ctx, reason, cell); {
		case got.refused(), now.After(giveUp):
			return failure
		case got[lineage.Waiting] == "":
			return nil
		}
	}
	return ctx.Err()
}
