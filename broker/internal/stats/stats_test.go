package stats

import (
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

func TestASpanThatEndsBeforeItBeginsIsRefusedInSoManyWords(t *testing.T) {
	t.Parallel()
	args := wire.ParseArgs([]byte("from=2026-09-02T00:00:00Z&to=2026-09-01T00:00:00Z"), "from", "to")
	_, err := parseTimeRange(args, time.Now(), time.Hour)
	if e := wire.AsError(err); e == nil || e.Code != wire.InvalidRequest || !strings.Contains(e.Text(), "from must not be later than to") {
		t.Errorf("got %v", err)
	}
}

func TestBucketsFollowTheSpan(t *testing.T) {
	t.Parallel()
	for span, want := range map[time.Duration]time.Duration{
		0: time.Minute, time.Hour: time.Minute, time.Hour + 1: 5 * time.Minute, 6 * time.Hour: 5 * time.Minute,
		24 * time.Hour: 15 * time.Minute, 7 * 24 * time.Hour: time.Hour, 8 * 24 * time.Hour: 6 * time.Hour,
	} {
		if got := bucketWidth(span); got != want {
			t.Errorf("%v: %v, want %v", span, got, want)
		}
	}
}

func TestARequestInTransitKeepsItsBucketWidth(t *testing.T) {
	t.Parallel()
	args := wire.ParseArgs([]byte("from=2026-09-01T00:00:00Z"), "from", "to")
	span, err := parseTimeRange(args, time.Date(2026, 9, 2, 0, 0, 1, 0, time.UTC), time.Hour)
	if err != nil || span.Width != 15*time.Minute {
		t.Errorf("the last 24 hours, received a second later: %+v, %v", span, err)
	}
}

func TestParkedGaugePlaysBack(t *testing.T) {
	t.Parallel()
	a, b, start := uuid.New(), uuid.New(), time.Unix(1_000_000, 0)
	g := newParkedGauge([]store.ParkedChange{
		{At: start, Queue: "q", Broker: a, Parked: 3},
		{At: start.Add(time.Minute), Queue: "q", Broker: b, Parked: 4},
		{At: start.Add(2 * time.Minute), Queue: "q", Broker: a, Parked: 0},
	})
	for i, want := range []int{0, 3, 7, 4} {
		if got := g.until(start.Add(time.Duration(i) * time.Minute)).total("q"); got != want {
			t.Errorf("before minute %d: %d, want %d", i, got, want)
		}
	}
}

func TestThroughputJoinsActivityAndProcesses(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 9, 1, 10, 0, 0, 0, time.UTC)
	span := store.Span{From: at, To: at.Add(2 * bucketWidth(0)), Width: bucketWidth(0)}
	rows := throughput(span, []store.Point{{Bucket: at, Activity: store.Activity{PushMessages: 120, PopMessages: 2, LagMs: 10, LagMaxMs: 9}}}, []store.ProcessPoint{
		{Bucket: at, Process: store.Process{PoolIdle: 4, SchedLagMs: 1, RSSBytes: 1 << 20}},
		{Bucket: at.Add(span.Width), Process: store.Process{PoolIdle: 7}},
		{Bucket: at, Process: store.Process{PoolIdle: 2, SchedLagMs: 3, RSSBytes: 2 << 20}},
	}, at.Add(span.Width*5))
	if len(rows) != 2 {
		t.Fatalf("%+v", rows)
	}
	if r := rows[0]; r.Ingested != 120 || r.IngestedPerSecond != 2 || r.AvgLagMs != 5 || r.MinFreeSlots != 2 || r.AvgEventLoopLagMs != 2 || r.RSSMb != 3 {
		t.Errorf("%+v", r)
	}
	if rows[1].MinFreeSlots != 7 || rows[1].Ingested != 0 {
		t.Errorf("%+v", rows[1])
	}
}
