package kafka

import (
	"bytes"
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/kafkawire"
	"github.com/queengate/queengate/wire"
)

// rateLimited is a Session whose key admits 900 records at once, and whose cluster admits 80.
type rateLimited struct {
	*scripted
	tokens, stored int
}

func (s *rateLimited) Do(call *Call) (*fasthttp.Response, time.Duration) {
	if s.refusal = nil; call.Prepare != nil {
		s.refusal = call.Prepare(testBodyLimit)
	}
	switch n := call.Cost.Messages - call.Cost.Prepaid; {
	case n > 900:
		s.refusal = &wire.Error{Code: wire.BatchExceedsBurst, Limit: &wire.Limit{Limit: 900}}
	case n > 80:
		s.refusal = &wire.Error{Code: wire.BatchExceedsBurst, Limit: &wire.Limit{Limit: 80}}
	case n > s.tokens:
		s.refusal = &wire.Error{Code: wire.RateLimited}
	default:
		s.tokens -= n
		batches, _ := kafkawire.ReadBatches(call.Body)
		for _, b := range batches {
			s.stored += len(b.Contents)
		}
		results, _ := json.Marshal(make([]kafkawire.Produced, len(batches)))
		s.topics = string(results)
	}
	return s.scripted.Do(&Call{})
}

func TestLargePushesArePaidInPartsAndStoredWhole(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &rateLimited{scripted: newScripted(nil)}
		c := &conn{server: &Server{}, session: s}
		// produce sends a batch of each size to a partition of its own. It must use up the tokens.
		produce := func(what string, tokens, wantStored int, sizes ...int) {
			t.Helper()
			s.tokens, s.stored, c.start = tokens, 0, time.Now()
			topic := kmsg.ProduceRequestTopic{Topic: "t"}
			for i, n := range sizes {
				topic.Partitions = append(topic.Partitions, kmsg.ProduceRequestTopicPartition{
					Partition: int32(i), Records: batchOf(7, 0, int32(n), bytes.Repeat(records("1"), n)),
				})
			}
			resp := c.produce(&kmsg.ProduceRequest{Acks: -1, Topics: []kmsg.ProduceRequestTopic{topic}}).(*kmsg.ProduceResponse)
			var want error
			if wantStored == 0 {
				want = kerr.NotEnoughReplicas
			}
			if got := kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode); got != want || s.stored != wantStored || s.tokens != 0 || c.ending != nil {
				t.Fatalf("%s: %v, %d records stored, %d tokens left, and the connection ends with %v", what, got, s.stored, s.tokens, c.ending)
			}
		}
		produce("the first attempt", 400, 0, 1000)
		produce("a small batch leaves the credit", 5, 5, 5)
		produce("a refused batch leaves the connection open", 0, 0, 5)
		time.Sleep(creditLifetime)
		produce("the retry", 600, 1000, 1000)

		produce("partitions that would fit one by one", 60, 0, 70, 70)
		time.Sleep(creditLifetime + time.Second)
		produce("a retry after the credit has expired", 140, 140, 70, 70)
	})
}
