package kafka

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/wire"
)

const testBodyLimit = 64 << 10

// scripted is a Session whose client sends fixed input, and whose gateway refuses every call.
type scripted struct {
	net.Conn
	input   io.Reader
	output  bytes.Buffer
	peer    edge.Client
	refusal *wire.Error
	topics  string // without a refusal, the body of every response
	staysUp bool   // the gateway does not drain
	cluster uuid.UUID
	budget  *capacity.Budget
	load    capacity.Cluster
	ctx     fasthttp.RequestCtx

	logins int
	pushes [][]kafkawire.Batch
}

func (s *scripted) Read(p []byte) (int, error)                         { return s.input.Read(p) }
func (s *scripted) Write(p []byte) (int, error)                        { return s.output.Write(p) }
func (s *scripted) NetConn() net.Conn                                  { return s.Conn }
func (s *scripted) Close() error                                       { return nil }
func (s *scripted) LocalAddr() net.Addr                                { return &net.TCPAddr{} }
func (s *scripted) SetReadDeadline(time.Time) error                    { return nil }
func (s *scripted) Peer() edge.Client                                  { return s.peer }
func (s *scripted) LingerOnClose()                                     {}
func (s *scripted) DropRefusal()                                       {}
func (s *scripted) MayKeepBody() bool                                  { return true }
func (s *scripted) Unread() int                                        { return 0 }
func (s *scripted) Finish()                                            { s.ctx.Response.Reset() }
func (s *scripted) BodyDeadline(start time.Time, _, _ int64) time.Time { return start }
func (s *scripted) ClusterID() uuid.UUID                               { return s.cluster }
func (s *scripted) Allows(wire.Class) bool                             { return true }
func (s *scripted) PayloadLimit() int64                                { return 1 << 20 }
func (s *scripted) InTurn(work func()) bool                            { work(); return true }

func (s *scripted) EndRequest(time.Time, int, bool, time.Time) time.Duration { return 0 }

func (s *scripted) NewBuffer(size int) *capacity.Buffer {
	return capacity.NewBuffer(s.budget, &s.load, int64(size))
}

func (s *scripted) Login(string, string, string) (time.Time, *fasthttp.Response) {
	s.logins++
	return time.Time{}, &s.ctx.Response
}

func (s *scripted) Do(call *Call) (*fasthttp.Response, time.Duration) {
	e := s.refusal
	if call.Prepare != nil {
		if e = call.Prepare(testBodyLimit); e == nil {
			batches, err := kafkawire.ReadBatches(bytes.Clone(call.Body))
			if err != nil {
				panic(err) // a broker would not understand the gateway
			}
			e, s.pushes = s.refusal, append(s.pushes, batches)
		}
	}
	if e == nil {
		httpkit.WriteJSON(&s.ctx, fasthttp.StatusOK, []byte(s.topics))
		return &s.ctx.Response, 0
	}
	httpkit.WriteJSON(&s.ctx, e.Code.Status(), e.AppendJSON(nil, "id"))
	return &s.ctx.Response, 0
}

func newScripted(refusal *wire.Error) *scripted {
	return &scripted{refusal: refusal, peer: edge.Client{Addr: netip.IPv6Loopback()}, budget: capacity.NewBudget(64<<20, 16<<20)}
}

// serve runs a connection to its end, and returns the bodies of its responses, which start with any tagged fields of the header.
func (s *scripted) serve(t *testing.T, input ...[]byte) (responses [][]byte) {
	t.Helper()
	drained := make(chan struct{})
	if !s.staysUp {
		close(drained) // so that nothing pauses
	}
	s.input = bytes.NewReader(slices.Concat(input...))
	server := &Server{Log: slog.New(slog.DiscardHandler), MaxFrameBytes: 4 << 20, Draining: drained}
	c := &conn{server: server, session: s, stream: s}
	_ = c.run() // the callers check its effects
	if c.close(); s.budget.Used() != 0 {
		t.Errorf("%d bytes of the budget were not released", s.budget.Used())
	}
	for out := s.output.Bytes(); len(out) > 0; {
		end := 4 + int(binary.BigEndian.Uint32(out))
		responses, out = append(responses, out[min(8, end):end]), out[end:]
	}
	return responses
}

func frame(req kmsg.Request) []byte { return kmsg.NewRequestFormatter().AppendRequest(nil, req, 0) }

var login = slices.Concat(
	frame(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: plain}), frame(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00\x00key")}),
)

func records(values ...string) (out []byte) {
	for _, value := range values {
		r := kmsg.Record{Value: []byte(value)}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		out = r.AppendTo(out)
	}
	return out
}

func batchOf(producer int64, attributes int16, count int32, records []byte) []byte {
	b := kmsg.RecordBatch{Magic: 2, ProducerID: producer, Attributes: attributes, NumRecords: count, Records: records}
	b.Length = int32(kafkawire.BatchHeaderBytes - kafkawire.BatchLengthEnd + len(records))
	b.CRC = int32(crc32.Checksum(b.AppendTo(nil)[kafkawire.BatchCRCEnd:], kafkawire.Castagnoli))
	return b.AppendTo(nil)
}

// produceFrame returns a request with batch i for partition i.
func produceFrame(batches ...[]byte) []byte {
	topic := kmsg.ProduceRequestTopic{Topic: "t"}
	for i, batch := range batches {
		topic.Partitions = append(topic.Partitions, kmsg.ProduceRequestTopicPartition{Partition: int32(i), Records: batch})
	}
	return frame(&kmsg.ProduceRequest{Version: 8, Acks: -1, Topics: []kmsg.ProduceRequestTopic{topic}})
}

// produceErrors returns each partition's error in the response to a produceFrame.
func produceErrors(t *testing.T, response []byte) (errs []error) {
	t.Helper()
	resp := kmsg.ProduceResponse{Version: 8}
	if err := resp.ReadFrom(response); err != nil {
		t.Fatal(err)
	}
	for _, p := range resp.Topics[0].Partitions {
		errs = append(errs, kerr.ErrorForCode(p.ErrorCode))
	}
	return errs
}

// produceOne sends a batch and returns the error of its response.
func (s *scripted) produceOne(t *testing.T, batch []byte) error {
	t.Helper()
	responses := s.serve(t, login, produceFrame(batch))
	return produceErrors(t, responses[2])[0]
}

// compressed returns data in every form that producers use, by name.
func compressed(data []byte) map[string]struct {
	codec int16
	data  []byte
} {
	through := func(open func(io.Writer) io.WriteCloser) []byte {
		var out bytes.Buffer
		w := open(&out)
		_, _ = w.Write(data)
		w.Close()
		return out.Bytes()
	}
	return map[string]struct {
		codec int16
		data  []byte
	}{
		"none":   {codecNone, data},
		"gzip":   {codecGzip, through(func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) })},
		"snappy": {codecSnappy, snappy.Encode(nil, data)},
		"xerial": {codecSnappy, xerial.Encode(nil, data)},
		"lz4":    {codecLZ4, through(func(w io.Writer) io.WriteCloser { return lz4.NewWriter(w) })},
		"zstd":   {codecZstd, through(func(w io.Writer) io.WriteCloser { z, _ := zstd.NewWriter(w); return z })},
	}
}

var unavailable = &wire.Error{Code: wire.DatabaseUnavailable}

func TestInflationIsLimited(t *testing.T) {
	t.Parallel()
	value := strings.Repeat("1", testBodyLimit*2/3)
	for name, c := range compressed(records(value)) {
		s := newScripted(unavailable)
		if _ = s.produceOne(t, batchOf(-1, c.codec, 1, c.data)); len(s.pushes) != 1 || !bytes.HasPrefix(s.pushes[0][0].Contents[0], []byte(value+",")) {
			t.Errorf("%s: the record was not pushed", name)
		}
		if err := newScripted(unavailable).produceOne(t, batchOf(-1, c.codec, 1, c.data[:len(c.data)/2])); err != kerr.InvalidRecord {
			t.Errorf("%s: half a batch gets %v", name, err)
		}
	}
	for name, c := range compressed(records(value, value)) {
		if err := newScripted(unavailable).produceOne(t, batchOf(-1, c.codec, 2, c.data)); err != kerr.MessageTooLarge {
			t.Errorf("%s: a batch over the limit gets %v", name, err)
		}
	}
}

func TestInvalidBatchesAreRefused(t *testing.T) {
	t.Parallel()
	valid := batchOf(-1, 0, 1, records("1"))
	changed := func(at int) []byte {
		b := bytes.Clone(valid)
		b[at]--
		return b
	}
	headers := kmsg.Record{Headers: make([]kmsg.Header, maxRecordHeaders+1)}
	headers.Length = int32(len(headers.AppendTo(nil)) - 1)
	for name, c := range map[string]struct {
		batch []byte
		want  error
	}{
		"no batch":           {nil, kerr.InvalidRecord},
		"half a batch":       {valid[:len(valid)/2], kerr.CorruptMessage},
		"wrong checksum":     {changed(len(valid) - 2), kerr.CorruptMessage},
		"format 1":           {changed(kafkawire.BatchMagic), kerr.UnsupportedForMessageFormat},
		"two batches":        {slices.Concat(valid, valid), kerr.InvalidRecord},
		"fewer records":      {batchOf(-1, 0, 2, records("1")), kerr.InvalidRecord},
		"more records":       {batchOf(-1, 0, 1, records("1", "2")), kerr.InvalidRecord},
		"a huge count":       {batchOf(-1, 0, 1<<31-1, records("1")), kerr.MessageTooLarge},
		"too many headers":   {batchOf(-1, 0, 1, headers.AppendTo(nil)), kerr.InvalidRecord},
		"an unknown codec":   {batchOf(-1, 5, 1, records("1")), kerr.UnsupportedCompressionType},
		"a transaction":      {batchOf(1, 0x10, 1, records("1")), kerr.TransactionalIDAuthorizationFailed},
		"a huge snappy size": {batchOf(-1, codecSnappy, 1, binary.AppendUvarint(nil, 1<<30)), kerr.MessageTooLarge},
	} {
		s := newScripted(unavailable)
		if err := s.produceOne(t, c.batch); err != c.want || len(s.pushes) > 0 {
			t.Errorf("%s: %v and %d pushes, want %v and none", name, err, len(s.pushes), c.want)
		}
	}
}

func TestRefusedPushesBecomeKafkaErrors(t *testing.T) {
	t.Parallel()
	for e, want := range map[*wire.Error]error{
		{Code: wire.RateLimited}:          kerr.NotEnoughReplicas,
		{Code: wire.DatabaseUnavailable}:  kerr.NotEnoughReplicas,
		{Code: wire.NoSuchRoute}:          kerr.NotEnoughReplicas,
		{Code: wire.KeyExpired}:           kerr.NotEnoughReplicas,
		{Code: wire.BatchExceedsBurst}:    kerr.MessageTooLarge,
		{Code: wire.StorageQuotaExceeded}: kerr.PolicyViolation,
		{Code: wire.PushBlocked}:          kerr.PolicyViolation,
		{Code: wire.ClusterSuspended}:     kerr.TopicAuthorizationFailed,

		{Code: wire.BadGateway, Outcome: wire.OutcomeUnknown}: kerr.RequestTimedOut,
	} {
		if err := newScripted(e).produceOne(t, batchOf(-1, 0, 1, records("1"))); err != want {
			t.Errorf("%s becomes %v, want %v", e.Code, err, want)
		}
	}
}

func TestRequestsWaitOutAnOutage(t *testing.T) {
	t.Parallel()
	unknown := &wire.Error{Code: wire.BadGateway, Outcome: wire.OutcomeUnknown}
	for e, want := range map[*wire.Error]time.Duration{unavailable: 8 * time.Second, unknown: 0, {Code: wire.GatewayOverloaded}: 0} {
		synctest.Test(t, func(t *testing.T) {
			s := newScripted(e)
			c := &conn{server: &Server{}, session: s, start: time.Now()}
			c.produce(&kmsg.ProduceRequest{Version: 8, Acks: -1, TimeoutMillis: 10_000, Topics: []kmsg.ProduceRequestTopic{
				{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batchOf(-1, 0, 1, records("1"))}}},
			}})
			if took := time.Since(c.start); took < want || len(s.pushes) != 1+int(want/outagePause) {
				t.Errorf("%s: a Produce made %d pushes in %v, want %v", e.Code, len(s.pushes), took, want)
			}
			c = &conn{server: &Server{}, session: s, start: time.Now()}
			if _, r := c.topics(nil); r == nil || time.Since(c.start) != min(want, controlDelay) {
				t.Errorf("%s: another request got %v after %v", e.Code, r, time.Since(c.start))
			}
		})
	}
}

// connect gives the session a connection, and returns the client's end.
func (s *scripted) connect(t *testing.T) net.Conn {
	t.Helper()
	ln := netconn.NewPipeListener()
	client, err := ln.Dial()
	if err != nil {
		t.Fatal(err)
	}
	if s.Conn, err = ln.Accept(); err != nil {
		t.Fatal(err)
	}
	return client
}

func TestAWaitingRequestIsDroppedWhenItsClientHangsUp(t *testing.T) {
	t.Parallel()
	for acks, wantRetries := range map[int16]bool{-1: false, 1: false, 0: true} {
		synctest.Test(t, func(t *testing.T) {
			s := newScripted(unavailable)
			client := s.connect(t)
			time.AfterFunc(outagePause/2, func() { _ = client.Close() })
			c := &conn{server: &Server{}, session: s, start: time.Now()}
			c.produce(&kmsg.ProduceRequest{Version: 8, Acks: acks, TimeoutMillis: 10_000, Topics: []kmsg.ProduceRequestTopic{
				{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batchOf(-1, 0, 1, records("1"))}}},
			}})
			if len(s.pushes) > 1 != wantRetries || c.ending == nil {
				t.Errorf("acks=%d: %d pushes, and the connection ends with %v", acks, len(s.pushes), c.ending)
			}
		})
	}
}

// Otherwise a client that gives up during a pause, and sends its requests again, would have them stored twice.
func TestOnlyARefusalThatEndsTheConnectionPauses(t *testing.T) {
	t.Parallel()
	for code, want := range map[wire.Code]time.Duration{
		wire.RateLimited: 24 * time.Second, wire.BrokerOverloaded: 24 * time.Second,
		wire.QuotaExceeded: 0, wire.StorageQuotaExceeded: 0, wire.PayloadTooLarge: 0,
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newScripted(&wire.Error{Code: code, RetryAfter: time.Minute})
			c := &conn{server: &Server{}, session: s, start: time.Now()}
			c.produce(&kmsg.ProduceRequest{Version: 8, Acks: -1, TimeoutMillis: 30_000, Topics: []kmsg.ProduceRequestTopic{
				{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batchOf(-1, 0, 1, records("1"))}}},
			}})
			paused, ends := time.Since(c.start), c.ending != nil
			if paused != want || ends != (want > 0) {
				t.Errorf("%s: paused for %v, want %v; the connection ends: %t", code, paused, want, ends)
			}
		})
	}
}

func TestMetadataRepeatsTheLastTopicsDuringAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server, ours, theirs := &Server{}, uuid.UUID{1}, uuid.UUID{2}
		want := func(when string, partitions int, cluster uuid.UUID, refusal *wire.Error, topics string) {
			t.Helper()
			time.Sleep(time.Second)
			s := newScripted(refusal)
			s.cluster, s.topics = cluster, topics
			c := &conn{server: server, session: s, start: time.Now()}
			got := c.metadata(&kmsg.MetadataRequest{Version: 9, Topics: []kmsg.MetadataRequestTopic{{Topic: new("t")}}}).(*kmsg.MetadataResponse).Topics[0]
			if len(got.Partitions) != partitions || (got.ErrorCode == 0) != (partitions > 0) {
				t.Errorf("%s: error %d and %d partitions, want %d", when, got.ErrorCode, len(got.Partitions), partitions)
			}
		}
		const exists = `[{"name":"t","partitions":3}]`
		want("before", 3, ours, nil, exists)
		want("in an outage", 3, ours, unavailable, "")
		want("for another cluster", 0, theirs, unavailable, "")
		want("for a revoked key", 0, ours, &wire.Error{Code: wire.Unauthorized}, "")
		want("without the right", 0, ours, &wire.Error{Code: wire.Forbidden}, "")
		time.Sleep(maxTopicAge)
		want("in a long outage", 0, ours, unavailable, "")
		want("afterwards", 3, ours, nil, exists)
		want("after a deletion", 0, ours, nil, "[]")
		want("in an outage after the deletion", 0, ours, unavailable, "")
	})
}

func TestProducersAreThrottledOnlyBeyondTheirNextRequest(t *testing.T) {
	t.Parallel()
	java, python := &conn{from: kafkawire.Client{ID: "producer-1"}}, &conn{from: kafkawire.Client{ID: "kafka-python-producer-1"}}
	if java.needsThrottle(8000, 8*time.Second) || !java.needsThrottle(8001, 8*time.Second) || python.needsThrottle(8001, 8*time.Second) {
		t.Error("want a throttle time only for a longer wait, and never for kafka-python")
	}
}

// The lists hold the codes after which the Java consumer tries again. Its poll throws on any other.
func TestTemporaryRefusalsDoNotEndAJavaConsumer(t *testing.T) {
	t.Parallel()
	moved, loading := kerr.NotCoordinator, kerr.CoordinatorLoadInProgress
	for key, recovers := range map[kmsg.Key][]error{
		kmsg.Fetch:        {nil, kerr.NotLeaderForPartition},
		kmsg.ListOffsets:  {kerr.NotLeaderForPartition},
		kmsg.JoinGroup:    {moved, loading},
		kmsg.SyncGroup:    {moved},
		kmsg.Heartbeat:    {moved},
		kmsg.OffsetCommit: {moved, loading},
		kmsg.OffsetFetch:  {moved, loading},

		kmsg.OffsetForLeaderEpoch: {kerr.NotLeaderForPartition},
	} {
		for _, code := range []wire.Code{wire.RateLimited, wire.DatabaseUnavailable, wire.BrokerUnavailable, wire.BadGateway, wire.Draining, wire.GatewayOverloaded} {
			r := refusal{Error: &wire.Error{Code: code}}
			if got := kerr.ErrorForCode(r.errorFor(key)); !slices.Contains(recovers, got) {
				t.Errorf("%s refused with %s: %v", key.Name(), code, got)
			}
		}
	}
}

func TestTopicSettings(t *testing.T) {
	t.Parallel()
	c := conn{session: newScripted(nil)}
	for setting, accepted := range map[string]bool{
		"segment.bytes=1073741824": true, "unclean.leader.election.enable=false": true, "compression.type=lz4": true,
		"max.message.bytes=1048588": true, "max.message.bytes=2097152": false, "max.message.bytes=large": false,
		"retention.ms=9223372036854775807": true, "retention.ms=-2": false,
		"cleanup.policy=compact": true, "cleanup.policy=delete, compact": true, "cleanup.policy=compacted": false, "cleanup.policy=": false,
		"retention.bytes=1024": false, "message.timestamp.type=LogAppendTime": false, "segment.byte=1": false,
	} {
		var change kafkawire.TopicChange
		name, value, _ := strings.Cut(setting, "=")
		if err := c.applyConfig(&change, name, &value); (err == nil) != accepted {
			t.Errorf("%s: %v", setting, err)
		}
		if change.RetentionSeconds != nil && *change.RetentionSeconds != 0 {
			t.Errorf("%s limits the retention to %d seconds", setting, *change.RetentionSeconds)
		}
	}
}

func TestNothingIsStoredAheadOfARetry(t *testing.T) {
	t.Parallel()
	plain, idempotent := batchOf(-1, 0, 1, records("1")), batchOf(7, 0, 1, records("1"))
	corrupt, invalid := plain[:len(plain)-1], batchOf(-1, 0, 0, nil)
	secondGets := func(e *kerr.Error) string { return fmt.Sprintf(`[{"offset":0},{"offset":-1,"code":%d}]`, e.Code) }
	type errs = []error
	for name, tc := range map[string]struct {
		batches [][]byte    // one for each partition
		refusal *wire.Error // of the whole push
		results string      // without a refusal
		want    errs
		closes  bool
	}{
		"success":            {[][]byte{plain}, nil, `[{"offset":0}]`, errs{nil}, false},
		"a rate":             {[][]byte{plain}, &wire.Error{Code: wire.RateLimited}, "", errs{kerr.NotEnoughReplicas}, true},
		"an overload":        {[][]byte{plain}, errNoMemory, "", errs{kerr.NotEnoughReplicas}, true},
		"an outage":          {[][]byte{plain}, unavailable, "", errs{kerr.NotEnoughReplicas}, true},
		"an unknown outcome": {[][]byte{plain}, nil, "[", errs{kerr.RequestTimedOut}, true},
		"a corrupt batch":    {[][]byte{plain, corrupt}, nil, `[{"offset":0}]`, errs{nil, kerr.CorruptMessage}, true},
		"one partition fails": {
			[][]byte{plain, plain}, nil, secondGets(kerr.NotEnoughReplicas), errs{nil, kerr.NotEnoughReplicas}, true,
		},
		"one partition is unknown": {
			[][]byte{plain, plain}, nil, secondGets(kerr.UnknownTopicOrPartition), errs{nil, kerr.UnknownTopicOrPartition}, false,
		},
		"two large records": {[][]byte{plain, plain}, ErrTooLarge, "", errs{kerr.MessageTooLarge, kerr.MessageTooLarge}, false},
		"too many large records": {
			slices.Repeat([][]byte{plain}, maxSkippedBatches+2), ErrTooLarge, "",
			append(slices.Repeat(errs{kerr.MessageTooLarge}, maxSkippedBatches+1), kerr.NotEnoughReplicas), true,
		},
		"idempotent, two large records": {
			[][]byte{idempotent, idempotent}, ErrTooLarge, "", errs{kerr.MessageTooLarge, kerr.NotEnoughReplicas}, true,
		},
		"a large record":   {[][]byte{plain}, ErrTooLarge, "", errs{kerr.MessageTooLarge}, false},
		"a quota":          {[][]byte{plain}, &wire.Error{Code: wire.QuotaExceeded}, "", errs{kerr.PolicyViolation}, false},
		"a missing scope":  {[][]byte{plain}, &wire.Error{Code: wire.Forbidden}, "", errs{kerr.TopicAuthorizationFailed}, false},
		"an invalid batch": {[][]byte{plain, invalid}, nil, `[{"offset":0}]`, errs{nil, kerr.InvalidRecord}, false},

		"idempotent, an outage":      {[][]byte{idempotent}, unavailable, "", errs{kerr.NotEnoughReplicas}, true},
		"idempotent, a large record": {[][]byte{idempotent}, ErrTooLarge, "", errs{kerr.MessageTooLarge}, true},
		"idempotent, a duplicate": {
			[][]byte{idempotent, idempotent}, nil, secondGets(kerr.DuplicateSequenceNumber), errs{nil, kerr.DuplicateSequenceNumber}, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScripted(tc.refusal)
			s.topics = tc.results
			request := produceFrame(tc.batches...)
			responses := s.serve(t, login, request, request)[2:]
			if closed := len(responses) == 1; closed != tc.closes {
				t.Fatalf("%d responses to two requests; want the connection closed after the first: %t", len(responses), tc.closes)
			}
			if got := produceErrors(t, responses[0]); !slices.Equal(got, tc.want) {
				t.Errorf("the errors are %v, want %v", got, tc.want)
			}
		})
	}
}

// The batch with sequence number 10 was lost with another connection.
func TestANewConnectionStoresNothingBeforeTheClientRetries(t *testing.T) {
	t.Parallel()
	at := func(sequence int32) []byte {
		b := batchOf(7, 0, 1, records("1"))
		binary.BigEndian.PutUint32(b[kafkawire.BatchHeaderBytes-8:], uint32(sequence))
		binary.BigEndian.PutUint32(b[kafkawire.BatchCRCEnd-4:], crc32.Checksum(b[kafkawire.BatchCRCEnd:], kafkawire.Castagnoli))
		return produceFrame(b)
	}
	for _, sent := range [][]int32{{11, 12, 10}, {10, 11, 10}, {1<<31 - 1, 3, 1<<31 - 1}, {3, 1<<31 - 1}, {0}} {
		s, input := newScripted(unavailable), bytes.Clone(login)
		for _, sequence := range sent {
			input = append(input, at(sequence)...)
		}
		if s.serve(t, input); len(s.pushes) != 1 || s.pushes[0][0].Sequence != sent[len(sent)-1] {
			t.Errorf("of the sequence numbers %v, only the last may be pushed: %+v", sent, s.pushes)
		}
	}
	for response, want := range map[string]int{"[true]": 1, "[false]": 0, "no route": 0} {
		s := newScripted(nil)
		if s.topics = response; response == "no route" {
			s.refusal = &wire.Error{Code: wire.NoSuchRoute}
		}
		if s.serve(t, login, at(11)); len(s.pushes) != want {
			t.Errorf("%d pushes after the broker's check returned %s, want %d", len(s.pushes), response, want)
		}
	}
}

// A broker lacks the Kafka routes while it is not configured for a gateway.
func TestNoPositionIsConfirmedWithoutTheBroker(t *testing.T) {
	t.Parallel()
	req := &kmsg.OffsetForLeaderEpochRequest{Version: 2, Topics: []kmsg.OffsetForLeaderEpochRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{LeaderEpoch: 1}}},
	}}
	responses := newScripted(&wire.Error{Code: wire.NoSuchRoute}).serve(t, login, frame(req))
	resp := kmsg.OffsetForLeaderEpochResponse{Version: req.Version}
	if err := resp.ReadFrom(responses[len(responses)-1]); err != nil {
		t.Fatal(err)
	}
	if code := resp.Topics[0].Partitions[0].ErrorCode; code != kerr.NotLeaderForPartition.Code {
		t.Errorf("got %v, want an error that clients retry", kerr.ErrorForCode(code))
	}
}

func TestConnectionsEndOnWhatTheyCannotServe(t *testing.T) {
	t.Parallel()
	probe := frame(&kmsg.ApiVersionsRequest{})
	for name, c := range map[string]struct {
		input     []byte
		responses int // with the probe that follows
	}{
		"a newer ApiVersions":        {frame(&kmsg.ApiVersionsRequest{Version: 4}), 2},
		"a version 0 login":          {slices.Concat(frame(&kmsg.SASLHandshakeRequest{Mechanism: plain}), []byte("\x00\x00\x00\x03\x00\x00k")), 3},
		"no login":                   {frame(&kmsg.MetadataRequest{}), 0},
		"no handshake":               {frame(&kmsg.SASLAuthenticateRequest{}), 1},
		"SCRAM":                      {frame(&kmsg.SASLHandshakeRequest{Mechanism: "SCRAM-SHA-256"}), 1},
		"a large frame before login": {frame(&kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: strings.Repeat("x", maxLoginFrame-1)}), 0},
		"a large frame":              {slices.Concat(login, frame(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: make([]byte, maxControlFrame)})), 2},
		"too many names":             {slices.Concat(login, frame(&kmsg.DeleteGroupsRequest{Groups: make([]string, maxNames+1)})), 2},
		"an unsupported request":     {slices.Concat(login, frame(&kmsg.DescribeACLsRequest{})), 2},
	} {
		if got := len(newScripted(unavailable).serve(t, c.input, probe)); got != c.responses {
			t.Errorf("%s: %d responses, want %d", name, got, c.responses)
		}
	}
}

// A flexible request can carry a longer string than Kafka allows, and FindCoordinator repeats it in the response.
func TestAResponseThatCannotBeEncodedEndsTheConnection(t *testing.T) {
	t.Parallel()
	for length, responses := range map[int]int{1<<15 - 1: 3, 1 << 15: 2} {
		key := append(binary.AppendUvarint(nil, uint64(length+1)), strings.Repeat("x", length)...)
		request := bytes.Replace(frame(&kmsg.FindCoordinatorRequest{Version: 4, CoordinatorType: 1, CoordinatorKeys: []string{"key"}}), []byte("\x04key"), key, 1)
		binary.BigEndian.PutUint32(request, uint32(len(request)-4))
		if got := len(newScripted(unavailable).serve(t, login, request)); got != responses {
			t.Errorf("a key of %d bytes: %d responses, want %d", length, got, responses)
		}
	}
}

func TestProduceListsAreCountedBeforeTheyAreAllocated(t *testing.T) {
	t.Parallel()
	const n = 100_000
	for name, topics := range map[string][]kmsg.ProduceRequestTopic{
		"topics":     make([]kmsg.ProduceRequestTopic, n),
		"partitions": {{}, {Partitions: make([]kmsg.ProduceRequestTopicPartition, n)}},
	} {
		for _, version := range []int16{apis[kmsg.Produce].min, apis[kmsg.Produce].max} {
			body, req := (&kmsg.ProduceRequest{Version: version, Topics: topics}).AppendTo(nil), &kmsg.ProduceRequest{Version: version}
			if err := (&conn{}).decode(req, &kbin.Reader{Src: body}); err == nil || req.Topics != nil {
				t.Errorf("%d %s in version %d: error %v, and %d topics were decoded", n, name, version, err, len(req.Topics))
			}
		}
	}
}

func TestLoginBeyondLoopbackNeedsTLS(t *testing.T) {
	t.Parallel()
	for reportedByProxy, want := range map[bool]int{false: 0, true: 1} {
		s := newScripted(unavailable)
		s.peer = edge.Client{Addr: netip.MustParseAddr("192.0.2.1"), HTTPS: reportedByProxy}
		if s.serve(t, login); s.logins != want {
			t.Errorf("TLS %t: %d logins, want %d", reportedByProxy, s.logins, want)
		}
	}
}

// FuzzConnection sends any bytes before and after a login.
func FuzzConnection(f *testing.F) {
	for _, key := range slices.Sorted(maps.Keys(apis)) {
		for _, version := range []int16{apis[key].min, apis[key].max} {
			req := key.Request()
			req.SetVersion(version)
			f.Add(frame(req))
		}
	}
	for _, c := range compressed(records(`{"a":1}`)) {
		f.Add(produceFrame(batchOf(1, c.codec, 1, c.data)))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		newScripted(unavailable).serve(t, input)
		newScripted(unavailable).serve(t, login, input)
	})
}
