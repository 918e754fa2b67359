package kafka

import (
	"cmp"
	"fmt"
	"math"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

// minDedupWindow covers the time for which clients retry a batch by default.
const minDedupWindow = 300

// produce stores batches as one push, without the spool: a spooled message has no offset to report.
func (api *API) produce(x *httpapi.Exchange) error {
	batches, err := kafkawire.ReadBatches(x.Body)
	if err != nil {
		return err
	}
	counts := partitionCounts{}
	for i := range batches {
		counts.want(batches[i].Topic, batches[i].Partition)
	}
	if err := api.lookUp(x, counts, true); err != nil {
		return err
	}
	results, appends := make([]kafkawire.Produced, len(batches)), make([]Append, 0, len(batches))
	for i := range batches {
		b := &batches[i]
		if results[i], err = api.checkBatch(x, b, counts); err != nil {
			return err
		}
		if results[i].Code == 0 {
			pair := store.Pair{Queue: b.Topic, Partition: kafkawire.PartitionName(b.Partition)}
			appends = append(appends, Append{Pair: pair, Producer: b.Producer(), Frames: frames(b, x.Caller.Subject)})
		}
	}
	if err := api.Push(x, appends); err != nil {
		return err
	}
	if err := outageOf(appends); err != nil {
		return err
	}
	api.completeRetries(x, appends)
	stored := 0
	for i := range results {
		if results[i].Code == 0 {
			results[i], stored = cmp.Or(appends[0].failure, resultOf(appends[0].Results)), stored+mayBeStored(appends[0].Results)
			appends = appends[1:]
		}
	}
	x.Ctx.Response.Header.Set(wire.HeaderStored, strconv.Itoa(stored))
	return x.JSON(results)
}

// outageOf returns the error of a database outage that has certainly kept every record from being stored, or else nil. The
// gateway repeats a request that is refused whole, whereas a failed batch uses up one of the client's few retries.
func outageOf(appends []Append) (outage error) {
	for _, a := range appends {
		for i := range a.Results {
			outage = a.Results[i].Err
			if e := wire.AsError(outage); e == nil || e.Code != wire.DatabaseUnavailable || e.Outcome == wire.OutcomeUnknown {
				return nil
			}
		}
	}
	return outage
}

func failure(e *kerr.Error, message string) kafkawire.Produced {
	return kafkawire.Produced{Offset: -1, Code: e.Code, Message: message}
}

// checkBatch returns the failure of a batch that must not be stored, or the zero value.
func (api *API) checkBatch(x *httpapi.Exchange, b *kafkawire.Batch, counts partitionCounts) (kafkawire.Produced, error) {
	if !counts.has(b.Topic, b.Partition) {
		return failure(kerr.UnknownTopicOrPartition, ""), nil
	}
	q, err := api.Queue(x.Caller.Tenant, b.Topic)
	switch {
	case err != nil || q == nil:
		return failure(kerr.UnknownTopicOrPartition, ""), err
	case b.ProducerID >= 0 && q.Options.DedupWindowSeconds < minDedupWindow:
		return failure(kerr.PolicyViolation, fmt.Sprintf("an idempotent producer needs a queue with dedupWindowSeconds of at least %d", minDedupWindow)), nil
	}
	return kafkawire.Produced{}, nil
}

// frames gives each record of an idempotent batch the transaction id k.PRODUCER.EPOCH.SEQUENCE, so that deduplication
// recognizes a retry on any broker.
func frames(b *kafkawire.Batch, subject string) []segment.Frame {
	out := make([]segment.Frame, len(b.Contents))
	prefix := fmt.Appendf(make([]byte, 0, 48), "k.%d.%d.", b.ProducerID, b.Epoch)
	for i, content := range b.Contents {
		out[i] = segment.Frame{Payload: content, ProducerSub: subject}
		if b.ProducerID < 0 {
			out[i].TransactionID, out[i].NewID = httpkit.NewUUID().String(), true
		} else {
			out[i].TransactionID = string(strconv.AppendInt(prefix, (int64(b.Sequence)+int64(i))&math.MaxInt32, 10))
		}
	}
	return out
}

// resultOf sums up the results of a batch's records.
func resultOf(records []groupcommit.Result) kafkawire.Produced {
	var failed *wire.Error
	result := kafkawire.Produced{Offset: records[0].Offset}
	for i := range records {
		switch r := &records[i]; {
		case r.Err != nil:
			if failed == nil || failed.Outcome != wire.OutcomeUnknown {
				failed = wire.AsError(r.Err)
			}
		case r.Missing:
			return failure(kerr.NotEnoughReplicas, wire.QueueChanging.Text())
		case r.Offset != records[0].Offset+int64(i):
			result = failure(kerr.DuplicateSequenceNumber, "the batch is stored, but not at consecutive offsets")
		}
	}
	if failed != nil {
		return failure(kafkawire.ProduceError(failed), failed.Text())
	}
	return result
}

// mayBeStored counts the records that gateways charge to the monthly allowance.
func mayBeStored(records []groupcommit.Result) (n int) {
	for i := range records {
		if r := &records[i]; r.Err == nil && !r.Missing && !r.Duplicate || r.Err != nil && wire.AsError(r.Err).Outcome == wire.OutcomeUnknown {
			n++
		}
	}
	return n
}
