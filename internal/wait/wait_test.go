package wait

import (
	"context"
	"errors"
	"io"
	"iter"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestLoopsTickUntilTheContextEnds(t *testing.T) {
	for name, c := range map[string]struct {
		loop func(context.Context, time.Duration) iter.Seq[time.Time]
		want []time.Duration
	}{
		"Every":       {Every, []time.Duration{2, 4}},
		"NowAndEvery": {NowAndEvery, []time.Duration{0, 2, 4}},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 5)
			defer cancel()
			var got []time.Duration
			start := time.Now()
			for now := range c.loop(ctx, 2) {
				got = append(got, now.Sub(start))
			}
			if !slices.Equal(got, c.want) || time.Since(start) != 5 {
				t.Errorf("%s ticked at %v and ended at %v, want %v and 5ns", name, got, time.Since(start), c.want)
			}
		})
	}
}

func TestSleepEndsWithTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5)
		defer cancel()
		start := time.Now()
		if !Sleep(ctx, 3) || Sleep(ctx, 3) || Sleep(ctx, 0) || time.Since(start) != 5 {
			t.Errorf("want one whole sleep and two cut short at 5ns; it is %v", time.Since(start))
		}
	})
}

func TestPacerHalvesTheSpeedOfAJobAtFirst(t *testing.T) {
	for name, c := range map[string]struct {
		pacer func() Pacer
		steps int // of a second each
		err   error
		want  time.Duration
	}{
		"short job":    {NewPacer, 3, nil, 6 * time.Second},
		"long job":     {NewPacer, 60, nil, time.Minute + MaxPaceDelay},
		"failed steps": {NewPacer, 3, io.EOF, 3 * time.Second},
		"zero value":   {func() Pacer { return Pacer{} }, 3, nil, 3 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			pacer, start := c.pacer(), time.Now()
			for range c.steps {
				if err := pacer.Step(t.Context(), func() error { time.Sleep(time.Second); return c.err }); !errors.Is(err, c.err) {
					t.Errorf("%s: got %v, want %v", name, err, c.err)
				}
			}
			if took := time.Since(start); took != c.want {
				t.Errorf("%s took %v, want %v", name, took, c.want)
			}
		})
	}
}
