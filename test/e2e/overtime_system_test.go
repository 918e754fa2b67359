//go:build system

package e2e

import (
	"context"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// The month's use outlives the processes, and its marks are told once.
func TestAMonthOutlivesTheGateway(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	s := start(t, stack.Options{})
	c := s.newCluster(t, `{"monthly_msgs_quota":10}`)
	c.push(t, items("q", "p", "a", 8))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := s.proc.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	c.system = start(t, s.stack.Options)
	r := c.call(t, "POST", "/api/v1/push", items("q", "p", "b", 3))
	if e := r.refusal(t); r.status != 403 || e.Code != "quota_exceeded" || e.Limit == nil || e.Limit.Name != "month" || e.Limit.Used != 8 || e.Limit.Reset <= 0 {
		t.Fatalf("got %d %s", r.status, r.body)
	}
	c.push(t, items("q", "p", "b", 2))
	testkit.Eventually(t, time.Minute, "the marks to be told", func() bool {
		var percents string
		err := c.db.QueryRow(t.Context(), `SELECT coalesce(string_agg(payload ->> 'percent', ' ' ORDER BY (payload ->> 'percent')::integer), '')
			FROM queengate.outbox WHERE kind = 'monthly_allowance' AND payload ->> 'cluster' = $1`, c.slug).Scan(&percents)
		if err != nil {
			t.Fatal(err)
		}
		return percents == "80 90 100"
	})
}
