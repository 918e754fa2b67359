package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/wire"
)

func TestPushOutlastsARestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, s := start(t, func(_ int, r request) answer {
			if r.at < 29*time.Second {
				return answer{err: errBroken}
			}
			return queued(r)
		})
		if err := push(t.Context(), c); err != nil {
			t.Error(err)
		}
		between(t, "stored", time.Since(s.begin), 29*time.Second, 31*time.Second)
	})
}

func TestFailedPushReturnsTheGeneratedIDs(t *testing.T) {
	t.Parallel()
	for duration, want := range map[time.Duration]time.Duration{0: 30 * time.Second, time.Hour: time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			c, s := start(t, func(int, request) answer { return answer{err: errBroken} }, func(o *Options) { o.Retry.Duration = duration })
			results, err := c.Push(t.Context(), Item{Queue: "q"})
			if as(t, err).Outcome != wire.OutcomeUnknown || len(results) != 1 {
				t.Fatalf("got %+v, %v", results, err)
			}
			if r := results[0]; r.TransactionID != sent(t, s)[0] || r.Stored() || r.Outcome != wire.OutcomeUnknown {
				t.Errorf("got %+v", r)
			}
			between(t, "gave up", time.Since(s.begin), want, want+2*time.Second)
		})
	}
}

func numbered(n int) (items []Item) {
	for i := range n {
		items = append(items, Item{Queue: "q", TransactionID: fmt.Sprint(i)})
	}
	return items
}

func TestPushRetriesOnlyTheFailedItems(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		second answer
		want   wire.Verdict
	}{
		"stored":  {answer{status: 201, body: `[{"status":"duplicate","offset":7}]`}, wire.Duplicate},
		"refused": {refused(403, "push_blocked", "none"), wire.Failed},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, s := start(t, script(t, golden(t, "push_results"), tt.second))
			results, err := c.Push(t.Context(), numbered(4)...)
			if d := cmp.Diff([]string{"0 1 2 3", "2"}, sent(t, s)); d != "" {
				t.Error(name, d)
			}
			_, partial := errors.AsType[*PushError](err)
			if r := results[2]; r.Status != tt.want || partial == r.Stored() || partial && r.Outcome != wire.OutcomeUnknown || !results[0].Stored() {
				t.Errorf("%s: got %+v, %v", name, results, err)
			}
		})
	}
}

// atMost answers pushes like a plan that allows n items in one.
func atMost(n int) func(int, request) answer {
	return func(_ int, r request) answer {
		if strings.Count(r.body, "transactionId") > n {
			return answer{status: 413, body: `{"code":"payload_too_large","outcome":"none","limit":{"name":"batch"}}`}
		}
		return queued(r)
	}
}

func TestOnlyPushAllSplits(t *testing.T) {
	t.Parallel()
	c, s := start(t, atMost(2))
	if _, err := c.Push(t.Context(), numbered(3)...); as(t, err).Status != 413 {
		t.Error(err)
	}
	if _, err := c.PushAll(t.Context(), numbered(8)...); err != nil {
		t.Error(err)
	}
	if d := cmp.Diff([]string{"0 1 2", "0 1 2 3 4 5 6 7", "0 1 2 3", "0 1", "2 3", "4 5", "6 7"}, sent(t, s)); d != "" {
		t.Error(d)
	}
}

func TestBatcherRemembersThePlansBatchLimit(t *testing.T) {
	t.Parallel()
	c, s := start(t, atMost(2))
	b := c.NewBatcher(BatcherOptions{Items: 4, Linger: time.Hour})
	addAll(t, b, 8)
	if err := b.Close(t.Context()); err != nil {
		t.Error(err)
	}
	if d := cmp.Diff([]string{"0 1 2 3", "0 1", "2 3", "4 5", "6 7"}, sent(t, s)); d != "" {
		t.Error(d)
	}
}

func TestBatcherReportsFailuresThatNobodyWaitedFor(t *testing.T) {
	t.Parallel()
	c, _ := start(t, func(int, request) answer { return refused(403, "push_blocked", "none") })
	b := c.NewBatcher(BatcherOptions{})
	for _, finish := range []func(context.Context) error{b.Flush, b.Close} {
		if err := b.Flush(t.Context()); err != nil {
			t.Errorf("nothing new has failed: %v", err)
		}
		if _, err := addAll(t, b, maxFailedResults+5)[0].Wait(t.Context()); err == nil {
			t.Error("stored")
		}
		err := finish(t.Context())
		e, ok := errors.AsType[*BatchError](err)
		if !ok || e.Failed != maxFailedResults+4 || len(e.Results) > maxFailedResults || e.Results[0].TransactionID != "1" || as(t, err).Code != wire.PushBlocked {
			t.Errorf("got %v", err)
		}
	}
}

func TestBatcherFailsOnlyTheItemAtFault(t *testing.T) {
	t.Parallel()
	for _, refusal := range []answer{
		refused(400, "invalid_request", "none"),
		{status: 403, body: `{"code":"quota_exceeded","outcome":"none","limit":{"name":"partitions"}}`},
	} {
		c, _ := start(t, func(_ int, r request) answer {
			if strings.Contains(r.body, `"7"`) {
				return refusal
			}
			return queued(r)
		})
		b := c.NewBatcher(BatcherOptions{Linger: time.Hour})
		addAll(t, b, 10)
		err := b.Close(t.Context())
		if e, ok := errors.AsType[*BatchError](err); !ok || e.Failed != 1 || e.Results[0].TransactionID != "7" {
			t.Errorf("%d: got %v", refusal.status, err)
		}
	}
}

func TestInvalidUnicodeIsRefusedBeforeSending(t *testing.T) {
	t.Parallel()
	for text, valid := range map[string]bool{
		`"\ud83d\ude00"`: true, `"\\ud83d"`: true, `"\u00e9\n\ufffd"`: true,
		`"\ud83d"`: false, `"\ude00\ud83d"`: false, `["\ud83d\n"]`: false, "\"\xf0\x9f\"": false,
	} {
		c, s := start(t, func(_ int, r request) answer { return queued(r) })
		if _, err := c.Push(t.Context(), Item{Queue: "q", Payload: json.RawMessage(text)}); (err == nil) != valid || (len(s.seen()) == 1) != valid {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestTokenAndUserAgent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		c, s := start(t, script(t, answer{err: errBroken}, answer{status: 204}), func(o *Options) {
			o.UserAgent = "billing/1.4"
			o.Token = func(context.Context) (string, error) {
				if calls++; calls == 1 {
					return "", errBad
				}
				return fmt.Sprint("token-", calls), nil
			}
		})
		if err := lease(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		for i, r := range s.seen() {
			if r.header.Get("Authorization") != fmt.Sprint("Bearer token-", i+2) || !strings.HasPrefix(r.header.Get("User-Agent"), "billing/1.4 queengate-go") {
				t.Errorf("request %d: %v", i, r.header)
			}
		}
	})
}

func TestADelayIsRefusedWhereItWouldBeIgnored(t *testing.T) {
	t.Parallel()
	c, _ := start(t, script(t))
	delayed := QueueOf[int](c, "q").Item(1, ItemOptions{Delay: time.Hour})
	_, timerErr := c.Schedule(t.Context(), Timer{Key: "k", Item: delayed})
	_, cycleErr := (&Cycle{c: c}).Push(QueueOf[int](c, "q").Item(1, ItemOptions{At: time.Now()})).Commit(t.Context())
	for _, err := range []error{timerErr, cycleErr} {
		if err == nil || !strings.Contains(err.Error(), "Delay") {
			t.Errorf("got %v, want an error that names Delay", err)
		}
	}
}

func TestTimerAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, s := start(t, script(t, answer{status: 200, body: `{"results":[{}]}`}))
		timer := Timer{Key: "k", At: time.Now().Add(time.Minute)}
		const want = `"timerKey":"k","runAt":"2000-01-01T00:01:00Z","txn"`
		if _, err := c.Schedule(t.Context(), timer); err != nil || !strings.Contains(s.seen()[0].body, want) {
			t.Errorf("sent %v, %v", s.seen(), err)
		}
		timer.Delay = time.Second
		if _, err := c.Schedule(t.Context(), timer); err == nil {
			t.Error("both At and Delay were accepted")
		}
	})
}
