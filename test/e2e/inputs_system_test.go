//go:build system

package e2e

import (
	"errors"
	"testing"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestTransactionResultOrder(t *testing.T) {
	t.Parallel()
	ordered := start(t, stack.Options{Env: []string{"QUEENGATE_BROKER_TRANSACTION_RESULT_ORDER=request"}})
	for first, s := range map[string]*system{"push": shared(t), "ack": ordered} {
		c := s.newCluster(t, `{}`)
		c.push(t, items("in", "a", "t", 2))
		in := c.pop(t, "in", "")
		c.expect(t, `POST /transaction {"operations":[{"type":"ack","transactionId":"t-0","partitionId":"`+in.PartitionID+`"},
			{"type":"push","queue":"out","transactionId":"stored"}]}`, 200, `"index":0,"type":"`+first+`"`)

		commit := func(acked, last string) (client.TransactionResult, error) {
			item := func(id string) client.Item { return client.Item{Queue: "out", TransactionID: id, Payload: 1} }
			return c.sdk(t, c.full).Transaction().Push(item("x")).
				Ack(client.Message{TransactionID: acked, PartitionID: in.PartitionID}).Push(item(last)).Commit(t.Context())
		}
		for index, ids := range map[int][2]string{1: {"t-1", "stored"}, 2: {"unknown", "y"}} {
			_, err := commit(ids[0], ids[1])
			if e, ok := errors.AsType[*client.TransactionError](err); !ok || e.Index != index {
				t.Errorf("%s first: %#v, want a failure at %d", first, err, index)
			}
		}
		r, err := commit("t-1", "y")
		if err != nil || len(r.Results) != 3 || r.Results[1].TransactionID != "y" || r.Results[2].Type != "ack" {
			t.Errorf("%s first: %+v, %v", first, r, err)
		}
		compareBatchCommits(t, c)
	}
}
