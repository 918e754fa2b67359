//go:build system

package e2e

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
)

// compareBatchCommits checks that a handler, whose transaction omits the implied acks, sees the same as the caller of Pop, whose
// transaction has all.
func compareBatchCommits(t *testing.T, c *cluster) {
	t.Helper()
	sdk := c.sdk(t, c.full)
	type seen struct {
		Results []client.OperationResult
		KV      int
		Reason  string
		Index   int
	}
	// steps ends with the commit of the whole batch, and then repeats that without the lease.
	steps := func(ctx context.Context, queue string, batch []client.Message, ackedBefore int) (all []seen) {
		commit := func(tx *client.Transaction) {
			result, err := tx.Commit(ctx)
			s := seen{Results: result.Results, KV: len(result.KV)}
			if e, ok := errors.AsType[*client.TransactionError](err); ok {
				s.Reason, s.Index = e.Reason, e.Index
			} else if err != nil {
				t.Error(err)
			}
			all = append(all, s)
		}
		build := func(id, marker string) *client.Transaction {
			item := func(id string) client.Item {
				return client.Item{Queue: "out", Partition: queue, TransactionID: id, Payload: 1}
			}
			return sdk.Transaction().Ack(batch[:2]...).Push(item(id+"-first")).Ack(batch[2:]...).Push(item(id)).Once(queue, marker, time.Hour)
		}
		commit(sdk.Transaction().Ack(batch[:ackedBefore]...).Once(queue, "done", time.Hour).
			Push(client.Item{Queue: "out", Partition: queue, TransactionID: "stored", Payload: 1}))
		commit(build("stored", "new"))
		commit(build("a", "done"))
		commit(build("a", "new"))
		commit(build("b", "newer"))
		return all
	}
	for queue, ackedBefore := range map[string]int{"whole": 0, "partly-acked": 3} {
		ctx, stop := context.WithTimeout(t.Context(), testkit.Patience)
		defer stop()
		c.push(t, items(queue, "p", "t", 6))
		popped, err := sdk.Pop(ctx, queue, client.PopOptions{Group: "all-acks", SubscriptionMode: client.FromAll, Wait: testkit.Patience})
		if err != nil || len(popped) != 6 {
			t.Fatalf("popped %d messages: %v", len(popped), err)
		}
		want := steps(ctx, queue+"-popped", popped, ackedBefore)
		if committed := want[3]; len(committed.Results) != 8 || committed.Results[4].Noop != (ackedBefore > 0) || want[2].Index != 8 {
			t.Fatalf("%s: %+v", queue, want)
		}
		var got []seen
		err = sdk.ConsumeBatch(ctx, queue, func(ctx context.Context, batch []client.Message) error {
			defer stop()
			got = steps(ctx, queue+"-handled", batch, ackedBefore)
			return nil
		}, client.ConsumeOptions{})
		if d := cmp.Diff(want, got, cmpopts.IgnoreFields(client.OperationResult{}, "MessageID")); d != "" || err != nil {
			t.Errorf("%s: %v\n%s", queue, err, d)
		}
		if rest := c.pop(t, queue, ""); len(rest.Messages) > 0 {
			t.Errorf("%s: %d messages are delivered again", queue, len(rest.Messages))
		}
	}
}
