package demand

import (
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

var longPoll = quota.Request{Cost: wire.CostDelivery, Wait: true}

func (w *world) rows() int64 {
	return w.exec("SELECT FROM queengate.demand WHERE cluster_id = $1", w.id)
}

// poll renews a 30-second poll on the first gateway from start on, and returns the end.
func (w *world) poll(length time.Duration) time.Time {
	for passed := time.Duration(0); passed < length; passed += FlushInterval {
		now, g := start.Add(passed), w.gateways[0]
		if passed%(30*time.Second) == 0 {
			if passed > 0 {
				g.Unpark(now)
			}
			g.Request(&longPoll, "", now)
			g.Park(now)
		}
		w.check(w.recorder.FlushDue(w.Context(), now))
	}
	return start.Add(length)
}

func TestIdleClusterGetsTwoSavesAnHourAndIsCompactedOnce(t *testing.T) {
	w := newWorld(t)
	now := w.poll(time.Hour)
	if rows := w.rows(); rows != 4 { // the first poll, and two saves of which one spans two hours
		t.Errorf("got %d rows in 60 minutes, want 4", rows)
	}
	if w.check(w.recorder.Compact(t.Context(), now)); w.rows() != 1+2 {
		t.Errorf("got %d rows, want one for the finished hour and 2 untouched ones", w.rows())
	}
	w.gateways[0].Unpark(now)
	for range 2 {
		for _, limit := range []string{"max_req_per_sec", "max_parked_pops"} {
			if i := w.preview(nil, values{limit: 0}, now); i.Refused != 120 || i.Peak != 1 {
				t.Errorf("%s: got %+v, want 120 polls, one at a time", limit, i)
			}
		}
		w.check(w.recorder.Compact(t.Context(), now.Add(5*time.Minute)))
	}
	if small := w.exec("SELECT FROM queengate.demand WHERE pg_column_size(parked) < 1000"); small != 2 || w.rows() != 2 {
		t.Errorf("got %d rows, %d of them small; want 2 and 2", w.rows(), small)
	}
}

func TestNewDemandOfAnIdleClusterIsNotHeldBack(t *testing.T) {
	first := newWorld(t)
	for name, change := range map[string]func(*Tracker, time.Time){
		"push":           func(g *Tracker, now time.Time) { g.Request(new(push(1)), "", now) },
		"refused poll":   func(g *Tracker, now time.Time) { g.Request(&longPoll, plans.LimitParked, now) },
		"delivery":       func(g *Tracker, now time.Time) { g.Delivered(1, now) },
		"second poll":    (*Tracker).Park,
		"last poll ends": (*Tracker).Unpark,
	} {
		w := first.newCluster(t)
		now := w.poll(40 * time.Second)
		change(w.gateways[0], now)
		if w.check(w.recorder.FlushDue(t.Context(), now)); w.rows() != 2 {
			t.Errorf("%s: got %d rows, want 2", name, w.rows())
		}
	}
}

func TestFinishedHourOfAnIdleClusterIsSavedBeforeItsCompaction(t *testing.T) {
	w := newWorld(t)
	now := w.poll(2*time.Minute + compactDelay*time.Second)
	w.check(w.recorder.Compact(t.Context(), now))
	w.check(w.recorder.Flush(t.Context(), now))
	if rows := w.exec("SELECT FROM queengate.demand WHERE hour = $1", start.Unix()/hourSeconds); rows != 1 {
		t.Errorf("the compacted hour has %d rows, want 1", rows)
	}
}

func TestCrowdedHourIsCompactedBeforeItEnds(t *testing.T) {
	w := newWorld(t)
	for range maxRowsPerHour + 1 {
		w.recorder.Track(w.id).Delivered(1, start)
	}
	w.flush(start)
	if w.check(w.recorder.Compact(t.Context(), start)); w.rows() != 1 {
		t.Errorf("got %d rows, want 1", w.rows())
	}
}
