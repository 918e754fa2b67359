package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// The events that a webhook's thresholds raise.
const (
	LagEvent        = "alert.lag"
	DeadLetterEvent = "alert.dead_letters"
)

const (
	// maxOpenAlerts bounds the alerts of one type per webhook, and so the events of one check.
	maxOpenAlerts = 100
	// clustersPerCell is how many clusters of a cell are measured at once.
	clustersPerCell = 4
)

// watcher is a webhook that has thresholds or open alerts.
type watcher struct {
	ID, Cluster uuid.UUID
	Thresholds  wire.AlertThresholds
	Open        []string // names of its alerts: the event type, the queue and any group, joined by tabs
}

// reading is the state of one queue, or of one group on it.
type reading struct {
	name   string // as in watcher.Open
	values []int64
	data   map[string]any
}

// above reports whether a value exceeds the given share of its threshold. Thresholds may be nil.
func (r *reading) above(thresholds []*int64, divisor int64) bool {
	for i, limit := range thresholds {
		if limit != nil && r.values[i] > *limit/divisor {
			return true
		}
	}
	return false
}

// checkThresholds measures the clusters that have watchers. Cells are asked concurrently, so one that hangs delays no other.
func (s *Service) checkThresholds(ctx context.Context) error {
	listing, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	rows, _ := pg.Wrap(s.opts.Pool).Query(listing, `SELECT w.id, w.cluster_id, w.thresholds, a.names FROM queengate.webhooks w,
		LATERAL (SELECT array_agg(name) AS names FROM queengate.webhook_alerts WHERE webhook_id = w.id AND name LIKE 'alert.%') a
		WHERE w.active AND w.cluster_id IS NOT NULL AND (w.thresholds <> '{}' OR a.names IS NOT NULL)`)
	watchers, err := pgx.CollectRows(rows, pgx.RowToStructByPos[watcher])
	if err != nil {
		return err
	}
	snap := s.opts.Snapshot()
	byCell := map[string]map[*plans.Cluster][]watcher{}
	for _, w := range watchers {
		if c := snap.ClusterByID(w.Cluster); c != nil {
			if byCell[c.Cell] == nil {
				byCell[c.Cell] = map[*plans.Cluster][]watcher{}
			}
			byCell[c.Cell][c] = append(byCell[c.Cell][c], w)
		}
	}
	var cells errgroup.Group
	for _, clusters := range byCell {
		cells.Go(func() error {
			var some errgroup.Group
			some.SetLimit(clustersPerCell)
			for c, watchers := range clusters {
				some.Go(func() error { return s.checkCluster(ctx, c, watchers) })
			}
			return some.Wait()
		})
	}
	return cells.Wait()
}

// checkCluster reads each kind of figure at most once. Alerts stay as they are while their figures cannot be read.
func (s *Service) checkCluster(ctx context.Context, c *plans.Cluster, watchers []watcher) error {
	asking, cancel := context.WithTimeout(ctx, 2*cellTimeout)
	defer cancel()
	lag := sync.OnceValues(func() (readings, error) { return s.readLag(asking, c) })
	dead := sync.OnceValues(func() (readings, error) { return s.readDeadLetters(asking, c) })
	var errs []error
	for _, w := range watchers {
		t := w.Thresholds
		errs = append(errs, s.updateAlerts(ctx, &w, LagEvent, lag, t.LagMessages, t.LagSeconds), s.updateAlerts(ctx, &w, DeadLetterEvent, dead, t.DeadLetters))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("check the alert thresholds of cluster %s: %w", c.Slug, err)
	}
	return nil
}

// readings are by name.
type readings map[string]*reading

func (all readings) add(data map[string]any, values []int64, name ...string) {
	r := &reading{strings.Join(name, "\t"), values, data}
	all[r.name] = r
}

func (s *Service) readLag(ctx context.Context, c *plans.Cluster) (readings, error) {
	var groups []struct {
		Name, Queue, State      string
		LagMessages, LagSeconds int64
	}
	all := readings{}
	err := s.opts.Read(ctx, c, "/api/v1/consumer-groups", &groups)
	for _, g := range groups {
		// A paused group alerts too: its backlog still uses storage and ages towards retention, and a pause may be forgotten.
		data := map[string]any{"lag_messages": g.LagMessages, "lag_seconds": g.LagSeconds, "paused": g.State == "Paused"}
		all.add(data, []int64{g.LagMessages, g.LagSeconds}, LagEvent, g.Queue, g.Name)
	}
	return all, err
}

func (s *Service) readDeadLetters(ctx context.Context, c *plans.Cluster) (readings, error) {
	var list struct {
		Queues []struct {
			Name     string
			Messages struct{ DeadLetter *int64 }
		}
	}
	all := readings{}
	err := s.opts.Read(ctx, c, "/api/v1/resources/queues", &list)
	for _, q := range list.Queues {
		n := q.Messages.DeadLetter
		if n == nil {
			return nil, errors.New("the broker is too old to count dead letters per queue")
		}
		all.add(map[string]any{"dead_letters": *n}, []int64{*n}, DeadLetterEvent, q.Name)
	}
	return all, err
}

// updateAlerts closes the alerts of one type whose figures are back at half of their thresholds, which keeps a figure near
// its threshold from flapping. It then opens new ones, the largest figure first.
func (s *Service) updateAlerts(ctx context.Context, w *watcher, event string, read func() (readings, error), thresholds ...*int64) (err error) {
	var all readings
	if cmp.Or(thresholds...) != nil {
		if all, err = read(); err != nil {
			return err
		}
	}
	open := map[string]bool{}
	for _, name := range w.Open {
		if !strings.HasPrefix(name, event+"\t") {
			continue
		}
		if r := all[name]; r != nil && r.above(thresholds, 2) {
			open[name] = true
		} else if err := s.setAlert(ctx, w, cmp.Or(r, &reading{name: name}), false); err != nil {
			return err
		}
	}
	for _, r := range slices.SortedFunc(maps.Values(all), func(a, b *reading) int { return slices.Compare(b.values, a.values) }) {
		if len(open) < maxOpenAlerts && !open[r.name] && r.above(thresholds, 1) {
			if err := s.setAlert(ctx, w, r, true); err != nil {
				return err
			}
			open[r.name] = true
		}
	}
	return nil
}

func (s *Service) setAlert(ctx context.Context, w *watcher, r *reading, firing bool) error {
	name := strings.Split(r.name, "\t")
	data := map[string]any{"queue": name[1], "thresholds": w.Thresholds}
	if len(name) > 2 {
		data["group"] = name[2]
	}
	maps.Copy(data, r.data)
	return s.exec(ctx, "SELECT queengate.set_alert($1, $2, $3, $4, $5, $6)", w.Cluster, w.ID, r.name, firing, name[0], data)
}
