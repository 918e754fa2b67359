package groupcommit_test

import (
	"log/slog"
	"sync"
	"testing"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func TestKafkaBatchesInOneSegmentGetTheirOwnResults(t *testing.T) {
	t.Parallel()
	s, ps := provision(t, pgtest.New(t, migrations.Broker), 1, hour)
	type push struct {
		from *kafkawire.Producer
		ids  []string
		want string
	}
	const withheld = "broker_overloaded/none"
	for _, pushes := range [][]push{
		{
			{&kafkawire.Producer{ID: 1}, []string{"a"}, "[0]"},
			{&kafkawire.Producer{ID: 1}, []string{"a", "b"}, "[" + withheld + " " + withheld + "]"},
			{&kafkawire.Producer{ID: 2, Epoch: 1}, []string{"c"}, "[1]"},
		},
		{
			{&kafkawire.Producer{ID: 1}, []string{"a", "b"}, "[d0 " + withheld + "]"},
			{nil, []string{"c", "d"}, "[d1 2]"},
			{&kafkawire.Producer{ID: 3}, []string{"e"}, "[3]"},
		},
		{
			{nil, []string{"f"}, "[4]"},
			{&kafkawire.Producer{ID: 2}, []string{"g"}, "[invalid_request/none]"},
			{&kafkawire.Producer{ID: 3}, []string{"h"}, "[5]"},
		},
	} {
		// Pushes share a segment if they arrive before Run, and no cache separates them.
		f := groupcommit.New(slog.New(slog.DiscardHandler), s, groupcommit.Config{DedupCacheBytes: -1}, func([]groupcommit.Committed) {})
		var pending, running sync.WaitGroup
		pending.Add(len(pushes))
		for _, p := range pushes {
			out := make([]groupcommit.Result, len(p.ids))
			f.StartKafka(tracing.Span{}, ps[0], p.from, framesOf(p.ids...), out, func() {
				if got := show(out); got != p.want {
					t.Errorf("%v of %+v: got %s, want %s", p.ids, p.from, got, p.want)
				}
				pending.Done()
			})
		}
		running.Go(func() { want(t, "Run", f.Run(t.Context()), nil) })
		t.Cleanup(running.Wait)
		pending.Wait()
	}
}
