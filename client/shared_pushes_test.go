package client

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/propagation"

	"github.com/queengate/queengate/wire"
)

func itemsIn(r request) int { return strings.Count(r.body, `"payload"`) }

// startSharing returns a client with two stalled pushes, so that the calls of the next 5 ms share a request. The server
// forgets those two, and f responds to all others.
func startSharing(t *testing.T, f func(request) answer, change ...func(*Options)) (*Client, *server) {
	c, s := start(t, func(_ int, r request) answer {
		if strings.Contains(r.body, "stalled") {
			return answer{err: errBroken, after: time.Hour}
		}
		return f(r)
	}, change...)
	c.pushes.enabled = true // despite the test's transport
	for range 2 {
		go func() { _, _ = c.Push(t.Context(), Item{Queue: "q", Payload: "stalled"}) }()
		synctest.Wait()
	}
	s.requests = nil
	t.Cleanup(func() {
		if synctest.Wait(); len(c.pushes.targets) > 0 {
			t.Errorf("state is left for %v", c.pushes.targets)
		}
	})
	return c, s
}

// pushAtOnce pushes an item in n concurrent calls.
func pushAtOnce(ctx context.Context, c *Client, n int, it Item) []error {
	errs := make([]error, n)
	var calls sync.WaitGroup
	for i := range n {
		calls.Go(func() { _, errs[i] = c.Push(ctx, it) })
	}
	calls.Wait()
	return errs
}

func wantPushSizes(t *testing.T, s *server, want ...int) {
	t.Helper()
	var got []int
	for _, r := range s.seen() {
		if !strings.Contains(r.body, "stalled") {
			got = append(got, itemsIn(r))
		}
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("items per request: %s", d)
	}
}

func TestWhichPushesShareARequest(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		calls   int
		item    Item
		baggage string
		noSpool bool
		sizes   []int
		took    time.Duration
	}{
		"small items":       {calls: 60, item: Item{Queue: "q"}, sizes: []int{50, 10}, took: coalesceHold},
		"one id":            {calls: 2, item: Item{Queue: "q", TransactionID: "a"}, sizes: []int{1, 1}, took: coalesceHold},
		"large items":       {calls: 2, item: Item{Queue: "q", Payload: strings.Repeat("x", maxSharedItem)}, sizes: []int{1, 1}},
		"a trace context":   {calls: 2, item: Item{Queue: "q"}, baggage: "user=ann", sizes: []int{2}, took: coalesceHold},
		"with DedupUntil":   {calls: 1, item: Item{Queue: "q", TransactionID: "a", DedupUntil: "started"}, sizes: []int{1}},
		"another queue":     {calls: 1, item: Item{Queue: "other"}, sizes: []int{1}},
		"without the spool": {calls: 1, item: Item{Queue: "q"}, noSpool: true, sizes: []int{1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, s := startSharing(t, queued, func(o *Options) { o.Propagator = propagation.Baggage{} })
				if tt.noSpool {
					c = c.WithoutSpool()
				}
				bag, err := baggage.Parse(tt.baggage)
				errs := pushAtOnce(baggage.ContextWithBaggage(t.Context(), bag), c, tt.calls, tt.item)
				if err := errors.Join(append(errs, err)...); err != nil {
					t.Error(err)
				}
				wantPushSizes(t, s, tt.sizes...)
				between(t, "returned", time.Since(s.begin), tt.took, tt.took)
			})
		})
	}
}

func TestCustomTransportTurnsPushSharingOff(t *testing.T) {
	t.Parallel()
	standard := func(o *Options) { o.HTTPClient.Transport = new(http.Transport) }
	plain, _ := start(t, nil, standard)
	token, _ := start(t, nil, standard, func(o *Options) { o.Token = func(context.Context) (string, error) { return "", nil } })
	custom, _ := start(t, nil)
	for c, want := range map[*Client]bool{plain: true, token: true, custom: false} {
		if got := c.mayShare(t.Context(), make([]item, 1)); got != want {
			t.Errorf("transport %T, token function %t: shares %t", c.http.Load().Transport, c.tokens != nil, got)
		}
	}
}

func TestFailedSharedPush(t *testing.T) {
	t.Parallel()
	overloaded := refused(503, "overloaded", "none")
	overloaded.retryAfter = "2"
	for name, tt := range map[string]struct {
		shared   answer
		attempts int
		spare    []string
		outcome  wire.Outcome
		sizes    []int
		pause    time.Duration
		alone    bool
	}{
		"keeps an unknown outcome":    {shared: answer{err: errBroken}, outcome: wire.OutcomeUnknown, sizes: []int{2, 1, 1}},
		"obeys that retries are off":  {shared: answer{err: errBroken}, attempts: 1, outcome: wire.OutcomeUnknown, sizes: []int{2}},
		"waits for a server's relief": {shared: overloaded, outcome: wire.OutcomeNone, sizes: []int{2, 1, 1}, pause: 2 * time.Second},
		"fails over at once":          {shared: overloaded, spare: []string{"http://spare"}, outcome: wire.OutcomeNone, sizes: []int{2, 1, 1}},
		"pauses sharing after a 413":  {shared: answer{status: 413}, attempts: 1, outcome: wire.OutcomeNone, sizes: []int{2, 1, 1}, alone: true},
		"stays shared through 429s":   {shared: answer{status: 429, retryAfter: "20"}, outcome: wire.OutcomeNone, sizes: times(10, 2, 1, 1), pause: 3 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, s := startSharing(t, func(r request) answer {
					if itemsIn(r) > 1 {
						return tt.shared
					}
					return refused(403, "forbidden", "none")
				}, func(o *Options) { o.Retry.Attempts, o.URLs = tt.attempts, append(o.URLs, tt.spare...) })
				for _, err := range pushAtOnce(t.Context(), c, 2, Item{Queue: "q"}) {
					if e := as(t, err); e.Outcome != tt.outcome {
						t.Errorf("%v has the outcome %s", e, e.Outcome)
					}
				}
				wantPushSizes(t, s, tt.sizes...)
				between(t, "paused", time.Since(s.begin)-coalesceHold, tt.pause, tt.pause*21/20)
				for _, want := range []bool{!tt.alone, true} {
					if got := c.mayShare(t.Context(), make([]item, 1)); got != want {
						t.Errorf("after %s: shares %t", time.Since(s.begin), got)
					}
					time.Sleep(aloneAfterRefusal)
				}
			})
		})
	}
}

func TestSharedPushThatCannotWaitGoesAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, s := startSharing(t, func(r request) answer {
			if r.at < 2*time.Second {
				return answer{status: 429, retryAfter: "2"}
			}
			return queued(r)
		})
		go func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := c.Push(ctx, Item{Queue: "q"})
			if e, ok := errors.AsType[*Error](err); !ok || e.Status != 429 || e.Outcome != wire.OutcomeNone {
				t.Errorf("got %v, want the refusal", err)
			}
		}()
		if err := errors.Join(pushAtOnce(t.Context(), c, 2, Item{Queue: "q"})...); err != nil {
			t.Error(err)
		}
		wantPushSizes(t, s, 3, 1, 2)
	})
}

func TestCancelledSharedPush(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, s := startSharing(t, func(r request) answer {
			a := queued(r)
			a.after = time.Second
			return a
		})
		for timeout, want := range map[time.Duration]wire.Outcome{coalesceHold / 2: wire.OutcomeNone, 2 * coalesceHold: wire.OutcomeUnknown} {
			go func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				results, err := c.Push(ctx, Item{Queue: "q"})
				if r := results[0]; !errors.Is(err, context.DeadlineExceeded) || r.Outcome != want || r.TransactionID == "" {
					t.Errorf("cancelled after %s: got %+v, %v", timeout, r, err)
				}
			}()
		}
		if _, err := c.Push(t.Context(), Item{Queue: "q"}); err != nil {
			t.Error(err)
		}
		wantPushSizes(t, s, 2)
	})
}
