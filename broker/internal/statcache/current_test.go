package statcache

import (
	"context"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/wire"
)

func TestPollersSeeTheirWritesAtABoundedCost(t *testing.T) {
	t.Parallel()
	const depth, list = "/api/v1/resources/queues/q/depth", "/api/v1/resources/queues"
	for name, tt := range map[string]struct {
		path     string
		writes   bool // before each poll: a push or, for a list, a new queue
		cost     time.Duration
		maxShare float64 // of the time that is spent computing
	}{
		"depth":                    {depth, true, 100 * time.Millisecond, 0.17},
		"a very slow depth":        {depth, true, time.Second, 0.67},
		"a list with new queues":   {list, true, 100 * time.Millisecond, 0.11},
		"a status with new queues": {"/api/v1/status/queues", true, 100 * time.Millisecond, 0.11},
		"a list without":           {list, false, 100 * time.Millisecond, 0.021},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var written, computed atomic.Int64
				c := New(largeTenants{&written}, slog.New(slog.DiscardHandler))
				resources := &httpapi.Resources{
					Requests: fair.NewScheduler(fair.LimitsFor(16, 2), new(fair.Weights[uuid.UUID]).Of), Database: t.Context(),
				}
				handle := func(x *httpapi.Exchange) error {
					seen := written.Load()
					x.MustBeCurrent = tt.path == depth
					x.QueueSet = strconv.FormatInt(seen, 10)
					computed.Add(1)
					time.Sleep(tt.cost)
					return x.JSON(seen)
				}
				poll := func() {
					if tt.writes {
						written.Add(1)
					}
					want := written.Load()
					time.Sleep(time.Microsecond) // the simulated clock would give the write and its request the same time
					x := httpapi.NewExchange(&fasthttp.RequestCtx{}, resources)
					x.Route, _, _ = wire.Match("GET", []byte(tt.path))
					err := c.Serve(x, handle)
					got, _ := strconv.ParseInt(string(x.Ctx.Response.Body()), 10, 64)
					if err != nil || got < want {
						t.Errorf("got write %d and %v, want write %d", got, err, want)
					}
					if age := x.Ctx.Response.Header.Peek(fasthttp.HeaderAge); tt.path == depth && len(age) > 0 {
						t.Errorf("a depth has the age %s", age)
					}
					if waited := time.Since(x.Begin); tt.path == depth && waited > 2*tt.cost+500*time.Millisecond {
						t.Errorf("a depth took %v of simulated time, more than two computations and half a second", waited)
					}
				}
				const length = time.Hour
				began := time.Now()
				var pollers sync.WaitGroup
				for i := range 20 { // more than have a turn at once
					pollers.Go(func() {
						for time.Since(began) < length {
							time.Sleep(time.Duration(i+1) * 370 * time.Millisecond)
							poll()
						}
					})
				}
				pollers.Wait()
				if share := float64(computed.Load()) * tt.cost.Seconds() / length.Seconds(); share > tt.maxShare {
					t.Errorf("computed for %.3f of the time, want at most %.3f", share, tt.maxShare)
				}
			})
		})
	}
}

// smallTenants fails the test if a list checks the version of the queues.
type smallTenants struct{ t *testing.T }

func (smallTenants) TenantHasRows(context.Context, uuid.UUID, int64) (bool, error) { return false, nil }

func (s smallTenants) QueueSetVersion(context.Context, uuid.UUID) (string, error) {
	s.t.Error("the version of the queues was read although no list is kept")
	return "", nil
}

func TestASmallTenantsListCostsNoCheck(t *testing.T) {
	t.Parallel()
	c := New(smallTenants{t}, slog.New(slog.DiscardHandler))
	resources := &httpapi.Resources{
		Requests: fair.NewScheduler(fair.LimitsFor(16, 2), new(fair.Weights[uuid.UUID]).Of), Database: t.Context(),
	}
	for range 2 {
		x := httpapi.NewExchange(&fasthttp.RequestCtx{}, resources)
		x.Route, _, _ = wire.Match("GET", []byte("/api/v1/resources/queues"))
		if err := c.Serve(x, func(x *httpapi.Exchange) error { return x.JSON(1) }); err != nil {
			t.Error(err)
		}
	}
}
