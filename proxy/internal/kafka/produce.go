package kafka

import (
	"cmp"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

const (
	maxProduceDelay  = 25 * time.Second
	maxRecordHeaders = 1000
	// maxUnackedWait is how long the gateway retries records sent with acks=0 without any progress. A rate gets longer, because
	// the largest request takes 42 minutes of the smallest built-in plan.
	maxUnackedWait     = 5 * time.Minute
	maxUnackedRateWait = time.Hour

	// Bits of a batch's attributes.
	codecBits       = 0x07
	transactionBits = 0x30 // transactional, control

	// maxSkippedBatches limits the refused batches that storeSeparately skips. Each may be decompressed up to the size limit.
	maxSkippedBatches = 8

	// Clients retry most other errors of a transaction for ever.
	noTransactions = "Queengate does not support Kafka transactions: remove transactional.id"
)

var errFailedBatch = errors.New("a batch failed; the requests behind it are discarded so that they cannot overtake it")

// initProducerID stores nothing: the id only makes the producer's transaction ids unique.
func (c *conn) initProducerID(req *kmsg.InitProducerIDRequest) kmsg.Response {
	resp := &kmsg.InitProducerIDResponse{ProducerID: -1, ProducerEpoch: -1}
	if req.TransactionalID != nil {
		resp.ErrorCode = kerr.TransactionalIDAuthorizationFailed.Code
	} else if _, r := c.do(&Call{Route: kafkawire.InitProducerID}); r != nil {
		resp.ErrorCode, resp.ThrottleMillis = r.choose(kerr.CoordinatorLoadInProgress, kerr.ClusterAuthorizationFailed), r.throttle(0)
	} else {
		resp.ProducerID, resp.ProducerEpoch = rand.Int64(), 0
	}
	return resp
}

// batch is one partition's part of a Produce request.
type batch struct {
	kmsg.RecordBatch
	topic string
	out   *kmsg.ProduceResponseTopicPartition
}

func (b *batch) fail(code int16, message *string) {
	b.out.BaseOffset, b.out.ErrorCode, b.out.ErrorMessage = -1, code, message
}

// produce responds after the commit, whatever acks says.
func (c *conn) produce(req *kmsg.ProduceRequest) kmsg.Response {
	resp := &kmsg.ProduceResponse{Topics: make([]kmsg.ProduceResponseTopic, len(req.Topics))}
	var all []*batch
	c.sequences.trim()
	for i, t := range req.Topics {
		resp.Topics[i] = kmsg.ProduceResponseTopic{Topic: t.Topic, Partitions: make([]kmsg.ProduceResponseTopicPartition, len(t.Partitions))}
		for j, p := range t.Partitions {
			b := &batch{topic: t.Topic, out: &resp.Topics[i].Partitions[j]}
			b.out.Default()
			b.out.Partition = p.Partition
			if e, message := b.read(req, p.Records); e != nil {
				b.fail(e.Code, &message)
			}
			all = append(all, b)
		}
	}
	c.timeout = time.Duration(req.TimeoutMillis) * time.Millisecond
	patience := min(c.timeout*4/5, maxProduceDelay)
	idempotent := slices.ContainsFunc(all, func(b *batch) bool { return b.ProducerID >= 0 })
	c.reverses = c.isKafkaPython() && !idempotent && req.Acks != 0
	if c.reverses {
		c.retries.failOvertaken(all)
	}
	if req.Acks != 0 {
		c.checkSequences(all, c.start.Add(patience))
		// These leave the list, so that the connection stays open for their retry.
		for _, b := range extract(&all, func(b *batch) bool { return !b.failed() && !c.sequences.admit(b) }) {
			b.fail(kerr.NotEnoughReplicas.Code, new("the batch needs one retry, which keeps the producer's batches in order"))
		}
	}
	valid := slices.DeleteFunc(slices.Clone(all), (*batch).failed)
	if req.Acks == 0 {
		c.storeUnacked(valid)
	} else if len(valid) > 0 {
		throttle, r := c.storeAll(valid, c.start.Add(patience))
		if c.needsThrottle(throttle, patience) {
			resp.ThrottleMillis = throttle
		}
		if c.reverses && r.byRate() { // closing would make the client resend the requests behind
			refused := extract(&all, func(b *batch) bool { return b.out.ErrorCode == kerr.NotEnoughReplicas.Code })
			c.refuseInOrder(refused, r)
		}
		c.arrivals.note(c.start, c.unread())
	}
	for _, b := range all {
		if b.closesConnection(req.Acks) {
			c.ending = cmp.Or(c.ending, errFailedBatch)
		}
	}
	if req.Acks == 0 {
		return nil
	}
	return resp
}

// read parses and checks everything but the records.
func (b *batch) read(req *kmsg.ProduceRequest, data []byte) (_ *kerr.Error, message string) {
	b.ProducerID = -1
	switch {
	case len(data) == 0:
		return kerr.InvalidRecord, "a partition must have exactly one record batch"
	case len(data) > kafkawire.BatchMagic && data[kafkawire.BatchMagic] != 2:
		return kerr.UnsupportedForMessageFormat, "only record batches of format 2 (Kafka 0.11 and later) are supported"
	case b.ReadFrom(data) != nil:
		return kerr.CorruptMessage, "the record batch is incomplete"
	case int(b.Length) != len(data)-kafkawire.BatchLengthEnd:
		return kerr.InvalidRecord, "a partition must have exactly one record batch"
	case uint32(b.CRC) != crc32.Checksum(data[kafkawire.BatchCRCEnd:], kafkawire.Castagnoli):
		return kerr.CorruptMessage, "the record batch fails its CRC check"
	case req.TransactionID != nil || b.Attributes&transactionBits != 0:
		return kerr.TransactionalIDAuthorizationFailed, noTransactions
	case req.Acks < -1 || req.Acks > 1:
		return kerr.InvalidRequiredAcks, "acks must be -1, 0 or 1"
	case !kafkawire.ValidName(b.topic):
		return kerr.InvalidTopicException, invalidTopic
	case b.Attributes&codecBits > codecZstd:
		return kerr.UnsupportedCompressionType, "unknown compression type"
	case b.NumRecords <= 0 || b.ProducerID >= 0 && b.FirstSequence < 0:
		return kerr.InvalidRecord, "the record count or the sequence number is invalid"
	}
	return nil, ""
}

// storeUnacked stores batches sent with acks=0. Their producer will never retry, so the gateway does.
func (c *conn) storeUnacked(batches []*batch) {
	c.unacked = true
	defer func() { c.unacked = false }()
	for giveUp := c.start.Add(maxUnackedWait); len(batches) > 0; c.pause(refusalPause) {
		waiting := len(batches)
		_, r := c.storeAll(batches, time.Now().Add(maxProduceDelay))
		batches = slices.DeleteFunc(batches, func(b *batch) bool { return b.out.ErrorCode != kerr.NotEnoughReplicas.Code })
		if len(batches) < waiting || r.limited() && time.Since(c.start) < maxUnackedRateWait {
			giveUp = time.Now().Add(maxUnackedWait)
		}
		if len(batches) == 0 || c.ending != nil || c.gatewayDrains() || time.Now().After(giveUp) {
			return
		}
		c.session.DropRefusal()
	}
}

// storeAll stores batches and sets their results. It returns the throttle time, and the refusal if there is one.
func (c *conn) storeAll(batches []*batch, deadline time.Time) (throttle int32, _ *refusal) {
	debt, r := c.store(batches, deadline)
	if len(batches) > 1 && r != nil && (r.Code.Status() == fasthttp.StatusRequestEntityTooLarge || r.Code == wire.InvalidRequest) {
		c.session.DropRefusal()
		debt, batches, r = c.storeSeparately(batches, deadline)
	}
	if r == nil {
		return throttleMillis(debt), nil
	}
	for _, b := range batches {
		b.fail(kafkawire.ProduceError(r.Error).Code, r.message())
	}
	if !c.needsPause(r) {
		return 0, r
	}
	// Many clients retry only a few times, so part of the wait is spent here.
	paused := max(0, min(r.RetryAfter, time.Until(deadline)))
	c.pause(paused)
	return r.throttle(paused), r
}

// storeSeparately stores batches that may be acceptable one by one. It goes on after a permanent error, because a retry of the
// others would close the connection. If it stops, it returns the refused batch, and the client sends the rest again.
func (c *conn) storeSeparately(batches []*batch, deadline time.Time) (debt time.Duration, refused []*batch, _ *refusal) {
	skipped := 0
	for i, b := range batches {
		owed, r := c.store([]*batch{b}, deadline)
		if r == nil {
			debt = owed
			continue
		}
		e := kafkawire.ProduceError(r.Error)
		if !e.Retriable && b.ProducerID < 0 && skipped < maxSkippedBatches {
			b.fail(e.Code, r.message())
			skipped++
			continue
		}
		for _, later := range batches[i+1:] {
			later.fail(kerr.NotEnoughReplicas.Code, new("another partition of the request was refused"))
		}
		return 0, []*batch{b}, r
	}
	return debt, nil, nil
}

// store is attemptAtRate, repeated during an outage until the deadline.
func (c *conn) store(batches []*batch, deadline time.Time) (debt time.Duration, r *refusal) {
	for {
		if debt, r = c.attemptAtRate(batches, deadline); !c.awaitRecovery(r, deadline) {
			return debt, r
		}
	}
}

// attempt sends batches in one push, and sets their results unless it is refused. It reuses the body that e has from an earlier
// attempt. See quota.Request for overdue.
func (c *conn) attempt(e *encoder, batches []*batch, maxDelay time.Duration, overdue bool) (debt time.Duration, _ *refusal) {
	call := &Call{Route: kafkawire.Produce, Target: batches[0].topic, MaxDelay: maxDelay, Unacked: c.unacked}
	call.Prepare = func(limit int) *wire.Error {
		if e.body == nil || len(e.body.Bytes) > limit {
			e.release()
			if err := e.encode(batches, limit); err != nil {
				return err
			}
		}
		call.Body, call.Cost = e.body.Bytes, e.cost
		call.Cost.Overdue = overdue
		return nil
	}
	resp, debt := c.session.Do(call)
	if r := c.check(resp); r != nil {
		return 0, r
	}
	var results []kafkawire.Produced
	if r := decodeJSON(resp, &results); r != nil || len(results) != len(batches) {
		return 0, brokenResponse(errors.New("incomplete results"))
	}
	for i, result := range results {
		out := batches[i].out
		if out.BaseOffset, out.ErrorCode = result.Offset, result.Code; result.Message != "" {
			out.ErrorMessage = new(result.Message + " (request " + string(resp.Header.Peek(wire.HeaderRequestID)) + ")")
		}
	}
	return debt, nil
}

// failed reports whether the batch's last result was an error. Clients read DUPLICATE_SEQUENCE_NUMBER as stored.
func (b *batch) failed() bool {
	return b.out.ErrorCode != 0 && b.out.ErrorCode != kerr.DuplicateSequenceNumber.Code
}

// closesConnection reports whether the batch has failed in a way that forbids reading the requests behind it. They would be stored
// ahead of its retry. For an idempotent producer, closing after any error replaces Kafka's sequence check. With acks=0, it is the
// only report of an error.
//
// An unknown topic or partition leaves the connection open, as in Kafka. It refuses the later batches too, and librdkafka 2.0 would
// begin each new connection with the same batch, and never get the metadata that it needs.
func (b *batch) closesConnection(acks int16) bool {
	if !b.failed() {
		return false
	}
	err := kerr.ErrorForCode(b.out.ErrorCode)
	canBeOvertaken := kerr.IsRetriable(err) && !errors.Is(err, kerr.UnknownTopicOrPartition)
	return canBeOvertaken || b.ProducerID >= 0 || acks == 0
}

// reportTooLarge records a request that is too large to be read, so that the tenant can look the refusal up.
func (c *conn) reportTooLarge() {
	c.session.Do(&Call{Route: kafkawire.Produce, Prepare: func(int) *wire.Error { return ErrTooLarge }})
}

// encoder writes the body of a push in the stored form of its records, and adds up their cost.
type encoder struct {
	session Session
	limit   int
	body    *capacity.Buffer
	cost    quota.Request

	record  kmsg.Record
	scratch []byte
}

func (e *encoder) encode(batches []*batch, limit int) (err *wire.Error) {
	size, compressed := 0, false
	for _, b := range batches {
		size, compressed = size+len(b.Records), compressed || b.Attributes&codecBits != codecNone
	}
	e.limit, e.cost = limit, quota.Request{Overdraft: true}
	work := func() {
		if e.body = e.session.NewBuffer(min(2*size, limit)); e.body == nil {
			err = errNoMemory
		}
		for i := 0; i < len(batches) && err == nil; i++ {
			err = e.encodeBatch(batches[i])
		}
	}
	if size < largeFrame && !compressed {
		work()
	} else if !e.session.InTurn(work) {
		return &wire.Error{Code: wire.GatewayOverloaded, Detail: "too many of the cluster's large or compressed batches are waiting"}
	}
	return err
}

func (e *encoder) release() {
	e.body.Release()
	e.body = nil
}

func (e *encoder) write(p []byte) *wire.Error { return appendWithin(e.body, p, e.limit) }

func (e *encoder) encodeBatch(b *batch) *wire.Error {
	if e.cost.Messages+int(b.NumRecords) > wire.MaxPushItems {
		return wire.Errorf(wire.PayloadTooLarge, "a batch may have at most %d records", wire.MaxPushItems)
	}
	records := b.Records
	if codec := b.Attributes & codecBits; codec != codecNone {
		inflated := e.session.NewBuffer(min(4*len(records), e.limit))
		if inflated == nil {
			return errNoMemory
		}
		defer inflated.Release()
		if err := inflate(inflated, codec, records, e.limit-len(e.body.Bytes)); err != nil {
			return err
		}
		records = inflated.Bytes
	}
	header := kafkawire.Batch{Topic: b.topic, Partition: b.out.Partition, ProducerID: b.ProducerID, Epoch: b.ProducerEpoch, Sequence: b.FirstSequence}
	err := e.write(header.AppendHeader(e.scratch[:0], b.NumRecords))
	for i := int32(0); i < b.NumRecords && err == nil; i++ {
		var ok bool
		if records, ok = nextRecord(records, &e.record); !ok {
			return wire.Errorf(wire.InvalidRequest, "record %d is malformed or has more than %d headers", i, maxRecordHeaders)
		}
		e.scratch = kafkawire.AppendContent(append(e.scratch[:0], 0, 0, 0, 0), &e.record, b.FirstTimestamp+e.record.TimestampDelta64)
		size := len(e.scratch) - 4
		binary.BigEndian.PutUint32(e.scratch, uint32(size))
		if int64(size) > e.cost.LargestItem {
			e.cost.LargestItem, e.cost.LargestIndex = int64(size), e.cost.Messages
		}
		e.cost.Messages++
		e.cost.PayloadBytes += int64(size)
		err = e.write(e.scratch)
	}
	if err == nil && len(records) > 0 {
		return wire.Errorf(wire.InvalidRequest, "the batch has more than the %d records that it declares", b.NumRecords)
	}
	return err
}

// nextRecord parses the first record of data into r, which aliases data, and returns the rest.
func nextRecord(data []byte, r *kmsg.Record) (rest []byte, ok bool) {
	all := kbin.Reader{Src: data}
	// kmsg allocates the headers before it reads them, so their count is checked first.
	fields := kbin.Reader{Src: all.VarintBytes()}
	_, _, _, _, _ = fields.Int8(), fields.Varlong(), fields.Varint(), fields.VarintBytes(), fields.VarintBytes()
	if headers := fields.Varint(); !all.Ok() || !fields.Ok() || headers < 0 || headers > maxRecordHeaders {
		return nil, false
	}
	return all.Src, r.UnsafeReadFrom(data[:len(data)-len(all.Src)]) == nil
}
