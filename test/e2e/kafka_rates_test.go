//go:build system

package e2e

import (
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Each request alone could wait for the rate, but together they would take 27 seconds. All must succeed, in order.
func kafkaRequestsInFlightAreStoredInTime(k *kafkaCluster) {
	k.create("t", 1)
	k.c.override(k.T, `{"max_msgs_per_sec":10,"msgs_burst":20}`)
	k.c.settle(k.T)
	const requests, records = 10, 30
	c := k.connect(k.c.produce)
	request := produceRequest(-1, 5000, rawBatch(-1, -1, records, "1"))
	for range requests {
		c.send(request)
	}
	throttled := false
	for i := range int64(requests) {
		frame, err := readKafkaFrame(c)
		k.ok(err)
		decoded, err := decodeKafkaResponse(request, frame)
		k.ok(err)
		resp := decoded.(*kmsg.ProduceResponse)
		if got := resp.Topics[0].Partitions[0]; got.ErrorCode != 0 || got.BaseOffset != i*records {
			k.Fatalf("request %d: %+v", i, got)
		}
		throttled = throttled || resp.ThrottleMillis > 0
	}
	if !throttled { // without an overdraft, the debt is never longer than a request can wait
		k.Error("the requests waited one after the other, beyond their timeout")
	}
	k.awaitUsage(requests*records, 0)
}

func kafkaPythonIsNotToldToRetryBeyondTheOverdraft(k *kafkaCluster) {
	k.create("t", 1)
	k.c.override(k.T, `{"max_msgs_per_sec":10,"msgs_burst":20}`)
	k.c.settle(k.T)
	got, _ := k.produceRaw("t", time.Minute, rawBatch(-1, -1, 20_000, "1"))
	k.wantCode("a batch that uses the overdraft up", got[0].ErrorCode, nil)

	python := k.dial(k.c.produce, kgo.ClientID("kafka-python-producer-1"))
	resp := kafkaRequest[*kmsg.ProduceResponse](k, python, produceRequest(-1, 1, rawBatch(-1, -1, 1, "1")))
	refused := resp.Topics[0].Partitions[0]
	k.wantCode("kafka-python's batch", refused.ErrorCode, kerr.PolicyViolation)
	if !strings.Contains(*refused.ErrorMessage, "overdraft") {
		k.Errorf("the message is %q", *refused.ErrorMessage)
	}
}
