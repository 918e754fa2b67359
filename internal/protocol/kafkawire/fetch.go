package kafkawire

import (
	"hash/crc32"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Positions in a record batch. Its length counts the bytes from BatchLengthEnd, and its checksum those from BatchCRCEnd.
const (
	BatchLengthEnd   = 12
	BatchMagic       = 16 // the format version, at the same position in all formats
	BatchCRCEnd      = 21
	BatchHeaderBytes = 61
)

// Castagnoli is the CRC table of record batches.
var Castagnoli = crc32.MakeTable(crc32.Castagnoli)

// LeaderEpoch returns what Metadata reports in an epoch. Records have the epoch itself, which is even, so
// queen.surviving_offsets can tell where the epoch of a commit came from.
func LeaderEpoch(epoch int32) int32 {
	if epoch == 0 {
		return -1
	}
	return epoch + 1
}

// FetchByID is the first version of Fetch that has topic ids in place of names.
const FetchByID = 13

// nameTag is the tagged field in which a topic of such a Fetch carries its name from the gateway to the broker.
const nameTag = 10_000

// storeTopicNames puts the topic names of a Fetch where its encoding keeps them. It replaces any tags from the client.
func storeTopicNames(req kmsg.Request) {
	if fetch, ok := req.(*kmsg.FetchRequest); ok && fetch.Version >= FetchByID {
		for i := range fetch.Topics {
			t := &fetch.Topics[i]
			t.UnknownTags = kmsg.Tags{}
			t.UnknownTags.Set(nameTag, []byte(t.Topic))
		}
	}
}

// loadTopicNames is the inverse of storeTopicNames.
func loadTopicNames(req kmsg.Request) {
	if fetch, ok := req.(*kmsg.FetchRequest); ok && fetch.Version >= FetchByID {
		for i := range fetch.Topics {
			fetch.Topics[i].UnknownTags.Each(func(tag uint32, value []byte) {
				if tag == nameTag {
					fetch.Topics[i].Topic = string(value)
				}
			})
		}
	}
}

// EmptyFetch returns a response that has every partition of req, with the error code and without records.
func EmptyFetch(req *kmsg.FetchRequest, code int16) *kmsg.FetchResponse {
	resp := kmsg.NewPtrFetchResponse()
	for _, t := range req.Topics {
		topic := kmsg.FetchResponseTopic{Topic: t.Topic, TopicID: t.TopicID, Partitions: make([]kmsg.FetchResponseTopicPartition, len(t.Partitions))}
		for i, p := range t.Partitions {
			out := &topic.Partitions[i]
			out.Default()
			out.Partition, out.ErrorCode, out.HighWatermark = p.Partition, code, -1
			out.RecordBatches = []byte{} // librdkafka rejects null
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}
