package kafka

import (
	"slices"
	"time"

	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

const (
	// partsPerLimit sizes the payments. The largest admissible push takes about a minute of the rate, so a payment takes a few
	// seconds, well within a client's timeout.
	partsPerLimit = 8
	// creditLifetime is longer than a throttle time plus a client's longest backoff.
	creditLifetime = 2 * time.Minute
)

// credit is what a connection has taken from the message rates for a push that they cannot admit at once. It belongs to no
// particular batch, because clients regroup and renumber records between retries. It stays below wire.MaxPushItems.
type credit struct {
	records int
	expires time.Time // each attempt renews it
}

func (c *credit) balance() int {
	if time.Now().After(c.expires) {
		c.records = 0
	}
	return c.records
}

// storeWhole stores batches with one push. If the message rates can never admit that many records, it first pays for the excess
// in parts, as far as the deadline allows. Nothing is stored until all is paid, because Kafka cannot report half a batch.
func (c *conn) storeWhole(batches []*batch, deadline time.Time) (debt time.Duration, r *refusal) {
	p := &push{batches: batches, deadline: deadline}
	debt, r = c.store(p)
	// Other producers may not retry, or may let later batches overtake the retry.
	if !c.unacked && slices.ContainsFunc(batches, func(b *batch) bool { return b.ProducerID < 0 }) {
		return debt, r
	}
	// A size that suits the key's rate can still be too large for the cluster's.
	for limit := p.cost.Messages; r != nil && r.Code == wire.BatchExceedsBurst && r.limit >= 1 && int(r.limit) < limit; {
		limit = int(r.limit)
		p.prepaid = p.cost.Messages - limit
		if r = c.prepay(p, max(1, limit/partsPerLimit)); r != nil {
			continue
		}
		if debt, r = c.store(p); r == nil || r.Outcome == wire.OutcomeUnknown {
			c.credit.records -= p.prepaid
		}
	}
	return debt, r
}

// prepay raises the credit to p.prepaid. Each payment is checked against the limits that would refuse the whole push.
func (c *conn) prepay(p *push, part int) *refusal {
	c.credit = credit{c.credit.balance(), p.deadline.Add(creditLifetime)}
	for c.credit.records < p.prepaid {
		n := min(part, p.prepaid-c.credit.records)
		call := c.produceCall(p)
		call.Unbilled, call.Cost = true, quota.Ask{
			Overdraft: true, Messages: n, LaterMessages: p.cost.Messages - n, LaterBytes: p.cost.PayloadBytes,
			LargestItem: p.cost.LargestItem, LargestIndex: p.cost.LargestIndex,
		}
		resp, _ := c.session.Do(call)
		if r := c.check(resp); r != nil {
			return r
		}
		c.credit.records += n
	}
	return nil
}
