package kafka

import (
	"hash/maphash"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

// Without idempotence, kafka-python resends its requests in reverse order, after a retriable error and after its own timeout. This
// file keeps a rate from causing either. docs/design/kafka-producers.md states the rule.

const (
	// storeTime is the part of a timeout that is never spent waiting for a rate.
	storeTime = 2 * time.Second

	// Bounds of the pause that the budget of refusals may add after a request.
	minFloodPause = 10 * time.Millisecond
	maxFloodPause = 100 * time.Millisecond
)

// software is what a connection's requests show of its client library.
type software struct {
	name             string // from ApiVersions
	logsInLikePython bool
}

// observe notes a request. kafka-python 2 sends ApiVersions only on its bootstrap connection, which does not produce. Its other
// connections begin with a handshake that has the correlation id 1, and log in with version 0.
func (s *software) observe(request kmsg.Request, correlation int32, first bool) {
	switch req := request.(type) {
	case *kmsg.ApiVersionsRequest:
		s.name = printable(req.ClientSoftwareName)
	case *kmsg.SASLHandshakeRequest:
		if first {
			s.logsInLikePython = correlation == 1
		}
	case *kmsg.SASLAuthenticateRequest:
		if req.Version > 0 {
			s.logsInLikePython = false
		}
	}
}

func (c *conn) isKafkaPython() bool {
	return c.software.logsInLikePython || c.software.name == "kafka-python" || strings.HasPrefix(c.from.ID, "kafka-python")
}

// attemptBeforeTimeout is attemptAtRate for a producer that resends in reverse. It does not let the session wait for the rate,
// because the connection would not be read meanwhile.
func (c *conn) attemptBeforeTimeout(e *encoder, batches []*batch) (debt time.Duration, r *refusal) {
	maxWait := min(c.timeout*4/5, c.timeout-storeTime, maxProduceDelay)
	due := c.start.Add(maxWait - c.queued)
	overdue := false
	for {
		debt, r = c.attempt(e, batches, 0, overdue)
		if !r.byRate() || overdue {
			return debt, r
		}
		c.session.DropRefusal()
		if !c.session.MayKeepBody() {
			e.release()
		}
		retryIn := max(r.RetryAfter, time.Millisecond)
		left := time.Until(due)
		waited := c.waitReading(min(retryIn, left))
		c.endIfClientGone()
		if c.ending != nil {
			return 0, r
		}
		overdue = !waited || retryIn > left
	}
}

// needsPause reports whether the response should wait for a refusal's retry time. A producer that resends in reverse has waited for
// a rate already, and after a final error the pause would only delay the requests behind.
func (c *conn) needsPause(r *refusal) bool {
	return !c.reverses || !r.byRate() && kafkawire.ProduceError(r.Error).Retriable
}

// floodPause returns the longest pause after a refused request. Up to ten requests in flight can each have one within their timeout.
func (c *conn) floodPause() time.Duration {
	return min(max(c.timeout/20, minFloodPause), maxFloodPause)
}

// refuseInOrder sets the errors of batches that a rate has refused. They may be retried only if no request is behind them.
func (c *conn) refuseInOrder(batches []*batch, r *refusal) {
	if c.unread() == 0 && c.retries.await(batches) {
		return
	}
	final := &refusal{
		Error:     wire.Errorf(wire.QuotaExceeded, "%s, and so is its overdraft; send records more slowly", r.Text()),
		requestID: r.requestID,
	}
	for _, b := range batches {
		b.fail(kerr.PolicyViolation.Code, final.message())
	}
}

// retries remembers the batches that got a retriable error. The client may have sent a newer batch before that error reached it.
// A retry has the same bytes as its original, so the checksum identifies it.
type retries struct {
	awaited   map[uint64]int32 // by partition: the checksum of the refused batch
	overtaken map[partitionBatch]bool
}

type partitionBatch struct {
	partition uint64
	checksum  int32
}

var partitionSeed = maphash.MakeSeed()

func partitionKey(b *batch) uint64 {
	type partition struct {
		topic string
		index int32
	}
	return maphash.Comparable(partitionSeed, partition{b.topic, b.out.Partition})
}

// await remembers refused batches. It reports false if the connection remembers too many already.
func (r *retries) await(batches []*batch) bool {
	if len(r.awaited)+len(r.overtaken) >= maxPartitions {
		return false
	}
	if r.awaited == nil {
		r.awaited, r.overtaken = map[uint64]int32{}, map[partitionBatch]bool{}
	}
	for _, b := range batches {
		r.awaited[partitionKey(b)] = b.CRC
	}
	return true
}

// failOvertaken gives a final error to each retry that arrives after a newer batch of its partition.
func (r *retries) failOvertaken(batches []*batch) {
	for _, b := range batches {
		partition := partitionKey(b)
		if this := (partitionBatch{partition, b.CRC}); r.overtaken[this] {
			delete(r.overtaken, this)
			b.fail(kerr.PolicyViolation.Code, new("a rate refused the batch, and a newer one has overtaken its retry; send records more slowly"))
			continue
		}
		if checksum, ok := r.awaited[partition]; ok && checksum != b.CRC {
			r.overtaken[partitionBatch{partition, checksum}] = true
		}
		delete(r.awaited, partition)
	}
}
