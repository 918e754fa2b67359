package kafkawire

import (
	"math"
	"net/http"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/queengate/queengate/wire"
)

// Batch holds the records for one partition. The body of Produce is a series of batches: each is written by AppendHeader,
// and followed by its records in the form of AppendContent, each with a 32-bit length.
type Batch struct {
	Topic      string
	Partition  int32
	ProducerID int64 // negative: not idempotent
	Epoch      int16
	Sequence   int32 // of the first record
	Contents   [][]byte
}

// Producer is the position of an idempotent producer in one partition.
type Producer struct {
	ID    int64
	Epoch int16
	Next  int32 // the sequence number after its last record
}

// Producer returns the position after the batch, or nil if its producer is not idempotent.
func (b *Batch) Producer() *Producer {
	if b.ProducerID < 0 {
		return nil
	}
	return &Producer{b.ProducerID, b.Epoch, (b.Sequence + int32(len(b.Contents))) & math.MaxInt32}
}

// ErrWithheld is the result of a record that the group commit did not store, because others of its batch are duplicates or its
// producer has another batch in the same segment. The broker verifies the duplicates, and pushes the record again.
var ErrWithheld = &wire.Error{
	Code: wire.BrokerOverloaded, Detail: "another request of the same Kafka producer is being stored; retry", Outcome: wire.OutcomeNone,
}

// ErrFenced is the result of a record whose producer has since written to the partition with a higher epoch.
var ErrFenced = &wire.Error{Code: wire.InvalidRequest, Detail: "the producer has written with a higher epoch", Outcome: wire.OutcomeNone}

// BatchStart identifies the first record of an idempotent batch.
type BatchStart struct {
	Queue     string `json:"queue"`
	Partition string `json:"partition"`
	Producer  int64  `json:"producer"`
	Epoch     int16  `json:"epoch"`
	Sequence  int32  `json:"sequence"`
}

// AppendHeader appends the start of a batch of count records.
func (b *Batch) AppendHeader(dst []byte, count int32) []byte {
	dst = kbin.AppendInt32(kbin.AppendString(dst, b.Topic), b.Partition)
	dst = kbin.AppendInt16(kbin.AppendInt64(dst, b.ProducerID), b.Epoch)
	return kbin.AppendInt32(kbin.AppendInt32(dst, b.Sequence), count)
}

// ReadBatches parses the body of Produce. The contents alias it.
func ReadBatches(body []byte) ([]Batch, error) {
	var batches []Batch
	for r := (kbin.Reader{Src: body}); len(r.Src) > 0; {
		b := Batch{Topic: r.String(), Partition: r.Int32(), ProducerID: r.Int64(), Epoch: r.Int16(), Sequence: r.Int32()}
		b.Contents = make([][]byte, max(0, r.ArrayLen()))
		for i := range b.Contents {
			b.Contents[i] = r.Bytes()
		}
		if !r.Ok() || len(b.Contents) == 0 {
			return nil, wire.Errorf(wire.InvalidRequest, "malformed Kafka batch")
		}
		batches = append(batches, b)
	}
	return batches, nil
}

// Produced is the result of one batch.
type Produced struct {
	Offset  int64  `json:"offset"` // of the first record; -1 with an error
	Code    int16  `json:"code,omitempty"`
	Message string `json:"message,omitempty"`
}

// ProduceError returns the Kafka error for a refused or failed push. Clients retry only NOT_ENOUGH_REPLICAS and
// REQUEST_TIMED_OUT. THROTTLING_QUOTA_EXCEEDED would make most of them drop the records.
func ProduceError(e *wire.Error) *kerr.Error {
	switch status := e.Code.Status(); {
	case e == ErrFenced:
		return kerr.InvalidProducerEpoch
	case e.Outcome == wire.OutcomeUnknown:
		return kerr.RequestTimedOut
	case Temporary(e):
		return kerr.NotEnoughReplicas
	case status == http.StatusRequestEntityTooLarge:
		return kerr.MessageTooLarge
	case Denied(e):
		return kerr.TopicAuthorizationFailed
	case status == http.StatusForbidden:
		return kerr.PolicyViolation
	}
	return kerr.InvalidRecord
}

// Temporary reports whether repeating the request may succeed. A broker lacks the Kafka routes while it is
// not configured for a gateway, which the operator can correct.
func Temporary(e *wire.Error) bool { return e.Code.Retry() != wire.Never || e.Code == wire.NoSuchRoute }

// Denied reports whether the credential, rather than a limit of the plan, caused a refusal.
func Denied(e *wire.Error) bool {
	return e.Code == wire.Forbidden || e.Code == wire.ClusterSuspended || e.Code == wire.ClusterUnknown
}
