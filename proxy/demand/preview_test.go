package demand

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// start is two minutes before a full hour, so that the traffic of the tests spans two rows.
var start = time.Date(2040, 3, 1, 9, 58, 0, 0, time.UTC)

type values = map[string]float64

// world is a cluster that is served by three gateways.
type world struct {
	*testing.T
	id       uuid.UUID
	gateways [3]*Tracker
	recorder *Recorder // of the first
}

func newWorld(t *testing.T) *world {
	t.Parallel()
	w := &world{T: t, recorder: NewRecorder(pgtest.New(t, migrations.Gateway))}
	w.exec("SELECT queengate.create_cell('c', 'http://broker.invalid:1')")
	return w.newCluster(t)
}

func (w world) newCluster(t *testing.T) *world {
	w.T = t
	slug, pool := uuid.NewString(), w.recorder.pool.Pool
	w.exec("SELECT queengate.bootstrap_tenant($1, NULL, $1, 'free', 'c', $1 || '@example.com')", slug)
	w.check(pool.QueryRow(t.Context(), "SELECT id FROM queengate.clusters WHERE slug = $1", slug).Scan(&w.id))
	w.gateways = [3]*Tracker{w.recorder.Track(w.id), NewRecorder(pool).Track(w.id), NewRecorder(pool).Track(w.id)}
	return &w
}

func (w *world) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) exec(sql string, args ...any) int64 {
	w.Helper()
	tag, err := w.recorder.pool.Exec(w.Context(), sql, args...)
	w.check(err)
	return tag.RowsAffected()
}

func (w *world) flush(now time.Time) {
	for _, g := range w.gateways {
		w.check(g.recorder.Flush(w.Context(), now))
	}
}

func (w *world) cluster(limits values) *plans.Cluster {
	o := plans.Overrides{}
	for name, v := range limits {
		o[name] = &v
	}
	return &plans.Cluster{ID: w.id, Limits: plans.Merge(plans.Limits{}, o, nil)}
}

// preview returns the only impact of a change, or the zero value.
func (w *world) preview(before, after values, now time.Time) wire.PlanImpact {
	w.Helper()
	w.flush(now)
	impacts, err := w.recorder.Preview(w.Context(), []Change{{Before: w.cluster(before), After: w.cluster(after)}}, now)
	if w.check(err); len(impacts.Worse) > 1 {
		w.Fatalf("got %+v, want at most one impact", impacts)
	}
	return append(impacts.Worse, wire.PlanImpact{})[0]
}

func (w *world) send(n int, ask quota.Request, at time.Time) {
	for i := range n {
		w.gateways[i%3].Request(&ask, "", at)
	}
}

func push(n int) quota.Request { return quota.Request{Cost: wire.CostMessages, Messages: n} }

func TestOnlyWorseOutcomesAreListed(t *testing.T) {
	w := newWorld(t)
	w.send(30, push(1), start)
	w.gateways[0].Request(new(push(1)), plans.LimitRequests, start)
	w.gateways[0].Request(new(push(1)), plans.LimitStorage, start) // took nothing from the rate
	burst := func(n, delay float64) values {
		return values{"max_req_per_sec": 1, "req_burst": n, "max_delay_ms": delay}
	}
	for name, c := range map[string]struct {
		before, after values
		want          [3]int64 // refused before, refused, delayed
	}{
		"lowered":       {burst(20, 0), burst(10, 0), [3]int64{11, 21, 0}},
		"still enough":  {burst(50, 0), burst(31, 0), [3]int64{}},
		"raised":        {burst(10, 0), burst(20, 0), [3]int64{}},
		"only delayed":  {nil, burst(10, 25000), [3]int64{0, 0, 21}},
		"shorter delay": {burst(10, 25000), burst(10, 5000), [3]int64{0, 16, 5}},
	} {
		if i := w.preview(c.before, c.after, start); [3]int64{i.RefusedBefore, i.Refused, i.Delayed} != c.want {
			t.Errorf("%s: got %+v, want %v", name, i, c.want)
		}
	}
}

func TestRemainingRefusalsAreListed(t *testing.T) {
	w := newWorld(t)
	w.send(30, push(2), start)
	w.flush(start)
	burst := func(n float64) values { return values{"max_req_per_sec": 1, "req_burst": n} }
	for name, c := range map[string]struct {
		before, after values
		replay        Replay
		want          string
	}{
		"raised too little":      {burst(10), burst(20), ChangedLimits, "req: 20 -> 10"},
		"raised enough":          {burst(10), burst(50), ChangedLimits, "req: 20 -> 0"},
		"lifted":                 {burst(10), nil, ChangedLimits, "req: 20 -> 0 unlimited"},
		"never refused":          {burst(40), burst(50), ChangedLimits, ""},
		"raised, not replayed":   {burst(10), burst(20), StricterLimits, ""},
		"unchanged":              {burst(10), burst(10), AllLimits, "req: 20 -> 20"},
		"unchanged, not wanted":  {burst(10), burst(10), ChangedLimits, ""},
		"size lifted":            {values{"max_batch_items": 1}, nil, ChangedLimits, "batch: 30 -> 0 unlimited"},
		"count raised, yet over": {values{"max_queues": 2}, values{"max_queues": 4}, ChangedLimits, "queues: 0 -> 0 over"},
		"full count raised":      {values{"max_queues": 5}, values{"max_queues": 9}, ChangedLimits, "queues: 0 -> 0"},
	} {
		change := Change{w.cluster(c.before), w.cluster(c.after), map[string]int64{plans.LimitQueues: 5}, c.replay}
		impacts, err := w.recorder.Preview(t.Context(), []Change{change}, start)
		w.check(err)
		got := ""
		for _, i := range impacts.Remaining {
			got += fmt.Sprintf("%s: %d -> %d", i.Limit, i.RefusedBefore, i.Refused)
			got += map[bool]string{true: " unlimited"}[i.Unlimited] + map[bool]string{true: " over"}[i.OverNow]
		}
		if got != c.want || len(impacts.Worse) > 0 {
			t.Errorf("%s: got %+v, want only %q", name, impacts, c.want)
		}
	}
}

func TestParkedPollsAddUpOverGatewaysButNotOverFlushes(t *testing.T) {
	w := newWorld(t)
	later := start.Add(20 * time.Second)
	w.gateways[0].Park(start)
	w.flush(start)
	for range 3 {
		w.gateways[1].Park(later)
		w.flush(later)
	}
	w.gateways[0].Unpark(later)
	if i := w.preview(nil, values{"max_parked_pops": 2}, later.Add(time.Minute)); i.Peak != 4 || i.Refused != 2 || !i.LastAt.Equal(later) {
		t.Errorf("got %+v, want 2 of 4 refused", i)
	}
}

func TestCompactionBoundsTheTableAndKeepsTheResult(t *testing.T) {
	w := newWorld(t)
	var now time.Time
	for hour := range 30 {
		now = start.Add(time.Duration(hour) * time.Hour)
		w.send(300, push(200), now)
	}
	now = now.Add(5 * time.Minute) // the last hour is finished
	for _, rows := range []int64{3 * 30, 24} {
		for _, limits := range []values{{"max_req_per_sec": 0}, {"max_msgs_per_sec": 0}, {"max_batch_items": 199}} {
			if i := w.preview(nil, limits, now); i.Refused != 24*300 {
				t.Errorf("%v: got %+v, want the requests of 24 hours", limits, i)
			}
		}
		if got := w.exec("SELECT FROM queengate.demand"); got != rows {
			t.Errorf("got %d rows, want %d", got, rows)
		}
		w.check(w.recorder.Compact(t.Context(), now))
	}

	w.send(3, push(1), now)
	w.exec("SELECT queengate.delete_tenant(id, true) FROM queengate.tenants")
	w.flush(now)
	if rows := w.exec("SELECT FROM queengate.demand"); rows != 0 {
		t.Errorf("%d rows outlived their tenant", rows)
	}
}

func TestFlushSkipsAClusterThatIsDeletedMeanwhile(t *testing.T) {
	w := newWorld(t)
	w.gateways[0].Delivered(1, start)
	w.check(pgtest.CommitDuring(t, w.recorder.pool.Pool, "SELECT queengate.delete_tenant(id, true) FROM queengate.tenants",
		func() error { return w.recorder.Flush(t.Context(), start) }))
}

func TestFailedFlushIsRepeatedOnce(t *testing.T) {
	w := newWorld(t)
	w.send(1, push(1), start)
	w.exec("ALTER TABLE queengate.demand ADD CONSTRAINT broken CHECK (false)")
	if w.recorder.Flush(t.Context(), start) == nil {
		t.Fatal("the flush did not fail")
	}
	w.exec("ALTER TABLE queengate.demand DROP CONSTRAINT broken")
	if i := w.preview(nil, values{"max_req_per_sec": 0}, start); i.Refused != 1 {
		t.Errorf("got %+v, want one request", i)
	}
}

func TestEveryRateHasASeries(t *testing.T) {
	t.Parallel()
	for _, d := range definitions {
		if d.Burst != "" && !slices.Contains(seriesNames[:], d.Name) {
			t.Errorf("the demand on %s is not recorded: add a series and its column", d.Name)
		}
	}
}

func BenchmarkRecordPush(b *testing.B) {
	tracker, ask := NewRecorder(nil).Track(uuid.New()), push(1)
	b.ReportAllocs()
	for i := int64(0); b.Loop(); i++ {
		ask.LargestItem, ask.BodyBytes = 200+i%100, 300+i%100
		tracker.Request(&ask, "", start)
	}
}

// BenchmarkReplay reports the time per recorded second, for random demand that averages 28 messages.
func BenchmarkReplay(b *testing.B) {
	r, hours := rand.New(rand.NewPCG(1, 2)), make([]hourSum, 24)
	for h := range hours {
		for i := range hourSeconds {
			for range 1 + r.IntN(10) {
				n, part := 1+r.Uint64N(9), uint8(1)<<r.IntN(secondParts)
				hours[h].series[seriesMessages][i].add(1, n, part)
				hours[h].series[seriesDelivery][i].add(1, n, part)
			}
		}
	}
	encoded, decoded := appendSeries(nil, 0, hours[0].series[seriesMessages][:]), new(series)
	replay := func(perSecond float64) func(*hourSum) {
		r := rate{perSecond: perSecond, burst: 2 * perSecond, deliveries: true}
		return func(h *hourSum) { newBucket(seriesMessages, r).replay(h, 0) }
	}
	for name, f := range map[string]func(*hourSum){
		"decode": func(*hourSum) { _ = decoded.merge(encoded) }, "ample": replay(500), "tight": replay(55),
	} {
		b.Run(name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				f(&hours[i%len(hours)])
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N)/hourSeconds, "ns/second")
		})
	}
}
