package client

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// BenchmarkBatchStep measures the JSON work for a step of 100 messages: the pop, the transaction, its scan by a server and its results.
func BenchmarkBatchStep(b *testing.B) {
	const payload = `{"partition":512,"seq":12345,"stage":1,"type":"order.created","customer":"cus_3w5e11264sgsf","amount":123.45}`
	pop := wire.PopAnswer{LeaseID: uuid.NewString(), LeaseExpiresAt: time.Now(), Group: wire.QueueModeGroup}
	m := wire.Message{Data: []byte(payload), CreatedAt: time.Now(), PartitionID: uuid.New(), Partition: "512", Queue: "orders"}
	results := make([]wire.TransactionResult, 200)
	for i := range 100 {
		m.ID, m.TransactionID, m.Offset = uuid.New(), fmt.Sprint("512-", i), int64(i)
		pop.Messages = append(pop.Messages, m)
		results[i] = wire.TransactionResult{Push: true, TransactionID: m.TransactionID, Queue: "bills"}
		results[100+i].TransactionID = m.TransactionID
	}
	popped := reply{body: wire.AppendPopAnswer(nil, &pop)}
	committed := reply{body: wire.AppendTransactionResults(nil, uuid.New(), results)}
	got, _ := popped.decodePop()
	items := make([]Item, len(got.Messages))
	for i, m := range got.Messages {
		items[i] = Item{Queue: "bills", Partition: m.Partition, TransactionID: m.TransactionID, Payload: m.Data}
	}
	build := func() *Transaction { return new(Client).Transaction().Push(items...).Ack(got.Messages...) }
	tx := build()
	body, _ := tx.encode()
	run := func(name string, step func() error) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := step(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	run("decode-pop", func() error { _, err := popped.decodePop(); return err })
	run("encode", func() error { _, err := build().encode(); return err })
	run("scan", func() error { _, err := wire.ScanTransaction(body); return err })
	run("decode-results", func() error { _, err := committed.decodeTransaction(tx); return err })
}
