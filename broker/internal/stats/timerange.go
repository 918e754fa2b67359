package stats

import (
	"time"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

const (
	// maxSpan limits the time range of a query.
	maxSpan     = 400 * 24 * time.Hour
	defaultSpan = time.Hour
)

// bucketWidth chooses wider buckets for longer time ranges, to limit the size of a response.
func bucketWidth(span time.Duration) time.Duration {
	switch {
	case span <= time.Hour:
		return time.Minute
	case span <= 6*time.Hour:
		return 5 * time.Minute
	case span <= 24*time.Hour:
		return 15 * time.Minute
	case span <= 7*24*time.Hour:
		return time.Hour
	}
	return 6 * time.Hour
}

// parseTimeRange reads from and to. to defaults to now, and from to last before it. The bucket that contains to is
// included.
func parseTimeRange(args *wire.Args, now time.Time, last time.Duration) (store.Span, error) {
	s := store.Span{To: args.Time("to", now)}
	s.From = args.Time("from", s.To.Add(-last))
	if err := args.Err(); err != nil {
		return s, err
	}
	d := s.To.Sub(s.From)
	if d < 0 {
		return s, wire.Errorf(wire.InvalidRequest, "from must not be later than to")
	}
	if d > maxSpan {
		return s, wire.Errorf(wire.InvalidRequest, "from and to must be at most %d days apart", int(maxSpan.Hours()/24))
	}
	// A client that asks for the last hour computes from a moment before this broker reads its own clock.
	s.Width = bucketWidth(d.Truncate(time.Minute))
	s.From = s.From.Truncate(time.Minute)
	return s, nil
}

// timeRange echoes a span.
type timeRange struct {
	From httpapi.Millis `json:"from"`
	To   httpapi.Millis `json:"to"`
}

func rangeOf(s store.Span) timeRange { return timeRange{httpapi.Millis(s.From), httpapi.Millis(s.To)} }

func minutesOf(d time.Duration) int { return int(d.Minutes()) }

// covered returns the elapsed seconds of the bucket starting at at that lie within s: the divisor for rates.
func covered(s store.Span, at, now time.Time) float64 {
	from, to := at, at.Add(s.Width)
	if from.Before(s.From) {
		from = s.From
	}
	if end := minTime(s.To, now); to.After(end) {
		to = end
	}
	return max(to.Sub(from).Seconds(), 1)
}

func minTime(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
