package client

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestWritesToOneIDWaitForEachOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, s := start(t, func(_ int, r request) answer {
			a := queued(r)
			a.after = 25 * time.Second
			return a
		})
		var calls sync.WaitGroup
		push := func(deadline, wantEnd time.Duration, items ...Item) {
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), deadline)
				defer cancel()
				_, err := c.Push(ctx, items...)
				if (err != nil) != (deadline == wantEnd) || outcomeUnknown(err) {
					t.Errorf("%v: got the error %v", items, err)
				}
				between(t, fmt.Sprint(items), time.Since(s.begin), wantEnd, wantEnd+time.Second)
			})
			synctest.Wait()
		}
		x, y := Item{Queue: "q", TransactionID: "x"}, Item{Queue: "q", TransactionID: "y"}
		push(time.Hour, 25*time.Second, x)
		push(time.Second, time.Second, x) // leaving must not let the next call pass the first
		push(time.Hour, 50*time.Second, x, y, x)
		push(time.Hour, 75*time.Second, y, x)
		push(time.Hour, 100*time.Second, Item{Queue: "q", Partition: "Default", TransactionID: "x"}) // a slow server is no outage
		push(time.Hour, 25*time.Second, Item{Queue: "q", Partition: "other", TransactionID: "x"})
		push(time.Hour, 25*time.Second, Item{Queue: "q", TransactionID: "z"})
		calls.Wait()
		if len(c.writes.queues) > 0 {
			t.Errorf("the client still tracks %v", c.writes.queues)
		}
	})
}

func TestABusyKeyTakesTwoRoundTripsAtAnyRate(t *testing.T) {
	t.Parallel()
	const roundTrip, puts = 20 * time.Millisecond, 400
	for _, perSecond := range []int{80, 8000} {
		synctest.Test(t, func(t *testing.T) {
			c, s := start(t, func(n int, _ request) answer {
				return answer{status: 200, body: fmt.Sprintf(`{"results":[{"applied":true,"version":%d}]}`, n+1), after: roundTrip}
			})
			c.pushes.enabled = true // despite the test's transport
			var calls sync.WaitGroup
			for i := range puts {
				calls.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), 2*roundTrip+time.Millisecond)
					defer cancel()
					if _, err := c.KV("n").Put(ctx, "x", i, time.Hour); err != nil {
						t.Errorf("put %d of %d a second: %v", i, perSecond, err)
					}
				})
				time.Sleep(time.Second / time.Duration(perSecond))
			}
			calls.Wait()
			if sent := s.seen(); !strings.Contains(sent[len(sent)-1].body, `"value":399`) || len(c.writes.queues) > 0 {
				t.Errorf("the last request is %s, and the client still tracks %v", sent[len(sent)-1].body, c.writes.queues)
			}
		})
	}
}
