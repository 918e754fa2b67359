//go:build system && long

package e2e

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestSuspicionEndsWhileNewJobsArrive(t *testing.T) {
	t.Parallel()
	forWorkQueues(t, stack.Start(t, stack.Options{Gateways: 2, Brokers: 2, Redis: true}), func(t *testing.T, q *workQueue) {
		const jobs = 16
		q.push(jobs)
		for range 4 * jobs { // after four expiries, each may run only alone
			if _, err := q.sdk.Pop(t.Context(), q.name, client.PopOptions{Batch: 1, Wait: time.Minute, Lease: time.Second}); err != nil {
				t.Fatal(err)
			}
		}
		var suspects, others atomic.Int64
		q.consume(1, 2*jobs, func(_ context.Context, m *client.Message) error {
			if m.DeliveryAttempt == 1 {
				others.Add(1)
			} else if suspects.Add(1) > jobs/2 {
				<-t.Context().Done()
			}
			return nil
		})
		testkit.Eventually(t, testkit.Patience, "half of the suspects to run together", func() bool {
			q.push(jobs)
			return suspects.Load() == jobs && others.Load() > 0
		})
	})
}
