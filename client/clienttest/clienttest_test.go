package clienttest_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/client/clienttest"
	"github.com/queengate/queengate/wire"
)

func TestRecordsEveryKindOfWrite(t *testing.T) {
	t.Parallel()
	m, recorder := clienttest.NewMessage(t, map[string]int{"order": 7})
	m.TransactionID = "changed by the test"
	at := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	headers := client.Headers{"type": "bill"}
	result, err := recorder.Client.Transaction().
		Push(client.Item{Queue: "bills", Partition: "ann", TransactionID: "a", Payload: m.Data, Headers: &headers}).
		Once("billed", "7", time.Hour).
		KV(client.KVOp{Op: wire.KVIncr, Namespace: "totals", Key: "sum", Delta: "5", Max: "9", TTL: client.Forever}).
		KV(client.KVOp{Op: wire.KVDelete, Namespace: "carts", Key: "7", Expect: new(int64(3))}).
		Push(client.Item{Queue: "mail", TransactionID: "b", Payload: 1, Delay: time.Minute, Replace: true}).
		Schedule(client.Timer{Key: "remind", At: at, Item: client.Item{Queue: "mail", TransactionID: "c", Payload: "ann"}}).
		CancelTimer("mail", "old").
		AckAndCommit(t.Context(), *m)
	if err != nil || result.AlreadyDone || !recorder.Committed() {
		t.Fatalf("got %+v, %v, committed %v", result, err, recorder.Committed())
	}
	want := []clienttest.Write{
		{Op: "push", Queue: "bills", Partition: "ann", TransactionID: "a", Data: `{"order":7}`, Headers: headers},
		{Op: "putIfAbsent", Namespace: "billed", Key: "7", Data: "true", TTL: time.Hour},
		{Op: "incr", Namespace: "totals", Key: "sum", Delta: "5", Max: "9", TTL: client.Forever},
		{Op: "delete", Namespace: "carts", Key: "7", Expect: new(int64(3))},
		{Op: "push", Queue: "mail", TransactionID: "b", Data: "1", Delay: time.Minute, Replace: true},
		{Op: "schedule", Queue: "mail", Key: "remind", TransactionID: "c", Data: `"ann"`, At: at},
		{Op: "cancel", Queue: "mail", Key: "old"},
	}
	if diff := cmp.Diff(want, recorder.Writes()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestOnlyOneTransactionWithTheAckCommits(t *testing.T) {
	t.Parallel()
	m, recorder := clienttest.NewMessage(t, nil)
	bill := func() *client.Transaction { return recorder.Client.Transaction().Push(client.Item{Queue: "bills"}) }
	if _, err := bill().Commit(t.Context()); err != nil || recorder.Committed() {
		t.Fatalf("without the ack: got %v, committed %v", err, recorder.Committed())
	}
	if _, err := bill().AckAndCommit(t.Context(), *m); err != nil {
		t.Fatal(err)
	}
	_, err := bill().AckAndCommit(t.Context(), *m)
	if err == nil || !strings.Contains(err.Error(), "already acknowledged") || len(recorder.Writes()) != 2 {
		t.Errorf("second ack: got %v and the writes %v", err, recorder.Writes())
	}
}

func TestOtherCallsFail(t *testing.T) {
	t.Parallel()
	_, recorder := clienttest.NewMessage(t, nil)
	_, pushErr := recorder.Client.Push(t.Context(), client.Item{Queue: "bills"})
	_, popErr := recorder.Client.Pop(t.Context(), "bills", client.PopOptions{})
	for _, err := range []error{pushErr, popErr} {
		if err == nil || !strings.Contains(err.Error(), "records only transactions") {
			t.Errorf("got %v", err)
		}
	}
}
