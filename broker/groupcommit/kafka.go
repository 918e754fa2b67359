package groupcommit

import (
	"slices"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/wire"
)

// StartKafka is StartFor for the batch of an idempotent Kafka producer, which must not be empty. All its frames are stored or
// none: if some are duplicates, the others fail with kafkawire.ErrWithheld. All fail with kafkawire.ErrFenced if the
// partition has a batch of a higher epoch.
func (c *Committer) StartKafka(span tracing.Span, p store.Partition, from *kafkawire.Producer,
	frames []segment.Frame, out []Result, done func(),
) {
	q := newPush(frames, out[:len(frames)], done)
	q.span, q.producer = span, from
	c.start(&p, q)
}

// withholdRepeatedProducers leaves each Kafka producer one push in a batch that is being built. The database checks a push
// against stored segments only, so it could not check a second one against the first.
func (w *worker) withholdRepeatedProducers(bt *batch) {
	var seen map[int64]bool
	bt.pushes = slices.DeleteFunc(bt.pushes, func(q *push) bool {
		switch {
		case q.producer == nil:
			return false
		case seen[q.producer.ID]:
			q.refuse(kafkawire.ErrWithheld)
			w.finished = append(w.finished, q)
			return true
		case seen == nil:
			seen = map[int64]bool{}
		}
		seen[q.producer.ID] = true
		return false
	})
}

// fenced fails the pushes of outdated producers, and keeps the others for the next flush.
func (w *worker) fenced(p *part, v *store.PushVerdict) {
	w.failKafkaPushes(p, kafkawire.ErrFenced, func(q *push) bool { return slices.Contains(v.Fenced, q.producer.ID) })
	p.keepUndecided(p.batch.verified)
}

// failKafkaPushes fails the undecided frames of the matching Kafka pushes in a part.
func (w *worker) failKafkaPushes(p *part, e *wire.Error, matches func(*push) bool) {
	for _, i := range p.live {
		if q := p.batch.items[i].push; q.producer != nil && matches(q) {
			w.decide(p.batch, i, Result{Err: e})
		}
	}
}
