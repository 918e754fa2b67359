package client

import (
	"context"
	"errors"
	"strings"
	"testing"
)

func TestJobCancelledNamesOnlyTheCancelledJobOfALease(t *testing.T) {
	t.Parallel()
	const refusal = `"success":false,"error":"invalid or expired lease","code":"invalid_lease","cancelledOffset":8`
	c, _ := start(t, script(t,
		answer{status: 200, body: `{` + refusal + `}`},
		answer{status: 200, body: `[{"transactionId":"a",` + refusal + `},{"transactionId":"b",` + refusal + `}]`},
		answer{status: 200, body: `{` + refusal + `}`}))
	other, cancelled := Message{TransactionID: "a", Offset: 7, LeaseID: "l"}, Message{TransactionID: "b", Offset: 8, LeaseID: "l"}
	_, extendErr := c.Extend(t.Context(), "l", 0)
	ackErr := c.Ack(t.Context(), other, cancelled)
	_, commitErr := c.Transaction().AckAndCommit(t.Context(), other, cancelled)
	for _, err := range []error{extendErr, ackErr, commitErr} {
		if !errors.Is(err, ErrLeaseLost) || !strings.Contains(err.Error(), "offset 8 was cancelled") && !errors.Is(err, cancelledJob(8)) {
			t.Errorf("%v does not name the cancel of offset 8", err)
		}
	}
	ctx, end := handlerContext(t.Context())
	end(lossCause(commitErr))
	if cause := context.Cause(ctx); errors.Is(cause, cancelledJob(8)) || !errors.Is(cause, ErrLeaseLost) || !JobCancelled(ctx, &cancelled) || JobCancelled(ctx, &other) {
		t.Errorf("the handler's context ends with %v, and must name the cancel only through JobCancelled", cause)
	}
}
