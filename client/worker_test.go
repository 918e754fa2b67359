package client

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// endlessBacklog responds as a server whose unordered queue always has jobs. A response takes between a half and one and a half
// round trips.
func endlessBacklog(roundTrip time.Duration) func(int, request) answer {
	random, offset := rand.New(rand.NewPCG(1, 2)), 0
	return func(_ int, r request) answer {
		_, rawQuery, _ := strings.Cut(r.line, "?")
		query, _ := url.ParseQuery(rawQuery)
		leases, _ := strconv.Atoi(query.Get("leases"))
		prefetch, _ := strconv.Atoi(query.Get("prefetch"))
		var jobs []string
		for range leases + prefetch {
			offset++
			const job = `{"transactionId":"t","partitionId":"p","offset":%d,"leaseId":"%[1]d","deliveryAttempt":1,"unordered":true}`
			jobs = append(jobs, fmt.Sprintf(job, offset))
		}
		results := "[" + strings.TrimSuffix(strings.Repeat(`{"success":true},`, strings.Count(r.body, `"leaseId"`)), ",") + "]"
		body := results
		if len(jobs) > 0 {
			body = `{"result":` + results + `,"leases":true,"prefetch":true,"messages":[` + strings.Join(jobs, ",") + "]}"
		}
		return answer{status: 200, body: body, after: roundTrip/2 + time.Duration(random.Int64N(int64(roundTrip)))}
	}
}

func TestPrefetchingKeepsQuickHandlersBusy(t *testing.T) {
	t.Parallel()
	const job, warmUp, measured = 10 * time.Millisecond, 500 * time.Millisecond, 500 * time.Millisecond
	for _, tt := range []struct {
		workers   int
		roundTrip time.Duration
	}{{64, 3 * time.Millisecond}, {64, 20 * time.Millisecond}, {1, 20 * time.Millisecond}} {
		t.Run(fmt.Sprint(tt.workers, " workers, ", tt.roundTrip), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, s := start(t, endlessBacklog(tt.roundTrip))
				ctx, stop := context.WithCancel(t.Context())
				var running, started atomic.Int64
				ended := make(chan error)
				go func() {
					ended <- c.Consume(ctx, "q", func(context.Context, *Message) error {
						defer running.Add(-1)
						if running.Add(1) > int64(tt.workers) {
							t.Error("more handlers run than the consumer has workers")
						}
						started.Add(1)
						time.Sleep(job)
						return nil
					}, ConsumeOptions{Workers: tt.workers, PopOptions: PopOptions{Lease: time.Hour}})
				}()
				time.Sleep(warmUp)
				before := started.Load()
				time.Sleep(measured)
				busy := float64(started.Load()-before) * float64(job) / float64(measured) / float64(tt.workers)
				requests := s.seen()
				if stop(); <-ended != nil || busy < 0.95 {
					t.Errorf("the handlers were busy for %.2f of the time, want at least 0.95", busy)
				}
				for _, r := range requests {
					if strings.Contains(r.body, "unstarted") {
						t.Fatalf("a steady consumer has returned jobs: %s", r.body)
					}
				}
			})
		})
	}
}
