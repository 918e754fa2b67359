package wl

import (
	"context"
	"errors"
	"net/http"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/queengate/queengate/deploy/rel/hist"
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
	pop := result
	var combined struct {
		Result jsontext.Value `json:"result"`
	}
	if json.Unmarshal(result.body, &combined) == nil && combined.Result != nil {
		result.body = combined.Result
	} else if result.Status == http.StatusOK {
		// The server hides the pop's error, so its claim may have committed.
		pop.Status, pop.err = 0, errors.New("the response has no next batch")
	}
	complete(op, pop, &got, nil)
	return got, result
}
