package wl

import (
	"bytes"
	"context"
	"errors"
	"net/http"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/queengate/queengate/test/reliability/hist"
)

// nextPercent is the share of acks and transactions that ask for the next batch, in the workloads that do so.
const nextPercent = 40

// ackAndPop is Ack with next=true, for the group of the pop. It returns the next batch.
func (c *Client) ackAndPop(ctx context.Context, at Node, next hist.PopArgs, items ...hist.AckItem) hist.PopAnswer {
	args := hist.AckArgs{Group: next.Group, Items: items}
	op := c.invoke(at, hist.Ack, &args)
	got, result := c.postAndPop(ctx, at, "/api/v1/ack/batch", encode(&args), next)
	complete(op, result, new(hist.AckAnswer), nil)
	return got
}

// transactAndPop is Transact with next=true. It returns the next batch.
func (c *Client) transactAndPop(ctx context.Context, at Node, next hist.PopArgs, a hist.TransactionArgs) hist.PopAnswer {
	op := c.invoke(at, hist.Transaction, &a)
	got, result := c.postAndPop(ctx, at, "/api/v1/transaction", transactionBody(&a), next)
	var answer hist.TransactionAnswer
	complete(op, result, &answer, func() bool { return !answer.Success })
	return got
}

// postAndPop sends a request that includes a pop, and records the pop as an operation concurrent with the caller's. It
// returns the batch, and the response that the request would have got without the pop.
func (c *Client) postAndPop(ctx context.Context, at Node, path string, body []byte, next hist.PopArgs) (got hist.PopAnswer, result seen) {
	q := newQuery(path)
	q.flag("next", true)
	q.text("queue", next.Queue)
	q.text("partition", next.Partition)
	wait := q.pop(&next)
	op := c.invoke(at, hist.Pop, &next)
	result = do(ctx, at, http.MethodPost, q.String(), body, wait)
	var combined struct {
		Result jsontext.Value `json:"result"`
	}
	switch {
	case result.Status != http.StatusOK:
		complete(op, result, &got, nil)
	case json.Unmarshal(result.body, &combined) == nil && combined.Result != nil:
		complete(op, result, &got, nil)
		result.body = combined.Result
	case bytes.Contains(result.body, []byte(`"success":false`)):
		// No pop follows a refusal. But a claim may have shared its commit, and keeps its lease if the release fails.
		op.Complete(hist.Info, http.StatusOK, nil, nil)
	default:
		op.Complete(hist.Info, 0, nil, errors.New("the pop failed, and the server hid its error"))
	}
	return got, result
}
