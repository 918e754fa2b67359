//go:build system

package e2e

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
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
	k.wantRefusals(0) // the attempts before an overdraft were never sent
}

func kafkaPythonRetriesOnlyASingleRequestBeyondTheOverdraft(k *kafkaCluster) {
	k.create("t", 1)
	k.c.override(k.T, `{"max_msgs_per_sec":10,"msgs_burst":20}`)
	k.c.settle(k.T)
	got, _ := k.produceRaw("t", time.Minute, rawBatch(-1, -1, 20_000, "1"))
	k.wantCode("a batch that uses the overdraft up", got[0].ErrorCode, nil)

	request := produceRequest(-1, 1000, rawBatch(-1, -1, 1, "1"))
	frame := kmsg.NewRequestFormatter(kmsg.FormatterClientID("kafka-python-producer-1")).AppendRequest(nil, request, 1)
	for _, wants := range [][]*kerr.Error{{kerr.NotEnoughReplicas}, {kerr.PolicyViolation, kerr.NotEnoughReplicas}} {
		inFlight := len(wants)
		c := k.connect(k.c.produce)
		_, err := c.Write(bytes.Repeat(frame, inFlight))
		k.ok(err)
		for _, want := range wants {
			response, err := readKafkaFrame(c)
			k.ok(err)
			decoded, err := decodeKafkaResponse(request, response)
			k.ok(err)
			refused := decoded.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
			k.wantCode(fmt.Sprint(inFlight, " in flight"), refused.ErrorCode, want)
			if want == kerr.PolicyViolation && !strings.Contains(*refused.ErrorMessage, "overdraft") {
				k.Errorf("the message is %q", *refused.ErrorMessage)
			}
		}
	}
	k.wantRefusals(3) // one for each response, although each request was tried twice
}

// wantRefusals checks the count beside the message rate.
func (k *kafkaCluster) wantRefusals(want int64) {
	k.Helper()
	if got := k.c.asOperator(k.T).limitLevel(k.c.slug, "msgs").Refused; got != want {
		k.Errorf("%d refusals are counted, want %d", got, want)
	}
}
