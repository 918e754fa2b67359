//go:build system

package e2e

import (
	"bytes"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit"
)

// The rate admits the batch, and each limit would let a part of it pass.
func kafkaRefusedBatchesStoreNoPart(k *kafkaCluster) {
	k.create("t", 1)
	for limit, want := range map[string]error{
		`"max_payload_bytes":2000`:   kerr.MessageTooLarge,
		`"max_body_bytes":20000`:     kerr.MessageTooLarge,
		`"monthly_msgs_quota":1400`:  kerr.PolicyViolation,
		`"max_retained_bytes":20000`: kerr.PolicyViolation,
	} {
		k.c.override(k.T, `{"max_msgs_per_sec":20,"msgs_burst":100,`+limit+`}`)
		k.c.settle(k.T)
		producer, results := k.dial(k.c.produce, kgo.ManualFlushing()), make(chan error, 1401)
		// Records that are buffered before the topic is known could be flushed in several batches.
		producer.Produce(k.ctx, &kgo.Record{Topic: "t", Partition: 1}, func(_ *kgo.Record, err error) { results <- err })
		if <-results == nil {
			k.Fatal("a record for a missing partition was stored")
		}
		for i := range cap(results) {
			r := &kgo.Record{Topic: "t", Value: []byte("1")}
			if i == 200 {
				r.Value = bytes.Repeat(r.Value, 3000)
			}
			producer.Produce(k.ctx, r, func(_ *kgo.Record, err error) { results <- err })
		}
		k.ok(producer.Flush(k.ctx))
		k.wantErr(limit, <-results, want)
		if n := k.offsetAt("t", -1); n != 0 {
			k.Fatalf("%s: %d records are stored", limit, n)
		}
	}
}

// The plan needs over an hour for each batch.
func kafkaLargeBatchesAreStoredWhole(k *kafkaCluster) {
	k.create("t", 1)
	k.c.override(k.T, `{"max_msgs_per_sec":10,"msgs_burst":100}`)
	k.c.settle(k.T)
	const size = 40_000
	produce := func(producer int64, timeoutMillis int32) kmsg.ProduceResponseTopicPartition {
		request := produceRequest(-1, timeoutMillis, rawBatch(producer, min(0, int32(producer)), size, "1"))
		return kafkaCall[*kmsg.ProduceResponse](k.connect(k.c.produce), request).Topics[0].Partitions[0]
	}
	if got := produce(-1, 30_000); got.ErrorCode != 0 || k.offsetAt("t", -1) != size {
		k.Fatalf("a batch without idempotence: %+v", got)
	}
	for _, producer := range []int64{-1, 7} {
		k.wantCode("the next batch, on another connection", produce(producer, 1).ErrorCode, kerr.NotEnoughReplicas)
	}
	if n := k.offsetAt("t", -1); n != size {
		k.Errorf("%d records of refused batches are stored", n-size)
	}

	// The quota has room only if the refused batches have not counted.
	k.c.override(k.T, `{"max_msgs_per_sec":40000,"msgs_burst":100,"monthly_msgs_quota":80000}`)
	k.c.settle(k.T)
	testkit.Eventually(k, time.Minute, "the retry at a higher rate", func() bool { return produce(7, 30_000).ErrorCode == 0 })
	if n := k.offsetAt("t", -1); n != 2*size {
		k.Errorf("%d records are stored, want %d", n, 2*size)
	}
	k.awaitUsage(2*size, 0)
}

func kafkaLargeUnackedBatchesAreStored(k *kafkaCluster) {
	k.create("t", 1)
	k.c.override(k.T, `{"max_msgs_per_sec":10,"msgs_burst":100}`)
	k.c.settle(k.T)
	c := k.connect(k.c.produce)
	c.send(produceRequest(0, 1, rawBatch(-1, -1, 710, "1")))
	k.ok(c.Close())
	testkit.Eventually(k, time.Minute, "all records", func() bool { return k.offsetAt("t", -1) == 710 })
}
