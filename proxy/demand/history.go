package demand

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// After a history, the next one waits restFactor times as long as it took, so charts use at most a quarter of a core. maxRest keeps
// one slow query from stalling them.
const (
	restFactor = 3
	maxRest    = 250 * time.Millisecond
)

// HistoryLimits returns the names of the limits that have a history.
func HistoryLimits() []string { return slices.Clone(seriesNames[:seriesRefusedPushes]) }

// HistoryQuery selects a history.
type HistoryQuery struct {
	Cluster      *plans.Cluster
	Limit        string        // one of HistoryLimits
	Window, Step time.Duration // whole seconds; Step divides an hour
	Reader       uuid.UUID     // a tenant, or uuid.Nil for operators; readers take turns
}

// History returns the demand on a limit in the window before now, with a value that would have sufficed. It writes nothing.
// Calls run one at a time, independently of previews.
func (r *Recorder) History(ctx context.Context, q HistoryQuery, now time.Time) (wire.LimitHistory, error) {
	if !r.charting.Enter(q.Reader, 0, math.MaxInt64, ctx.Done()) {
		return wire.LimitHistory{}, ctx.Err()
	}
	began := time.Now()
	defer func() { time.AfterFunc(min(restFactor*time.Since(began), maxRest), r.charting.Leave) }()

	rec := newRecording(q, now)
	defer rec.release()
	if err := r.load(ctx, rec, now); err != nil {
		return wire.LimitHistory{}, fmt.Errorf("read demand: %w", err)
	}
	step := int64(q.Step.Seconds())
	history := wire.LimitHistory{Limit: q.Limit, StepSeconds: step, Points: rec.points(step)}
	limits := &q.Cluster.Limits
	if limits.Mode(q.Limit) == plans.Off {
		return history, nil
	}
	if most := rec.limit.Amount(limits); most != nil {
		history.Allowed = new(float64(*most))
		history.Suggested = rec.suggestAmount(*history.Allowed)
	}
	if current, limited := configuredRate(&rec.limit, limits); limited {
		history.Allowed, history.Burst = &current.perSecond, &current.burst
		history.Suggested = rec.suggestRate(current)
	}
	return history, nil
}

// recording is the demand on one limit of a cluster, in memory so that it can be replayed many times.
type recording struct {
	cluster    uuid.UUID
	limit      plans.Definition
	id         seriesID
	deliveries bool       // count towards this limit
	from, to   int64      // Unix seconds
	hours      []*hourSum // every hour from from to to
}

// hourSums saves a day's history from allocating 4 MB.
var hourSums = sync.Pool{New: func() any { return new(hourSum) }}

func newRecording(q HistoryQuery, now time.Time) *recording {
	limit, _ := plans.Define(q.Limit)
	rec := &recording{
		cluster: q.Cluster.ID, limit: limit, id: seriesOf(q.Limit),
		deliveries: paysForDeliveries(&limit, &q.Cluster.Limits), from: now.Add(-q.Window).Unix(), to: now.Unix(),
	}
	for hour := rec.from / hourSeconds; hour <= rec.to/hourSeconds; hour++ {
		h := hourSums.Get().(*hourSum)
		h.hour = hour
		rec.hours = append(rec.hours, h)
	}
	return rec
}

func (rec *recording) release() {
	for _, h := range rec.hours {
		h.reset(uuid.Nil, 0)
		hourSums.Put(h)
	}
}

// hour returns nil for an hour outside the recording.
func (rec *recording) hour(hour int64) *hourSum {
	i := hour - rec.hours[0].hour
	if i < 0 || i >= int64(len(rec.hours)) {
		return nil
	}
	return rec.hours[i]
}

// load reads the saved demand of all gateways, and adds what this gateway has not saved yet.
func (r *Recorder) load(ctx context.Context, rec *recording, now time.Time) error {
	r.saving.Lock()
	defer r.saving.Unlock()
	var columns [columnCount]bool
	_, columns[sizesColumn] = sizeOfLimit[rec.limit.Name]
	columns[rec.id] = true
	if hasHiddenDemand(rec.id) {
		for _, column := range hiddenColumns {
			columns[column] = true
		}
	}
	err := r.read(ctx, []uuid.UUID{rec.cluster}, columns, time.Unix(rec.from, 0), now, func(saved *hourSum) {
		h := rec.hour(saved.hour)
		*h = *saved
		h.sizes = slices.Clone(saved.sizes)
	})
	if err != nil {
		return err
	}
	for _, unsaved := range r.buffered(rec.cluster, now) {
		h := rec.hour(unsaved.hour)
		if h == nil {
			continue
		}
		if err := h.add(&unsaved); err != nil {
			return err
		}
	}
	return nil
}

// demandAt returns what the limit was asked for in a Unix second, counted as the replay counts it.
func (rec *recording) demandAt(unix int64) int64 {
	h := rec.hour(unix / hourSeconds)
	if h == nil {
		return 0
	}
	second := unix % hourSeconds
	own := h.series[rec.id][second]
	switch {
	case rec.id == seriesRequests:
		hidden := h.hidden(rec.id, second, refusers{requests: true}, false)
		return own.requests() + own.amount() + hidden.amount
	case rec.deliveries:
		hidden := h.hidden(rec.id, second, refusers{messages: true}, true)
		return own.amount() + h.series[seriesDelivery][second].amount() + hidden.debit
	}
	return own.amount()
}

// points returns one point for each step that overlaps the window. Steps begin at multiples of their length, so that a chart keeps its
// shape when it is read again.
func (rec *recording) points(step int64) []wire.LimitPoint {
	var points []wire.LimitPoint
	for start := rec.from - rec.from%step; start <= rec.to; start += step {
		end := min(start+step, rec.to+1)
		var peak, total int64
		for unix := start; unix < end; unix++ {
			n := rec.demandAt(unix)
			peak, total = max(peak, n), total+n
		}
		mean := float64(total) / float64(end-start)
		points = append(points, wire.LimitPoint{At: time.Unix(start, 0).UTC(), Peak: peak, Mean: math.Round(mean*1000) / 1000})
	}
	return points
}
