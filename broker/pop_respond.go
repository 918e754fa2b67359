package broker

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/activity"
	"github.com/queengate/queengate/broker/internal/cache"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/httpkit"
	"github.com/queengate/queengate/wire"
)

// deliver answers with what was claimed. If the client has gone meanwhile, the leases are released without a charge,
// so that nothing stays leased to nobody; under autoAck what is not leased is consumed, as the client chose.
func (p *popping) deliver(got *claimed) error {
	if p.hungUp() {
		p.release(got)
		return p.end(park.Gone)
	}
	answer, delivered, err := p.b.open(got, p.key, p.q.AutoAck)
	p.releaseUnreadable(got)
	if err != nil {
		return p.unread(got, err)
	}
	if p.q.AutoAck {
		if err := p.settleSealed(got, answer); err != nil {
			return err
		}
		for _, queue := range got.queues {
			p.b.activity.Acked(activity.OnQueue(p.key.Tenant, queue, p.key.Group))
		}
	}
	p.delivered = true
	p.advise(len(answer.Messages))
	answer.Conflation, answer.Conflict, answer.Autopilot = p.q.Conflation || p.conflate, p.conflict, p.pilot
	if !p.q.AutoAck {
		p.b.leases.Grant(got.worker, p.key, got.lease, delivered)
	}
	p.b.metrics.popped(len(answer.Messages))
	p.b.history.Popped(p.key.Tenant, answer, p.b.clock.database(time.Now()))
	size := 0
	for i := range answer.Messages {
		size += len(answer.Messages[i].Data) + httpapi.EnvelopeBytes
	}
	p.reply(size, func(dst []byte) []byte { return wire.AppendPopAnswer(dst, answer) })
	p.x.Ctx.Response.Header.Set(wire.HeaderDelivered, strconv.Itoa(firstDeliveries(answer)))
	return nil
}

// end answers a pop that got nothing.
func (p *popping) end(w park.Wake) error {
	switch w {
	case park.Full:
		return &wire.Error{Code: wire.BrokerOverloaded, Detail: "too many polls are waiting", RetryAfter: time.Second}
	case park.Gone:
		p.b.metrics.hangups.Inc()
		p.x.Gone = true
		p.x.Ctx.SetConnectionClose()
	}
	p.b.metrics.popped(0)
	if !p.q.Wait && p.b.names.Exists(p.key.Tenant, p.key.Queue) {
		p.b.history.Add(p.key.Tenant, p.key.Queue, store.Activity{PopEmpty: 1})
	}
	if p.q.Conflation {
		paused := !p.b.switches.PopsAllowed()
		p.reply(0, func(dst []byte) []byte { return wire.AppendEmptyPop(dst, p.key.Group, p.conflict, paused) })
		return nil
	}
	if p.result != nil {
		p.reply(0, nil)
		return nil
	}
	httpkit.WriteNoContent(p.x.Ctx)
	return nil
}

// endOverBudget answers a pop that got no memory. A long poll ends empty, and its client polls again.
func (p *popping) endOverBudget() error {
	switch {
	case p.hungUp():
		return p.end(park.Gone)
	case p.q.Wait:
		return p.end(park.Deadline)
	}
	return httpapi.ErrResponseBudget
}

// keepResult hides the error of a pop that follows an ack or a transaction. The client gets their result alone, pops, and
// sees the error then if it lasts.
func (p *popping) keepResult(err error) error {
	if err == nil || p.result == nil {
		return err
	}
	p.b.log.Debug("cannot add the next batch to a response", "request_id", p.x.RequestID, "err", err)
	p.x.Reply(fasthttp.StatusOK, func(dst []byte) []byte { return append(dst, p.result...) })
	return nil
}

// reply responds with the pop's JSON of about size bytes, behind any result. With a result, pop may be nil.
func (p *popping) reply(size int, pop func(dst []byte) []byte) {
	if p.result == nil {
		p.x.ReplySized(size, pop)
		return
	}
	p.x.ReplySized(size+len(p.result), func(dst []byte) []byte { return wire.AppendNextResponse(dst, p.result, pop) })
	p.x.Ctx.Response.Header.Set(wire.HeaderResultLength, strconv.Itoa(len(p.result)))
}

// advise completes what the broker says of the choices it made.
func (p *popping) advise(messages int) {
	if p.pilot == nil {
		return
	}
	if ready, _ := p.ticket.Supply(); ready == 0 && messages < p.budget {
		p.pilot.Wait = pilotPause
	}
}

// open turns claimed segments into the answer of a pop, and into what the lease registry remembers of it.
//
// Of a partition with a message that cannot be decrypted only what comes before it is delivered: the verdict then ends
// there. The rest waits until the lease ends, so that the other partitions of the queue have their turn before it
// is tried again, and nothing of it is passed over. The error is about such a message when nothing else is left.
func (b *Broker) open(got *claimed, key park.Key, autoAck bool) (*wire.PopAnswer, []cache.Delivered, error) {
	a := &wire.PopAnswer{Group: key.Group, Queue: got.queue, Messages: make([]wire.Message, 0, count(got.verdicts))}
	leased := make([]cache.Delivered, 0, len(got.verdicts))
	var unread error
	for i := range got.verdicts {
		v := &got.verdicts[i]
		d := cache.Delivered{Partition: v.PartitionID, UID: v.UID, After: v.After}
		before := len(a.Messages)
		at := seal.Place{Tenant: key.Tenant, Queue: got.queues[i], Partition: v.PartitionID}
		known := &d
		if autoAck {
			known = nil
		}
		sealed, err := b.openBatch(a, known, got, v, &at)
		if err != nil {
			return nil, nil, err
		}
		if sealed != nil {
			unread = sealed
			b.log.Error("a message cannot be decrypted", "tenant", at.Tenant, "queue", at.Queue, "partition", v.Name,
				"offset", v.Through+1, "group", key.Group, "err", sealed)
		}
		if len(a.Messages) == before {
			continue
		}
		if a.PartitionsClaimed++; a.PartitionsClaimed == 1 {
			a.Partition, a.PartitionID = v.Name, v.UID
		}
		if !autoAck && (a.LeaseExpiresAt.IsZero() || v.Expires.Before(a.LeaseExpiresAt)) {
			a.LeaseExpiresAt = v.Expires
		}
		leased = append(leased, d)
	}
	if len(a.Messages) == 0 && unread != nil {
		return nil, nil, unread
	}
	if !autoAck {
		a.LeaseID = got.worker.String()
	}
	return a, leased, nil
}

// openBatch appends the messages of one partition, and to d, unless it is nil, what the lease registry remembers of them,
// up to a message that cannot be decrypted: sealed says why.
func (b *Broker) openBatch(a *wire.PopAnswer, d *cache.Delivered, got *claimed, v *store.Claimed, at *seal.Place) (sealed, err error) {
	for j := range v.Segments {
		s := &v.Segments[j]
		r, err := b.openSegment(got, v, s)
		if err != nil {
			return nil, fmt.Errorf("segment %d of partition %d: %w", s.Base, v.PartitionID, err)
		}
		if int64(r.Len()) != s.End-s.Base+1 {
			return nil, fmt.Errorf("segment %d of partition %d has %d messages, its row says %d",
				s.Base, v.PartitionID, r.Len(), s.End-s.Base+1)
		}
		for offset := max(s.Base, v.After+1); offset <= min(s.End, v.Through); offset++ {
			f := r.Frame(int(offset - s.Base))
			data, err := b.payloads.Open(at, &f)
			if err != nil {
				v.Through = offset - 1
				return err, nil
			}
			a.Messages = append(a.Messages, wire.Message{
				ID: f.MessageID(s.CreatedAt, offset, v.PartitionID), TransactionID: f.TransactionID, TraceID: f.TraceID,
				Data: data, ProducerSub: f.ProducerSub, CreatedAt: s.CreatedAt, PartitionID: v.UID, Partition: v.Name,
				Queue: at.Queue, Offset: offset, DeliveryAttempt: v.AttemptAt(offset),
			})
			if d != nil {
				d.Add(offset, segment.HashID(f.TransactionID))
			}
		}
	}
	return nil, nil
}

// openSegment returns a reader for a segment of a claim.
func (b *Broker) openSegment(got *claimed, v *store.Claimed, s *store.StoredSegment) (*segment.Reader, error) {
	switch {
	case s.Blob == nil && got.cached != nil:
		return got.cached, nil
	case len(s.Blob) < minCachedSegment && s.End <= v.Through:
		return segment.Open(s.Blob)
	}
	return b.segments.Open(v.PartitionID, s)
}

// minCachedSegment is the stored size below which opening a segment again costs less than caching it.
const minCachedSegment = 1 << 10

// settleSealed acknowledges what a pop under autoAck was given under a lease, since it might not have been possible to
// decrypt it, and takes back from the answer what could not be acknowledged: it comes again.
func (p *popping) settleSealed(got *claimed, a *wire.PopAnswer) error {
	var groups []store.AckGroup
	for i := range a.Messages {
		if m := &a.Messages[i]; got.leases(m.PartitionID) && (i+1 == len(a.Messages) || a.Messages[i+1].PartitionID != m.PartitionID) {
			groups = append(groups, store.AckGroup{
				Tenant: p.key.Tenant, Partition: m.PartitionID, Group: p.key.Group, Lease: got.worker.String(),
				Items: []store.AckItem{{Hash: segment.HashID(m.TransactionID), Status: wire.AckCompleted, Offset: m.Offset}},
			})
		}
	}
	if len(groups) == 0 {
		return nil
	}
	var failed error
	for _, c := range p.b.acks.Do(p.x.Span, p.key.Tenant, groups...) {
		switch err := cmp.Or(c.Err, c.Out.Err); {
		case err != nil:
			failed = err
		case !c.Out.Items[0].Success:
			failed = fmt.Errorf("the lease of a pop under autoAck: %s", c.Out.Items[0].Error)
		default:
			p.b.settled(&c.In, &c.Out)
			continue
		}
		a.Messages = slices.DeleteFunc(a.Messages, func(m wire.Message) bool { return m.PartitionID == c.In.Partition })
		a.PartitionsClaimed--
	}
	if len(a.Messages) == 0 {
		return failed
	}
	a.Partition, a.PartitionID = a.Messages[0].Partition, a.Messages[0].PartitionID
	return nil
}

// othersTurn is when a pop may ask again that met a partition without a key: what it met is leased and out of its way.
const othersTurn = time.Second

// unread says when to ask again after a pop that had nothing it could decrypt. One of a single partition gets nothing
// before the lease on what it met ends; any other may have the next partition's messages at once, and a client that
// waited for the lease would leave those lying.
func (p *popping) unread(got *claimed, err error) error {
	e := wire.AsError(err)
	if e.Code != wire.EncryptionKeyMissing {
		return err
	}
	told := *e
	told.RetryAfter = othersTurn
	if p.pinned {
		told.RetryAfter = max(othersTurn, got.verdicts[0].Expires.Sub(p.b.clock.database(time.Now())))
	}
	return &told
}

// firstDeliveries counts what a plan is charged for: a message that comes again is the service's trouble.
func firstDeliveries(a *wire.PopAnswer) (n int) {
	for i := range a.Messages {
		if a.Messages[i].DeliveryAttempt <= 1 {
			n++
		}
	}
	return n
}

// release ends the leases of a claim that no client has received, and does not count them as delivery attempts. A failure
// costs the lease time and no message.
func (p *popping) release(got *claimed) {
	p.releaseWhere(got, func(*store.Claimed) (time.Duration, bool) { return 0, true })
}

// releaseUnreadable releases the partitions of which open could decrypt nothing, until their leases would have ended. Had
// those expired instead, a missing key would use up maxDeliveries.
func (p *popping) releaseUnreadable(got *claimed) {
	p.releaseWhere(got, func(v *store.Claimed) (time.Duration, bool) {
		if v.Through > v.After {
			return 0, false
		}
		return min(max(time.Until(p.b.clock.local(v.Expires)), 0), wire.MaxRetryDelay), true
	})
}

// releaseWhere releases the leased partitions that pick selects, each with its delay.
func (p *popping) releaseWhere(got *claimed, pick func(*store.Claimed) (delay time.Duration, ok bool)) {
	var groups []store.AckGroup
	for i := range got.verdicts {
		v := &got.verdicts[i]
		if delay, ok := pick(v); ok && !v.Expires.IsZero() {
			g := p.ackFirst(got, v, store.AckItem{Status: wire.AckRetry, Delay: delay, DelayGiven: true})
			g.Undelivered = true
			groups = append(groups, g)
		}
	}
	if len(groups) == 0 {
		return
	}
	for _, c := range p.b.acks.Do(p.x.Span, p.key.Tenant, groups...) {
		if c.Err != nil {
			p.b.log.Warn("a lease could not be released", "request_id", p.x.RequestID, "err", c.Err)
			continue
		}
		p.b.settled(&c.In, &c.Out)
	}
}

// deadLetterExhausted dead-letters the only message of a claim, which has used up the queue's maxDeliveries. If that fails,
// the lease expires and the next claim finds the message exhausted again.
func (p *popping) deadLetterExhausted(got *claimed) error {
	const reason = "maxDeliveries exceeded: the message's lease kept expiring without an ack"
	g := p.ackFirst(got, &got.verdicts[0], store.AckItem{Status: wire.AckDLQ, Reason: reason})
	c := &p.b.acks.Do(p.x.Span, p.key.Tenant, g)[0]
	if err := cmp.Or(c.Err, c.Out.Err); err != nil {
		return err
	}
	p.b.settled(&c.In, &c.Out)
	p.b.history.Acked(&c.In, &c.Out)
	return nil
}

// ackFirst addresses item to the first message that a claim took from a partition.
func (p *popping) ackFirst(got *claimed, v *store.Claimed, item store.AckItem) store.AckGroup {
	item.Hash, item.Offset = p.b.firstHash(got, v), v.After+1
	return store.AckGroup{Tenant: p.key.Tenant, Partition: v.UID, Group: p.key.Group, Lease: got.worker.String(), Items: []store.AckItem{item}}
}

// firstHash returns the identity of the first message a claim delivered, zero when its segment cannot be read.
func (b *Broker) firstHash(got *claimed, v *store.Claimed) store.Hash {
	s := &v.Segments[0]
	r, err := b.openSegment(got, v, s)
	if err != nil {
		return store.Hash{}
	}
	first := max(v.After+1, s.Base)
	if i := int(first - s.Base); i < r.Len() {
		return segment.HashID(r.Frame(i).TransactionID)
	}
	return store.Hash{}
}
