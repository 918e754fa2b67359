package waitlist

import (
	"github.com/queengate/queengate/quota/internal/limit"
)

// Position is where one request stands in a list.
type Position struct {
	// The caller sets these before Locate.
	Now      int64
	Key      uint64  // as in Ticket
	Messages int64   // that the request pushes
	Waiter   *Waiter // nil unless the request is delayed

	Ticket Ticket // ID 0: it has none yet
	rank   Rank   // the ticket's, or New before it is due
}

// Rate is a token bucket as one request sees it.
type Rate struct {
	Index    int     // in Ticket.Amounts
	Bit      RateSet // requests with the same bit compete
	PerKey   bool    // each API key has its own bucket
	Messages bool    // the cluster's message rate, which also pays for deliveries
	Bucket   *limit.Bucket
	Need     int64 // the level at which the request would pass without a waitlist
}

// Locate finds the request's ticket.
func (w *List) Locate(p *Position, fingerprint uint64) {
	if p.Waiter != nil {
		p.Ticket = p.Waiter.Ticket
	} else if i := w.index(fingerprint); i >= 0 {
		p.Ticket = w.tickets[i]
	}
	if p.Now >= p.Ticket.From {
		p.rank = p.Ticket.Rank
	}
}

// Release gives up the request's place.
func (w *List) Release(p *Position) {
	switch t := p.Ticket; {
	case t.Early >= impatientAfter && p.Now > t.To: // nobody is waiting; with To in the past, the ticket reserves nothing
		t.Rank = New
		w.Put(t)
	case t.Repeated: // identical requests may still be waiting
		t.Rank, t.From, t.To = New, p.Now, p.Now+int64(retryTransit)
		w.Put(t)
	case t.ID != 0:
		w.Remove(t.ID)
	}
}

// competes reports whether t is another request that waits for the same bucket.
func (p *Position) competes(t *Ticket, r *Rate) bool {
	return t.Rates&r.Bit != 0 && t.ID != p.Ticket.ID && p.Now <= t.To && (!r.PerKey || t.Key == p.Key)
}

// Contested reports whether a request without the bit except waits for the same bucket. w may be nil.
func (w *List) Contested(p *Position, r *Rate, except RateSet) bool {
	if w == nil {
		return false
	}
	for i := range w.tickets {
		if t := &w.tickets[i]; t.Rates&except == 0 && p.competes(t, r) {
			return true
		}
	}
	return false
}

// yieldsTo reports whether the request must leave tokens for t.
func (p *Position) yieldsTo(t *Ticket) bool {
	return t.Rank > max(p.rank, Refused) || t.Rank == p.rank && t.Rank >= Last && t.before(&p.Ticket)
}

// cost is what admitting t will take from a rate, including the deliveries that its messages will cause.
func (w *List) cost(t *Ticket, r *Rate) float64 {
	if r.Messages && t.Rank != Delayed {
		return float64(t.Amounts[r.Index]) * (1 + w.fanOut(r.Bucket))
	}
	return float64(t.Amounts[r.Index])
}

// WaiterAhead returns the last request that waits at this gateway for a rate before the request, or nil.
func (w *List) WaiterAhead(p *Position, r *Rate) (last *Waiter) {
	for _, other := range w.Waiters {
		if other == p.Waiter {
			break
		}
		if p.competes(&other.Ticket, r) {
			last = other
		}
	}
	return last
}

// Reserved returns how many tokens the request must leave in a bucket so that each ticket with priority over it finds its
// own when it is due.
func (w *List) Reserved(p *Position, r *Rate) int64 {
	b, own := r.Bucket, &p.Ticket
	spare := b.Capacity - r.Need // what a full bucket would have left after the request
	if w.WaiterAhead(p, r) != nil {
		return spare + 1 // never overtakes
	}
	var total, reserved float64
	if r.Messages && own.Rank != Delayed {
		total = float64(p.Messages) * w.fanOut(b) // its own deliveries
	}
	// A full bucket wastes its refill, so tickets that may never be redeemed leave room for a second of it.
	most := spare - b.Rate
	// Where clients repeat push bodies, an apparent retry may be a coincidence, so small requests keep using the rate.
	repeats := r.Messages && w.withRepeats&r.Bit != 0
	if own.Repeated && own.Rank == New && p.Now <= own.To {
		// An identical request has just been admitted. This is its client's next one, and the others were here first.
		reserved = float64(b.Rate) * float64(own.Last+limit.Second-p.Now) / float64(limit.Second)
	}
	for j := 0; j < len(w.tickets) && w.withPriority&r.Bit != 0; j++ {
		t := &w.tickets[j]
		if !p.competes(t, r) || !p.yieldsTo(t) {
			continue
		}
		total += w.cost(t, r)
		due := total - float64(b.Rate)*float64(max(0, t.From-p.Now))/float64(limit.Second)
		reserved = max(reserved, due)
		if due > 0 && !t.Repeated && (!repeats || t.Amounts[r.Index] <= p.Messages) {
			most = max(most, spare)
			if t.Rank == Last {
				most = spare + 1
			}
		}
	}
	return int64(max(0, min(reserved, float64(most))))
}
