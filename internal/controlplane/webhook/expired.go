package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/plans"
)

const (
	// maxExpiryChecks bounds the clusters that one check asks for expired messages.
	maxExpiryChecks = 200
	// maxExpiredQueues bounds the queues that one messages.expired event names.
	maxExpiredQueues = 100
)

// expiryCheck is a period of a cluster's retention history that has not been reported.
type expiryCheck struct {
	Cluster  uuid.UUID
	From, To time.Time
}

// checkExpired raises messages.expired. A period that cannot be read becomes part of the cluster's next one.
func (s *Service) checkExpired(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cellTimeout)
	defer cancel()
	// In random order, so that a slow cluster does not always use up the time of the same others.
	rows, _ := pg.Wrap(s.opts.Pool).Query(ctx, "SELECT * FROM queengate.start_expiry_checks($1) ORDER BY random()", maxExpiryChecks)
	due, err := pgx.CollectRows(rows, pgx.RowToStructByPos[expiryCheck]) // reports the query's error too
	if err != nil {
		return err
	}
	snap := s.opts.Snapshot()
	byCell := map[string][]expiryCheck{}
	for _, check := range due {
		if c := snap.ClusterByID(check.Cluster); c != nil {
			byCell[c.Cell] = append(byCell[c.Cell], check)
		}
	}
	var cells errgroup.Group
	for _, checks := range byCell {
		cells.Go(func() (first error) {
			for _, check := range checks {
				c := snap.ClusterByID(check.Cluster)
				if err := s.reportExpired(ctx, c, check); err != nil && first == nil {
					first = fmt.Errorf("check cluster %s for expired messages: %w", c.Slug, err)
				}
			}
			return first
		})
	}
	return cells.Wait()
}

func (s *Service) reportExpired(ctx context.Context, c *plans.Cluster, check expiryCheck) error {
	type row struct {
		QueueName      string
		UnfinishedMsgs int64
	}
	var history struct {
		Rows   []row
		Totals struct{ UnfinishedMsgs *int64 }
	}
	from, to := check.From.UTC().Format(time.RFC3339), check.To.UTC().Format(time.RFC3339)
	if err := s.opts.Read(ctx, c, "/api/v1/analytics/retention?groupBy=queue&from="+from+"&to="+to, &history); err != nil {
		return err
	}
	total := history.Totals.UnfinishedMsgs
	if total == nil {
		return errors.New("the broker is too old to report unfinished messages")
	}
	var data any
	if *total > 0 {
		slices.SortFunc(history.Rows, func(a, b row) int { return cmp.Compare(b.UnfinishedMsgs, a.UnfinishedMsgs) })
		queues := map[string]int64{}
		for _, r := range history.Rows {
			if r.UnfinishedMsgs > 0 && len(queues) < maxExpiredQueues {
				queues[r.QueueName] = r.UnfinishedMsgs
			}
		}
		data = map[string]any{"from": from, "to": to, "unfinished": *total, "queues": queues}
	}
	return s.exec(ctx, "SELECT queengate.finish_expiry_check($1, $2, $3, $4)", check.Cluster, check.From, check.To, data)
}
