package monitor

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/wire"
)

// maxOpenAlerts bounds the alerts of one type per webhook, and so the events of one check.
const maxOpenAlerts = 100

// watcher is a webhook that has thresholds or open alerts.
type watcher struct {
	ID         uuid.UUID
	Thresholds wire.AlertThresholds
	Open       []string // names of its alerts: the event type, the queue and any group, joined by tabs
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

// readings are by name.
type readings map[string]*reading

func (all readings) add(data map[string]any, values []int64, name ...string) {
	r := &reading{strings.Join(name, "\t"), values, data}
	all[r.name] = r
}

// checkThresholds compares a cluster's queues and groups with the thresholds of its webhooks.
func (m *Monitor) checkThresholds(ctx context.Context, t *target, queues *findings.Queues) (err error) {
	if len(t.wants.watchers) == 0 {
		return nil
	}
	lag, dead := readings{}, readings{}
	for _, g := range queues.Groups {
		// A paused group alerts too: its backlog still uses storage and ages towards retention, and a pause may be forgotten.
		data := map[string]any{"lag_messages": g.LagMessages, "lag_seconds": g.LagSeconds, "paused": g.PausedAt != nil}
		lag.add(data, []int64{g.LagMessages, g.LagSeconds}, eventtext.LagAlert, g.Queue, g.Name)
	}
	for _, q := range queues.Queues {
		n := q.Messages.DeadLetter
		dead.add(map[string]any{"dead_letters": n}, []int64{n}, eventtext.DeadLetterAlert, q.Name)
	}
	for _, w := range t.wants.watchers {
		err = errors.Join(err, m.updateAlerts(ctx, t.ID, &w, eventtext.LagAlert, lag, w.Thresholds.LagMessages, w.Thresholds.LagSeconds))
		err = errors.Join(err, m.updateAlerts(ctx, t.ID, &w, eventtext.DeadLetterAlert, dead, w.Thresholds.DeadLetters))
	}
	return err
}

// updateAlerts closes the alerts of one type whose figures are back at half of their thresholds, which keeps a figure near
// its threshold from flapping. It then opens new ones, the largest figure first.
func (m *Monitor) updateAlerts(ctx context.Context, cluster uuid.UUID, w *watcher, event string, all readings, thresholds ...*int64) error {
	if cmp.Or(thresholds...) == nil {
		all = nil // its alerts are resolved without figures
	}
	open := map[string]bool{}
	for _, name := range w.Open {
		if !strings.HasPrefix(name, event+"\t") {
			continue
		}
		if r := all[name]; r != nil && r.above(thresholds, 2) {
			open[name] = true
		} else if err := m.setAlert(ctx, cluster, w, cmp.Or(r, &reading{name: name}), false); err != nil {
			return err
		}
	}
	for _, r := range slices.SortedFunc(maps.Values(all), func(a, b *reading) int { return slices.Compare(b.values, a.values) }) {
		if len(open) < maxOpenAlerts && !open[r.name] && r.above(thresholds, 1) {
			if err := m.setAlert(ctx, cluster, w, r, true); err != nil {
				return err
			}
			open[r.name] = true
		}
	}
	return nil
}

func (m *Monitor) setAlert(ctx context.Context, cluster uuid.UUID, w *watcher, r *reading, firing bool) error {
	name := strings.Split(r.name, "\t")
	data := map[string]any{"queue": name[1], "thresholds": w.Thresholds}
	if len(name) > 2 {
		data["group"] = name[2]
	}
	maps.Copy(data, r.data)
	return m.db.Exec(ctx, "SELECT queengate.set_alert($1, $2, $3, $4, $5, $6)", cluster, w.ID, r.name, firing, name[0], data)
}
