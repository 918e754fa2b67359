package kafka

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

const (
	// maxFetchBytes caps fetch.max.bytes, whose usual 50 MiB would let three consumers fill a broker's response budget.
	maxFetchBytes = 8 << 20
	// partialWait limits the wait of a fetch that watches only some of its partitions.
	partialWait = 100 * time.Millisecond
)

var fetchErrors = map[string]int16{
	wire.UnknownTopicOrPartition: kerr.UnknownTopicOrPartition.Code,
	wire.OffsetOutOfRange:        kerr.OffsetOutOfRange.Code,
	wire.KeyMissing:              kerr.KafkaStorageError.Code,
	wire.CorruptMessage:          kerr.CorruptMessage.Code,
}

// fetch returns one uncompressed batch per partition, starting at the requested offset. It has no fetch sessions.
func (api *API) fetch(c *call, req *kmsg.FetchRequest) (kmsg.Response, error) {
	counts := partitionCounts{}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			counts.want(t.Topic, p.Partition)
		}
	}
	if err := api.lookUp(c.Exchange, counts, false); err != nil {
		return nil, err
	}
	resp := kafkawire.EmptyFetch(req, 0)
	read := wire.FetchRequest{MaxWait: min(time.Duration(req.MaxWaitMillis)*time.Millisecond, wire.MaxFetchWait), MinBytes: int64(req.MinBytes)}
	var outs []*kmsg.FetchResponseTopicPartition
	for i, t := range req.Topics {
		unknownID := req.Version >= kafkawire.FetchByID
		if unknownID && counts[t.Topic] > 0 {
			same, err := api.hasID(c.Caller.Tenant, t.Topic, t.TopicID)
			if err != nil {
				return nil, err
			}
			unknownID = !same
		}
		for j, p := range t.Partitions {
			out := &resp.Topics[i].Partitions[j]
			if unknownID {
				out.ErrorCode, read.MaxWait = kerr.UnknownTopicID.Code, 0
				continue
			}
			if !counts.has(t.Topic, p.Partition) {
				out.ErrorCode, read.MaxWait = kerr.UnknownTopicOrPartition.Code, 0
				continue
			}
			outs, read.Entries = append(outs, out), append(read.Entries, wire.FetchEntry{
				Queue: t.Topic, Partition: kafkawire.PartitionName(p.Partition), Offset: p.FetchOffset, MaxBytes: max(1, int64(p.PartitionMaxBytes)),
				Epoch: p.CurrentLeaderEpoch,
			})
		}
	}
	if len(outs) > 1 { // start anywhere, so that neither the byte limit nor the entry limit starves a partition
		first, n := rand.IntN(len(outs)), min(len(outs), wire.MaxFetchEntries)
		if n < len(outs) {
			read.MaxWait = min(read.MaxWait, partialWait)
		}
		outs, read.Entries = slices.Concat(outs[first:], outs[:first])[:n], slices.Concat(read.Entries[first:], read.Entries[:first])[:n]
	}
	results, ranges, err := api.Fetch(c.Exchange, &read, min(max(1, int64(req.MaxBytes)), maxFetchBytes))
	if err != nil {
		return nil, err
	}
	delivered := 0
	for i := range results {
		r, out := &results[i], outs[i]
		if fenced(read.Entries[i].Epoch, r.Epoch) {
			out.ErrorCode = kerr.FencedLeaderEpoch.Code
			continue
		}
		if out.ErrorCode = fetchErrors[r.Error]; out.ErrorCode == 0 {
			out.HighWatermark, out.LastStableOffset, out.LogStartOffset = r.HighWatermark, r.HighWatermark, r.LogStart
		}
		if len(r.Records) > 0 {
			first, last := r.Records[0].Offset, r.Records[len(r.Records)-1].Offset
			r.Records = withoutOffsets(r.Records, ranges[i].Replays)
			delivered += len(r.Records)
			if out.RecordBatches, err = encodeBatch(r.Records, first, last, r.Epoch); err != nil {
				return nil, fmt.Errorf("partition %q of %q: %w", r.Partition, r.Queue, err)
			}
			c.size += len(out.RecordBatches)
			api.Statistics.Fetched(c.Caller.Tenant, r)
		}
	}
	c.Ctx.Response.Header.Set(wire.HeaderDelivered, strconv.Itoa(delivered))
	return resp, nil
}

// withoutOffsets removes the records that have one of the sorted offsets.
func withoutOffsets(records []wire.Record, offsets []int64) []wire.Record {
	return slices.DeleteFunc(records, func(r wire.Record) bool {
		_, found := slices.BinarySearch(offsets, r.Offset)
		return found
	})
}

// hasID reports whether a topic has the id, which it has not if it was deleted and created again.
func (api *API) hasID(tenant uuid.UUID, topic string, id uuid.UUID) (bool, error) {
	q, err := api.Queue(tenant, topic)
	if err == nil && (q == nil || q.UID != id) { // the cache may be behind the client
		api.ForgetQueue(tenant, topic)
		q, err = api.Queue(tenant, topic)
	}
	return q != nil && q.UID == id, err
}

// recordOverhead is the most that a record without headers adds to its key and value.
const recordOverhead = 32

// encodeBatch returns a record batch for the offsets first to last. Clients skip those without a message, as after Kafka's compaction.
// It has the epoch in which the messages were read, which is all that a client needs to validate its position later.
func encodeBatch(messages []wire.Record, first, last int64, epoch int32) ([]byte, error) {
	if len(messages) == 0 {
		// After an empty batch, kafka-go 0.4 reads the partition again. All clients ignore a record before the offset that they asked for.
		first--
		messages = []wire.Record{{Offset: first, Payload: []byte("null"), At: time.Now()}}
	}
	batch := kmsg.RecordBatch{
		FirstOffset: first, PartitionLeaderEpoch: cmp.Or(epoch, -1), Magic: 2, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1,
		LastOffsetDelta: int32(last - first), NumRecords: int32(len(messages)),
	}
	size := kafkawire.BatchHeaderBytes
	for i := range messages {
		size += len(messages[i].Payload) + recordOverhead
	}
	out := make([]byte, kafkawire.BatchHeaderBytes, size)
	var record kmsg.Record
	var scratch []byte
	for i := range messages {
		m := &messages[i]
		timestamp, err := kafkawire.ReadContent(m.Payload, m.At.UnixMilli(), &record)
		if err != nil {
			return nil, fmt.Errorf("offset %d: %w", m.Offset, err)
		}
		if i == 0 {
			batch.FirstTimestamp, batch.MaxTimestamp = timestamp, timestamp
		}
		batch.MaxTimestamp = max(batch.MaxTimestamp, timestamp)
		record.OffsetDelta, record.TimestampDelta64 = int32(m.Offset-batch.FirstOffset), timestamp-batch.FirstTimestamp
		scratch = record.AppendTo(scratch[:0]) // its first byte is the length, still 0
		out = append(binary.AppendVarint(out, int64(len(scratch)-1)), scratch[1:]...)
	}
	batch.Length = int32(len(out) - kafkawire.BatchLengthEnd)
	batch.AppendTo(out[:0]) // fills the room that was left for the header
	batch.CRC = int32(crc32.Checksum(out[kafkawire.BatchCRCEnd:], kafkawire.Castagnoli))
	batch.AppendTo(out[:0])
	return out, nil
}
