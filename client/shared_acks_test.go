package client

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestConsumerRepeatsAnUndecidedAck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var repeats, releases, handled atomic.Int32
		c, _ := start(t, func(n int, r request) answer {
			switch {
			case n == 0:
				return answer{status: 200, body: `{"leases":true,"messages":[{"leaseId":"first"}]}`}
			case n == 1:
				return answer{status: 200, body: `{"result":[{"code":"database_unavailable","outcome":"none"}],
					"leases":true,"messages":[{"leaseId":"second"}]}`}
			case strings.Contains(r.line, "?"):
				return answer{err: errBroken, after: time.Hour}
			case strings.Contains(r.body, "first"):
				repeats.Add(1)
			case strings.Contains(r.body, `"retry","leaseId":"second"`):
				releases.Add(1)
			}
			return acked(r)
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := c.Consume(ctx, "jobs", func(context.Context, *Message) error { handled.Add(1); return nil },
			ConsumeOptions{Workers: 1, OnError: func(err error) { t.Error(err) }})
		if err != nil || repeats.Load() != 1 || releases.Load() != 1 || handled.Load() != 1 {
			t.Errorf("repeated %d acks, released %d and handled %d jobs, want one each; error: %v", repeats.Load(), releases.Load(), handled.Load(), err)
		}
	})
}
