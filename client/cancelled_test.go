package client

import (
	"errors"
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
		if !errors.Is(err, ErrLeaseLost) || !JobCancelled(err, &cancelled) || JobCancelled(err, &other) {
			t.Errorf("%v does not name the cancel of offset 8 alone", err)
		}
	}
}
