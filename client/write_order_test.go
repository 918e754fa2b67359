package client

import (
	"context"
	"fmt"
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
