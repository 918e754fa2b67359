package demand

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

func lastHour(cluster *plans.Cluster, limit string) HistoryQuery {
	return HistoryQuery{Cluster: cluster, Limit: limit, Window: time.Hour, Step: 10 * time.Second}
}

func (w *world) history(q HistoryQuery, now time.Time) wire.LimitHistory {
	w.Helper()
	h, err := w.recorder.History(w.Context(), q, now)
	w.check(err)
	return h
}

// busyPoints describes the points with demand, each by its seconds after start.
func busyPoints(h wire.LimitHistory) (text string) {
	for _, p := range h.Points {
		if p.Peak > 0 {
			text += fmt.Sprintf("%v:%d/%v ", p.At.Sub(start).Seconds(), p.Peak, p.Mean)
		}
	}
	return text
}

func describeValues(h wire.LimitHistory) string {
	number := func(v *float64) string {
		if v == nil {
			return "-"
		}
		return fmt.Sprint(*v)
	}
	text := number(h.Allowed) + "/" + number(h.Burst)
	if s := h.Suggested; s != nil {
		text += " -> " + number(&s.Rate) + "/" + number(s.Burst)
	}
	return text
}

func TestHistoryCountsDemandAsTheLimitDoes(t *testing.T) {
	w := newWorld(t)
	nextHour := start.Add(125 * time.Second)
	w.send(6, push(5), start)
	w.send(3, push(5), start.Add(time.Second))
	w.gateways[1].Request(new(push(7)), plans.LimitMessages, start)
	w.send(4, quota.Request{Cost: wire.CostSettle}, start)
	w.gateways[2].Delivered(8, nextHour)
	w.send(2, quota.Request{Cost: wire.CostRequest, KVReads: 3, KVWrites: 1}, nextHour)
	w.gateways[1].Park(start)
	w.gateways[2].Park(start)
	w.gateways[1].RefusedPoll(start)
	w.gateways[1].RefusedPoll(start)
	w.gateways[1].Unpark(start.Add(2 * time.Second))
	w.gateways[2].Unpark(start.Add(2 * time.Second))
	neighbour := w.newCluster(t)
	neighbour.send(100, push(100), start)
	neighbour.flush(start)
	w.flush(nextHour)
	neighbour.send(100, push(100), start)

	for _, c := range []struct {
		limit  string
		limits values
		want   string
	}{
		{"req", nil, "0:10/1.3 120:2/0.25 "}, // the last step has run for 8 seconds
		{"msgs", nil, "0:37/5.2 120:8/1 "},
		{"msgs", values{"max_delivery_per_sec": 1}, "0:37/5.2 "},
		{"delivery", nil, "120:8/1 "},
		{"kv_reads", nil, "120:6/0.75 "},
		{"kv_writes", nil, "120:2/0.25 "},
		{"parked", nil, "0:4/0.8 "},
	} {
		h := w.history(lastHour(w.cluster(c.limits), c.limit), nextHour.Add(2*time.Second))
		if got := busyPoints(h); got != c.want || len(h.Points) != 361 {
			t.Errorf("%s with %v: got %q in %d points, want %q in 361", c.limit, c.limits, got, len(h.Points), c.want)
		}
	}
}

func TestHistoryShowsUnsavedDemandOnceAndWritesNothing(t *testing.T) {
	w := newWorld(t)
	now := w.poll(time.Minute) // whose renewal is held back
	w.gateways[0].Request(new(push(9)), plans.LimitMessages, now)
	w.recorder.Track(w.id).Request(new(push(1)), "", now)
	for _, state := range []string{"unsaved", "saved"} {
		rows := w.rows()
		for limit, want := range map[string]string{"msgs": "60:10/10 ", "parked": "0:1/1 10:1/1 20:1/1 30:1/1 40:1/1 50:1/1 60:1/1 "} {
			if got := busyPoints(w.history(lastHour(w.cluster(nil), limit), now)); got != want {
				t.Errorf("%s %s: got %q, want %q", state, limit, got, want)
			}
		}
		if w.rows() != rows {
			t.Errorf("%s: the history wrote rows", state)
		}
		w.flush(now)
	}
}

func TestSuggestions(t *testing.T) {
	w := newWorld(t)
	w.gateways[0].Request(new(push(5000)), "", start.Add(-time.Hour)) // outside the window
	for i := range 50 * 60 {
		w.gateways[i%3].Request(new(push(1)), "", start.Add(time.Duration(i)*20*time.Millisecond))
	}
	w.gateways[0].Request(&quota.Request{KVWrites: 110}, plans.LimitKVWrites, start)
	for range 7 {
		w.gateways[0].RefusedPoll(start)
	}
	now := start.Add(time.Minute)
	w.flush(now)
	for name, c := range map[string]struct {
		limit  string
		limits values
		mode   plans.Mode
		want   string
	}{
		"too low":             {"msgs", values{"max_msgs_per_sec": 10}, plans.Enforce, "10/20 -> 60/120"},
		"shadow":              {"msgs", values{"max_msgs_per_sec": 10}, plans.Shadow, "10/20 -> 60/120"},
		"off":                 {"msgs", values{"max_msgs_per_sec": 10}, plans.Off, "-/-"},
		"blocked":             {"msgs", values{"max_msgs_per_sec": 0}, plans.Enforce, "0/0 -> 60/120"},
		"unlimited":           {"msgs", nil, plans.Enforce, "-/-"},
		"enough":              {"msgs", values{"max_msgs_per_sec": 51}, plans.Enforce, "51/102"},
		"large burst is kept": {"msgs", values{"max_msgs_per_sec": 10, "msgs_burst": 700}, plans.Enforce, "10/700 -> 50/700"},
		"delays help":         {"msgs", values{"max_msgs_per_sec": 10, "max_delay_ms": 20_000}, plans.Enforce, "10/20 -> 50/100"},
		"one large request":   {"kv_writes", values{"kv_writes_per_sec": 5}, plans.Enforce, "5/10 -> 5/120"},
		"no demand":           {"kv_reads", values{"kv_reads_per_sec": 0}, plans.Enforce, "0/0"},
		"too few slots":       {"parked", values{"max_parked_pops": 2}, plans.Enforce, "2/- -> 8/-"},
		"enough slots":        {"parked", values{"max_parked_pops": 7}, plans.Enforce, "7/-"},
	} {
		cluster := w.cluster(c.limits)
		cluster.Limits.Modes = map[string]plans.Mode{c.limit: c.mode}
		if got := describeValues(w.history(lastHour(cluster, c.limit), now)); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// sendRandom records a few spells of mixed requests in the day after start.
func (w *world) sendRandom(r *rand.Rand) {
	for range 1 + r.IntN(4) {
		at := start.Add(time.Duration(r.Int64N(int64(Window))))
		gap, size := time.Millisecond<<r.IntN(11), 1<<r.IntN(9)
		for range 1 + r.IntN(500) {
			at = at.Add(time.Duration(r.ExpFloat64() * float64(gap)))
			gateway, n := w.gateways[r.IntN(3)], 1+r.IntN(size)
			asks := []quota.Request{push(n), {Cost: wire.CostDelivery}, {Cost: wire.CostSettle}, {KVReads: n}, {KVWrites: n}}
			ask := asks[r.IntN(len(asks))]
			gateway.Request(&ask, "", at)
			if ask.Cost == wire.CostDelivery {
				gateway.Delivered(n, at)
			}
		}
	}
}

func TestHistoriesAndPreviewsDoNotWaitForEachOther(t *testing.T) {
	w := newWorld(t)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
	defer cancel()
	w.recorder.previewing.Enter(uuid.Nil, 0, 0, nil)
	w.check(w.recorder.flushing.Acquire(ctx, 1))
	_, historyErr := w.recorder.History(ctx, lastHour(w.cluster(nil), "req"), start)
	w.recorder.flushing.Release(1)
	w.recorder.previewing.Leave()

	w.recorder.charting.Enter(uuid.Nil, 0, testkit.Patience, nil)
	_, previewErr := w.recorder.Preview(ctx, []Change{{Before: w.cluster(nil), After: w.cluster(values{"max_req_per_sec": 1})}}, start)
	w.check(cmp.Or(historyErr, previewErr))
}
