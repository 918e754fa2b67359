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

type largeTenants struct{}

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
		c.Forget(uuid.Nil)
		expect(2*cost, "4", cost)

		// A failed refresh is logged, and the next request waits for its own.
		expect(maxReuse+time.Second, "4", 0)
		expect(2*cost, "6", cost)
		if !strings.Contains(log.String(), "panic: a bug") {
			t.Errorf("the log is %q", log.String())
		}
	})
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
