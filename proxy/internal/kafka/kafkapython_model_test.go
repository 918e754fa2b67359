package kafka

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// This file models kafka-python 2.3, a network with flow control, and a gateway with the real limiter, on the clock of synctest.

// scenario is one run of a producer, on the plan free unless messageRate is set.
type scenario struct {
	ClientID    string
	Timeout     time.Duration
	MaxInFlight int
	Batches     []int         // the records of each
	RecordBytes int           // the size of each value
	Gap         time.Duration // between the batches
	Latency     time.Duration // of the network, each way
	Window      int           // the bytes that the gateway's socket holds
	MessageRate float64
	ByteRate    float64       // if set, it replaces the message rate
	Debt        int           // records that another producer has sent just before
	RaiseAfter  time.Duration // when the plan's rates are lifted; zero for never
	Flooded     bool          // the cluster's budget of refusals is used up
}

const (
	modelStoreTime = 2 * time.Millisecond
	retryBackoff   = 100 * time.Millisecond
)

// model holds the state of a run. Batches are known by their index in the scenario.
type model struct {
	scenario
	t       *testing.T
	limiter *quota.Limiter
	encoded [][]byte
	servers sync.WaitGroup
	done    chan struct{} // closed when every batch has a result

	mu        sync.Mutex // guards the rest, and the links
	cluster   *plans.Cluster
	link      *link
	buffered  []int
	inFlight  []*int // pointers tell a request from its repeat
	retryAt   map[int]time.Time
	stored    []int
	confirmed []int
	failed    []int
	timeouts  int
}

func (s scenario) run(t *testing.T) (m *model) {
	synctest.Test(t, func(t *testing.T) {
		m = &model{scenario: s, t: t, done: make(chan struct{}), retryAt: map[int]time.Time{}}
		m.limiter = quota.NewLimiter(slog.New(slog.DiscardHandler))
		m.cluster = &plans.Cluster{ID: uuid.New(), Status: plans.Active, Limits: plans.Limits{
			RequestsPerSecond: new(60.0), RequestsBurst: new(120.0), MessagesPerSecond: new(max(s.MessageRate, 20)), MessagesBurst: new(100.0),
		}}
		if l := &m.cluster.Limits; s.ByteRate > 0 {
			l.MessagesPerSecond, l.BytesPerSecond, l.BytesBurst = nil, &s.ByteRate, new(5*s.ByteRate)
		}
		if s.Debt > 0 {
			debt := quota.Request{Cost: wire.CostMessages, Messages: s.Debt, PayloadBytes: 100 * int64(s.Debt), Overdraft: true}
			_, _, _ = m.limiter.Admit(m.cluster, &debt, time.Now())
		}
		if s.RaiseAfter > 0 {
			m.after(s.RaiseAfter, func() { m.cluster = &plans.Cluster{ID: m.cluster.ID, Status: plans.Active} })
		}
		for id, count := range s.Batches {
			record := records(fmt.Sprintf("%-*d", s.RecordBytes, id))
			m.encoded = append(m.encoded, batchOf(-1, 0, int32(count), bytes.Repeat(record, count)))
		}
		for id := range s.Batches {
			m.mu.Lock()
			m.buffered = append(m.buffered, id)
			m.send()
			m.mu.Unlock()
			time.Sleep(s.Gap)
		}
		<-m.done
		m.mu.Lock()
		m.disconnect()
		m.mu.Unlock()
		m.servers.Wait()
	})
	return m
}

func (m *model) after(d time.Duration, f func()) {
	time.AfterFunc(d, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		f()
	})
}

// The producer. Its methods run with the lock held.

// pythonLogin is how kafka-python 2 begins a connection that produces.
func pythonLogin(clientID string) []byte {
	f := kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID))
	handshake := f.AppendRequest(nil, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: plain}, 1)
	return append(handshake, f.AppendRequest(nil, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00\x00key")}, 2)...)
}

func (m *model) connect() {
	l := &link{scripted: newScripted(nil), model: m, changed: make(chan struct{}, 1), loginResponses: 2}
	m.link = l
	l.transmit(pythonLogin(m.ClientID))
	m.servers.Go(func() {
		c := &conn{server: &Server{Log: slog.New(slog.DiscardHandler), MaxFrameBytes: 4 << 20}, session: l, stream: l}
		_ = c.run() // the results show its effects
		c.close()
		if used := l.budget.Used(); used != 0 {
			m.t.Errorf("%d bytes of the budget were not released", used)
		}
		m.after(m.Latency+time.Microsecond, func() {
			if m.link == l {
				m.disconnect()
				m.send()
			}
		})
	})
}

// send drains the buffer. A batch that waits for its retry holds up the others.
func (m *model) send() {
	for len(m.buffered) > 0 && len(m.inFlight) < m.MaxInFlight && !time.Now().Before(m.retryAt[m.buffered[0]]) {
		if m.link == nil {
			m.connect()
		}
		id := new(m.buffered[0])
		m.buffered = m.buffered[1:]
		m.inFlight = append(m.inFlight, id)
		m.link.transmit(frame(&kmsg.ProduceRequest{
			Version: 8, Acks: 1, TimeoutMillis: int32(m.Timeout.Milliseconds()),
			Topics: []kmsg.ProduceRequestTopic{{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: m.encoded[*id]}}}},
		}))
		m.after(m.Timeout, func() {
			if slices.Contains(m.inFlight, id) {
				m.timeouts++
				m.disconnect()
			}
		})
	}
}

// retry puts a batch at the front of the buffer, which reverses the order of several.
func (m *model) retry(id int) {
	m.buffered = slices.Insert(m.buffered, 0, id)
	m.retryAt[id] = time.Now().Add(retryBackoff)
	m.after(retryBackoff, m.send)
}

func (m *model) disconnect() {
	if m.link != nil {
		m.link.transmit(nil)
		m.link = nil
	}
	for _, id := range m.inFlight {
		m.retry(*id)
	}
	m.inFlight = nil
}

func (m *model) receive(response []byte) {
	id := *m.inFlight[0]
	m.inFlight = m.inFlight[1:]
	switch err := produceErrors(m.t, response[8:])[0]; {
	case err == nil:
		m.confirmed = append(m.confirmed, id)
	case kerr.IsRetriable(err):
		m.retry(id)
	default:
		m.failed = append(m.failed, id)
	}
	if binary.BigEndian.Uint32(response[len(response)-4:]) != 0 {
		m.t.Error("kafka-python got a throttle time")
	}
	if len(m.confirmed)+len(m.failed) == len(m.Batches) {
		close(m.done)
	}
	m.send()
}

// link is a connection, and its Session.
type link struct {
	*scripted
	*model
	segments       []segment // sent by the client, and not read yet
	changed        chan struct{}
	deadline       time.Time
	responses      [][]byte // on their way
	loginResponses int
	refused        bool
}

// segment has no data if it is the client's close.
type segment struct {
	data    []byte
	arrival time.Time
}

func (l *link) transmit(data []byte) {
	l.segments = append(l.segments, segment{data, time.Now().Add(l.Latency)})
	select {
	case l.changed <- struct{}{}:
	default:
	}
}

func (l *link) SetReadDeadline(t time.Time) error {
	l.deadline = t
	return nil
}

func (l *link) BodyDeadline(start time.Time, _, _ int64) time.Time { return start.Add(time.Minute) }

func (l *link) Read(p []byte) (int, error) {
	for time.Now().Before(l.deadline) {
		n, wait, err := l.tryRead(p)
		if n > 0 || err != nil {
			return n, err
		}
		select {
		case <-l.changed:
		case <-time.After(min(wait, time.Until(l.deadline))):
		}
	}
	return 0, os.ErrDeadlineExceeded
}

func (l *link) tryRead(p []byte) (n int, wait time.Duration, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segments) == 0 {
		return 0, time.Hour, nil
	}
	first := &l.segments[0]
	if wait := time.Until(first.arrival); wait > 0 {
		return 0, wait, nil
	}
	if first.data == nil {
		return 0, 0, io.EOF
	}
	n = copy(p, first.data)
	first.data = first.data[n:]
	if len(first.data) == 0 {
		l.segments = l.segments[1:]
	}
	return n, 0, nil
}

// Unread shows no more than the window: flow control keeps the rest at the client.
func (l *link) Unread() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments {
		if !s.arrival.After(time.Now()) {
			n += len(s.data)
		}
	}
	return min(n, l.Window)
}

func (l *link) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.loginResponses > 0 {
		l.loginResponses--
		return len(p), nil
	}
	l.responses = append(l.responses, bytes.Clone(p))
	l.after(l.Latency, func() {
		response := l.responses[0]
		l.responses = l.responses[1:]
		if l.model.link == l {
			l.receive(response)
		}
	})
	return len(p), nil
}

func (l *link) EndRequest(time.Time, int, bool, time.Time) time.Duration {
	if l.Flooded && l.refused {
		return 4 * time.Second
	}
	return 0
}

func (l *link) Do(call *Call) (*fasthttp.Response, time.Duration) {
	e := call.Prepare(4 << 20)
	if e == nil {
		e = l.admit(call)
	}
	l.refused = e != nil
	if e != nil {
		httpkit.WriteJSON(&l.ctx, e.Code.Status(), e.AppendJSON(nil, "id"))
		return &l.ctx.Response, 0
	}
	time.Sleep(modelStoreTime)
	batches, _ := kafkawire.ReadBatches(call.Body)
	digits, _, _ := bytes.Cut(bytes.TrimPrefix(batches[0].Contents[0], []byte(`"`)), []byte(" "))
	id, err := strconv.Atoi(string(digits))
	if err != nil {
		l.t.Error(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stored = append(l.stored, id)
	httpkit.WriteJSON(&l.ctx, fasthttp.StatusOK, []byte(`[{"offset":0}]`))
	return &l.ctx.Response, time.Hour // a debt, which would give other clients a throttle time
}

// admit waits for a rate if the call allows that, as a gateway does.
func (l *link) admit(call *Call) *wire.Error {
	request := call.Cost
	request.Cost, request.Fingerprint = wire.CostMessages, uint64(len(call.Body))
	until := time.Now().Add(call.MaxDelay)
	for {
		l.mu.Lock()
		cluster := l.model.cluster
		l.mu.Unlock()
		admission, _, e := l.limiter.Admit(cluster, &request, time.Now())
		if e == nil {
			l.limiter.Settle(admission, quota.Outcome{}, time.Now())
			return nil
		}
		if e.RetryAfter > time.Until(until) {
			return e
		}
		time.Sleep(e.RetryAfter)
	}
}
