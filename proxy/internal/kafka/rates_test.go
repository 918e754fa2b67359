package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// The session shows no unread bytes, as when TLS has read the next request already.
func TestKafkaPythonRetriesOnlyARequestWithNothingBehindIt(t *testing.T) {
	t.Parallel()
	limited := &wire.Error{Code: wire.RateLimited, Limit: &wire.Limit{Name: plans.LimitMessages}}
	request := &kmsg.ProduceRequest{Version: 8, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
		{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batchOf(-1, 0, 1, records("1"))}}},
	}}
	produce := kmsg.NewRequestFormatter(kmsg.FormatterClientID("kafka-python-producer-1")).AppendRequest(nil, request, 1)
	s := newScripted(limited)
	s.staysUp = true
	responses := s.serve(t, login, produce, produce)[2:]
	if len(responses) != 2 {
		t.Fatalf("got %d responses, want 2", len(responses))
	}
	for i, want := range []error{kerr.PolicyViolation, kerr.NotEnoughReplicas} {
		if err := produceErrors(t, responses[i])[0]; err != want {
			t.Errorf("request %d: got %v, want %v", i, err, want)
		}
	}
}
