package statcache

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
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

type largeTenants struct{ queues *atomic.Int64 }

func (l largeTenants) QueueSetVersion(context.Context, uuid.UUID) (string, error) {
	return fmt.Sprint(l.queues.Load()), nil
}

func (largeTenants) TenantHasRows(context.Context, uuid.UUID, int64) (bool, error) { return true, nil }

func TestAPollerDoesNotWaitForAnExpensiveResponseToBeReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const cost = 4 * time.Second
		var log strings.Builder
		c := New(largeTenants{}, slog.New(slog.NewTextHandler(&log, nil)))
		go func() {
			if err := c.Run(t.Context()); err != nil {
				t.Error(err)
			}
		}()
		resources := &httpapi.Resources{
			Requests: fair.NewScheduler(fair.LimitsFor(16, 2), new(fair.Weights[uuid.UUID]).Of), Database: t.Context(),
		}
		route, _, _ := wire.Match("GET", []byte("/api/v1/resources/overview"))
		var computed atomic.Int64
		expect := func(after time.Duration, body string, wait time.Duration) {
			t.Helper()
			time.Sleep(after)
			x := httpapi.NewExchange(&fasthttp.RequestCtx{}, resources)
			x.Route = route
			err := c.Serve(x, func(x *httpapi.Exchange) error {
				n := computed.Add(1)
				time.Sleep(cost)
				if n == 5 {
					panic("a bug")
				}
				defer x.Ctx.SetContentType("text/plain") // as the metrics route does
				return x.JSON(n)
			})
			if got := string(x.Ctx.Response.Header.ContentType()); err == nil && got != "text/plain" {
				t.Errorf("Content-Type is %q", got)
			}
			if got, want := fmt.Sprintln(string(x.Ctx.Response.Body()), time.Since(x.Begin), err), fmt.Sprintln(body, wait, nil); got != want {
				t.Errorf("got %swant %s", got, want)
			}
		}
		expect(0, "1", cost)
		expect(maxReuse+time.Second, "1", 0)
		expect(time.Second, "1", 0)
		expect(cost, "2", 0)

		// A response that was being computed during a change is not kept.
		expect(maxReuse, "2", 0)
		synctest.Wait()
		c.Forget(uuid.Nil)
		expect(2*cost, "4", cost)

		// A failed refresh is logged, and the next request waits for its own.
		expect(maxReuse+time.Second, "4", 0)
		expect(2*cost, "6", cost)
		synctest.Wait()
		if !strings.Contains(log.String(), "panic: a bug") {
			t.Errorf("the log is %q", log.String())
		}

		// A caller that polls rarely gets a new response.
		expect(maxReuse+11*cost, "7", cost)
	})
}

// poller returns a function that requests the overview and returns the response of handle, or a reused one.
func poller(t *testing.T, c *Cache, handle httpapi.Handler) func() string {
	resources := &httpapi.Resources{
		Requests: fair.NewScheduler(fair.LimitsFor(16, 2), new(fair.Weights[uuid.UUID]).Of), Database: t.Context(),
	}
	route, _, _ := wire.Match("GET", []byte("/api/v1/resources/overview"))
	return func() string {
		x := httpapi.NewExchange(&fasthttp.RequestCtx{}, resources)
		x.Route = route
		if err := c.Serve(x, handle); err != nil {
			t.Error(err)
		}
		return string(x.Ctx.Response.Body())
	}
}

func TestAResponseThatARequestComputedDuringAChangeIsNotReused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(largeTenants{}, slog.New(slog.DiscardHandler))
		changed := []uuid.UUID{uuid.Nil, uuid.New()} // the poller's tenant, and then another
		computed := 0
		poll := poller(t, c, func(x *httpapi.Exchange) error {
			time.Sleep(time.Second)
			c.Forget(changed[computed%2])
			computed++
			return x.JSON(computed)
		})
		if got := poll() + poll() + poll(); got != "122" {
			t.Errorf("got the responses %s, want 122", got)
		}
	})
}

func TestPollingEverySecondComputesForAFiftiethOfTheTime(t *testing.T) {
	t.Parallel()
	for _, cost := range []time.Duration{slowResponse, 200 * time.Millisecond, time.Second} {
		synctest.Test(t, func(t *testing.T) {
			var busy time.Duration
			poll := poller(t, New(largeTenants{}, slog.New(slog.DiscardHandler)), func(x *httpapi.Exchange) error {
				time.Sleep(cost)
				busy += cost
				return x.JSON(1)
			})
			began := time.Now()
			for range 3600 {
				poll()
				time.Sleep(time.Second)
			}
			if share := busy.Seconds() / time.Since(began).Seconds(); share < 0.014 || share > 1.0/50 {
				t.Errorf("a response that takes %v is computed for %.3f of the time", cost, share)
			}
		})
	}
}

func TestAResponseWithErrorTextsIsNotReusedForACallerWithoutPayloads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(largeTenants{}, slog.New(slog.DiscardHandler))
		resources := &httpapi.Resources{
			Requests: fair.NewScheduler(fair.LimitsFor(16, 2), new(fair.Weights[uuid.UUID]).Of), Database: t.Context(),
		}
		computed := 0
		for _, withhold := range []bool{false, true, false, true} {
			x := httpapi.NewExchange(&fasthttp.RequestCtx{}, resources)
			x.Route, _, _ = wire.Match("GET", []byte("/api/v1/consumer-groups"))
			x.Caller.WithholdPayloads = withhold
			err := c.Serve(x, func(x *httpapi.Exchange) error {
				computed++
				time.Sleep(time.Second)
				return x.JSON(x.ErrorText("secret"))
			})
			if body := string(x.Ctx.Response.Body()); err != nil || strings.Contains(body, "secret") == withhold {
				t.Errorf("withhold %t: got %s, %v", withhold, body, err)
			}
		}
		if computed != 2 {
			t.Errorf("computed %d responses, want one for each kind of caller", computed)
		}
	})
}
