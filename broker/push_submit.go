package broker

import (
	"slices"
	"time"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/wire"
)

// resolve finds or creates the partitions of groups, in one statement for all that are not cached.
func (p *pushBatch) resolve(groups []*pushGroup) error {
	var pairs []store.Pair
	var unknown []*pushGroup
	for _, g := range groups {
		if known, ok := p.b.names.Target(p.caller.Tenant, g.pair.Queue, g.pair.Partition); ok {
			g.partition = known
			continue
		}
		pairs = append(pairs, g.pair)
		unknown = append(unknown, g)
	}
	if len(pairs) == 0 {
		return nil
	}
	version := p.b.names.Version()
	span := p.span.Child("provision", tracing.Client)
	found, err := p.provision(pairs)
	endCall(span, tracing.CallSize{Requests: 1, Items: len(pairs)}, err)
	if err != nil {
		return err
	}
	p.b.names.Put(version, found)
	for i, g := range unknown {
		g.partition = found[i]
		p.b.announcePartition(&found[i])
	}
	return nil
}

// submitAll is the first submit of a batch. If the client hangs up before any group is sent to the database, it stores nothing
// and returns netconn.ErrWithdrawn.
func (p *pushBatch) submitAll() error {
	if p.client.Gone() {
		return netconn.ErrWithdrawn
	}
	p.submit(p.groups, p.client)
	if p.withdrawn {
		return netconn.ErrWithdrawn
	}
	return nil
}

// OnHangUp withdraws the submitted batch, if that is still possible.
func (p *pushBatch) OnHangUp() {
	p.wait.OnHangUp()
	pushes := make([]groupcommit.Started, len(p.groups))
	for i, g := range p.groups {
		pushes[i] = groupcommit.Started{Partition: g.partition.ID, Out: g.out}
	}
	p.withdrawn = p.b.committer.Withdraw(pushes, netconn.ErrWithdrawn)
}

// submit hands groups to the committer and waits for their results. client is nil unless they are the whole batch.
func (p *pushBatch) submit(groups []*pushGroup, client *netconn.HangUp) {
	defer p.b.overload.beginWait(&p.wait, p.caller.Tenant, groups)()
	defer p.b.announceBursts(p.caller.Tenant, groups)()
	p.pending.Add(len(groups))
	for _, g := range groups {
		if g.retry == nil {
			g.out = slices.Grow(g.out, len(g.frames))[:len(g.frames)]
			p.start(g, g.frames, g.out, p.done)
			continue
		}
		frames, out := make([]segment.Frame, len(g.retry)), make([]groupcommit.Result, len(g.retry))
		for i, at := range g.retry {
			frames[i] = g.frames[at]
		}
		p.start(g, frames, out, func() {
			for i, at := range g.retry {
				g.out[at] = out[i]
			}
			p.done()
		})
	}
	if client != nil {
		client.Notify(p)
		defer client.Notify(nil)
	}
	p.pending.Wait()
}

// start is startPush for frames of a group that are not stored yet.
func (p *pushBatch) start(g *pushGroup, frames []segment.Frame, out []groupcommit.Result, done func()) {
	p.b.startPush(p.span, &g.partition, 0, g.producer, frames, out, done)
}

// startPush encrypts frames if their partition requires it, and hands them to the committer. If they may be stored already,
// lookback is how far back to search for them; otherwise it is 0. producer is nil except for an idempotent Kafka batch.
func (b *Broker) startPush(span tracing.Span, to *store.Partition, lookback time.Duration, producer *kafkawire.Producer,
	frames []segment.Frame, out []groupcommit.Result, done func(),
) {
	stored, err := b.payloads.Seal(to, frames)
	if err != nil {
		e := wire.AsError(err)
		for i := range out {
			out[i] = groupcommit.Result{Err: e}
		}
		done()
		return
	}
	if producer != nil {
		b.committer.StartKafka(span, *to, producer, stored, out, done)
		return
	}
	b.committer.StartFor(span, *to, lookback, stored, out, done)
}

// pushRetries is how often items are retried because, between the lookup and the write, their partition was deleted or
// their queue became encrypted.
const pushRetries = 3

// retryMissing retries the items that were not stored because their partition had changed.
func (p *pushBatch) retryMissing() {
	for range pushRetries {
		missing := p.missing()
		if len(missing) == 0 {
			return
		}
		if err := p.resolve(missing); err != nil {
			e := wire.AsError(err)
			for _, g := range missing {
				g.fail(e)
			}
			return
		}
		p.submit(missing, nil)
	}
}

// missing returns the groups with frames whose partition was deleted or became encrypted after the lookup. It marks those
// frames for a retry, and evicts their queues from the cache.
func (p *pushBatch) missing() (again []*pushGroup) {
	for _, g := range p.groups {
		g.retry = nil
		for i := range g.out {
			if g.out[i].Missing {
				g.retry = append(g.retry, i)
			}
		}
		if g.retry != nil {
			p.b.names.Forget(p.caller.Tenant, g.pair.Queue)
			again = append(again, g)
		}
	}
	return again
}

func (g *pushGroup) fail(e *wire.Error) {
	for _, i := range g.retry {
		g.out[i] = groupcommit.Result{Err: e}
	}
}
