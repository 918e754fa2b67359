package meter

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
)

// AddRedrive brings the usage of a redrive up to u.Stored messages, of which billed are known to be counted. It returns how
// many it added, and the total of the cluster's month. Any number of gateways may report the same progress: each message is
// added once. It writes to the control database at once, since the cell keeps the count until it is confirmed.
func (j *Journal) AddRedrive(ctx context.Context, redrive uuid.UUID, billed int64, u *Usage) (added, monthTotal int64, err error) {
	err = j.store.pool.QueryRow(ctx, "SELECT * FROM queengate.add_redrive_usage($1, $2, $3, $4, $5, $6, $7, $8)",
		j.gateway, redrive, billed, u.Stored, u.Cluster, u.Key, u.At.Truncate(time.Minute), u.Month.first()).Scan(&added, &monthTotal)
	return added, monthTotal, pg.Error("save redrive usage", err)
}
