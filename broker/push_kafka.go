package broker

import (
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/kafka"
)

// pushKafka stores the batches of a Kafka producer. It neither spools nor retries, because either would recreate a
// deleted topic.
func (b *Broker) pushKafka(x *httpapi.Exchange, appends []kafka.Append) error {
	p := &pushBatch{b: b, caller: &x.Caller, span: x.Span, client: &x.HangUp}
	p.done = p.pending.Done
	messages := 0
	for _, a := range appends {
		p.groups, messages = append(p.groups, &pushGroup{pair: a.Pair, frames: a.Frames, producer: a.Producer}), messages+len(a.Frames)
	}
	if err := p.checkDirect(x, false); err != nil {
		return err
	}
	if err := p.admit(); err != nil {
		return err
	}
	if err := p.resolve(p.groups); err != nil {
		return err
	}
	if err := p.submitAll(); err != nil {
		return err
	}
	p.missing() // evicts deleted partitions from the cache, for the client's retry
	for i, g := range p.groups {
		appends[i].Results = g.out
	}
	b.metrics.pushed(messages)
	p.record()
	return nil
}
