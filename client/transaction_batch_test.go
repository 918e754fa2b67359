package client

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAHandlersTransactionOmitsOnlyImpliedAcks(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change func(list []Settlement) []Settlement
		sent   string
	}{
		"the whole batch":    {func(l []Settlement) []Settlement { return l }, "15"},
		"its beginning":      {func(l []Settlement) []Settlement { return l[:4] }, "14"},
		"a gap":              {func(l []Settlement) []Settlement { return slices.Delete(l, 2, 3) }, ""}, // refused
		"another order":      {func(l []Settlement) []Settlement { slices.Reverse(l); return l }, "54321"},
		"a failure":          {func(l []Settlement) []Settlement { l[2].Status = Failed; return l }, "12345"},
		"another lease":      {func(l []Settlement) []Settlement { l[2].Message.LeaseID = "other"; return l }, ""}, // refused
		"a changed id":       {func(l []Settlement) []Settlement { l[2].Message.TransactionID = "x"; return l }, "12x45"},
		"an unordered queue": {func(l []Settlement) []Settlement { l[0].Message.Unordered = true; return l }, "12345"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b := &broker{pops: []answer{delivered(time.Hour, "a/1", "a/2", "a/3", "a/4", "a/5")}}
				sent := ""
				c, _ := start(t, func(n int, r request) answer {
					if !strings.Contains(r.line, "/transaction") {
						return b.answer(n, r)
					}
					var body struct{ Operations []ack }
					if err := json.Unmarshal([]byte(r.body), &body); err != nil {
						t.Error(err)
					}
					for _, a := range body.Operations {
						sent += a.TransactionID
					}
					return answer{status: 200, body: `{"success":true}`}
				})
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				err := c.ConsumeBatch(ctx, "q", func(ctx context.Context, messages []Message) error {
					defer stop()
					var list []Settlement
					for i := range messages {
						list = append(list, Settlement{Message: &messages[i]})
					}
					_, err := c.Transaction().Settle(tt.change(list)...).Commit(ctx)
					return err
				}, ConsumeOptions{})
				if err != nil || sent != tt.sent {
					t.Errorf("sent the acks %s, want %s; error: %v", sent, tt.sent, err)
				}
			})
		})
	}
}
