package refusals

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// Oldest returns the time of the oldest refusal that may be shown. Older ones can still be waiting for Sweep.
func Oldest(now time.Time) time.Time { return now.Add(-retention) }

// Explain adds the fields that are not stored.
func Explain(r *wire.Refusal) { r.Fix, r.Sampling = fix(r, ""), samplingRule }

// MainCause returns the most frequent cause among a cluster's last 100 refusals since a time, or nil if none was kept.
// It leaves out tokens that failed authentication, as the cluster's count of refusals does.
func (l *Log) MainCause(ctx context.Context, cluster uuid.UUID, since time.Time) (*wire.RefusalCause, error) {
	if err := l.Flush(ctx); err != nil {
		return nil, err
	}
	rows, _ := l.pool.Query(ctx, `SELECT detail
		FROM (SELECT at, detail FROM queengate.refusals WHERE cluster_id = $1 AND at >= $2 ORDER BY at DESC LIMIT 10000) r
		WHERE strpos(detail::text, '"reason":"') = 0 OR strpos(detail::text, '"status":403') > 0 ORDER BY at DESC LIMIT 100`, cluster, since)
	newestFirst, err := pgx.CollectRows(rows, pgx.RowTo[wire.Refusal])
	if err != nil {
		return nil, fmt.Errorf("read refusals: %w", err)
	}
	counts := map[cause]int{}
	for i := range newestFirst {
		counts[causeOf(&newestFirst[i])]++
	}
	var main *wire.RefusalCause
	most := 0
	for _, r := range newestFirst {
		if c := causeOf(&r); counts[c] > most {
			main, most = &wire.RefusalCause{Code: c.code, Limit: c.limit, LastAt: r.At}, counts[c]
		}
	}
	return main, nil
}

func causeOf(r *wire.Refusal) cause {
	if r.Limit == nil {
		return cause{code: r.Code}
	}
	return cause{code: r.Code, limit: r.Limit.Name}
}
