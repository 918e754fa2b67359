package demand

import (
	"slices"
	"sort"

	"github.com/queengate/queengate/wire"
)

// maxRate is the largest rate or burst that a plan accepts.
const maxRate = 1e9

// usableRate is the part of a suggested rate that must suffice. The same traffic never repeats with exactly the same timing.
const usableRate = 0.9

// roundValues are the values that can be suggested, in ascending order.
var roundValues = func() []float64 {
	values := []float64{1, 2, 3, 4, 5, 6, 8}
	for scale := 1.0; scale < maxRate/10; scale *= 10 {
		for _, digits := range []float64{10, 12, 15, 20, 25, 30, 40, 50, 60, 80} {
			values = append(values, digits*scale)
		}
	}
	return append(values, maxRate)
}()

// roundValuesFrom returns the round values that are not below least.
func roundValuesFrom(least float64) []float64 {
	i, _ := slices.BinarySearch(roundValues, min(least, maxRate))
	return roundValues[i:]
}

// replay runs the steps that prepare adds to a comparison, so that a suggestion is checked exactly as its preview will be.
func (rec *recording) replay(prepare func(*comparison)) {
	c := &comparison{from: rec.from, columns: new([columnCount]bool)}
	prepare(c)
	for _, h := range rec.hours {
		for _, step := range c.steps {
			step(h)
		}
	}
}

func (rec *recording) suffices(r rate) bool {
	var result func() *tally
	rec.replay(func(c *comparison) { result = c.replayRate(rec.limit.Name, r) })
	return result().refused == 0
}

// suggestRate returns a round rate that refuses nothing, or nil if the current one suffices. The burst is twice the rate, as by default,
// or more if a single request needs it. Neither is below its current value.
func (rec *recording) suggestRate(current rate) *wire.LimitSuggestion {
	if rec.suffices(current) {
		return nil
	}
	leastBurst := current.burst
	if largest := float64(rec.largestRequest()); largest > leastBurst {
		leastBurst = roundValuesFrom(largest)[0]
	}
	raisedTo := func(perSecond float64) rate {
		raised := current
		raised.perSecond, raised.burst = perSecond, min(max(2*perSecond, leastBurst), maxRate)
		return raised
	}
	rates := roundValuesFrom(current.perSecond)
	i := sort.Search(len(rates), func(i int) bool {
		tight := raisedTo(rates[i])
		tight.perSecond *= usableRate
		return rec.suffices(tight)
	})
	found := raisedTo(rates[min(i, len(rates)-1)])
	return &wire.LimitSuggestion{Rate: found.perSecond, Burst: &found.burst}
}

// largestRequest returns the most that one request is known to have needed of the burst.
func (rec *recording) largestRequest() int64 {
	id, bounded := sizeOfLimit[rec.limit.Name]
	if !bounded {
		return 1
	}
	var sizes tally
	var largest int64
	for _, h := range rec.hours {
		sizes.replaySizes(h.sizes, id, 0, rec.from)
		// The histogram lacks the batches that the message rate refused, so also take the average request of each second.
		first := max(0, rec.from-h.hour*hourSeconds)
		for _, s := range h.series[rec.id][first:] {
			if n := s.requests(); n > 0 && s.amount() > largest*n {
				largest = (s.amount() + n - 1) / n
			}
		}
	}
	return max(largest, sizes.peak)
}

// suggestAmount is suggestRate for the limit on parked polls.
func (rec *recording) suggestAmount(current float64) *wire.LimitSuggestion {
	var result *tally
	rec.replay(func(c *comparison) { result = c.replayAmount(rec.limit.Name, current) })
	if result.refused == 0 {
		return nil
	}
	return &wire.LimitSuggestion{Rate: roundValuesFrom(float64(result.peak))[0]}
}
